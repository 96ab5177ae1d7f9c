package raftstore

import (
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/rs/zerolog"
)

// raftLogger is the logger of hashicorp/raft. It forwards all messages to ramd's logger.
type raftLogger struct {
	hclog.InterceptLogger
	sink *zerologSink
}

func newRaftLogger(logger zerolog.Logger) *raftLogger {
	l := &raftLogger{
		InterceptLogger: hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Off, Output: io.Discard}),
		sink:            &zerologSink{logger: logger, lastLogged: map[string]time.Time{}},
	}
	l.RegisterSink(l.sink)
	return l
}

// close suppresses all further messages, including those of derived loggers. Some goroutines of hashicorp/raft still
// log after shutdown.
func (l *raftLogger) close() { l.DeregisterSink(l.sink) }

// zerologSink implements hclog.SinkAdapter, whose calls hclog serializes. The store logs leadership changes itself, so
// the info and warning messages of hashicorp/raft are logged at debug level. The library's errors are logged as
// warnings, because the library retries the failed operation.
type zerologSink struct {
	logger     zerolog.Logger
	lastLogged map[string]time.Time // by error message and member
}

// Accept implements hclog.SinkAdapter.
func (s *zerologSink) Accept(name string, level hclog.Level, msg string, args ...any) {
	at := zerolog.TraceLevel
	switch {
	case level == hclog.Error && !s.isRedundant(msg, args):
		at = zerolog.WarnLevel
	case level >= hclog.Info:
		at = zerolog.DebugLevel
	}
	event := s.logger.WithLevel(at)
	if !event.Enabled() {
		return
	}
	for i := 0; i+1 < len(args); i += 2 {
		event = event.Str(render(args[i]), render(args[i+1]))
	}
	event.Msg(name + ": " + msg)
}

// repeatInterval is how long duplicates of a warning are suppressed. hashicorp/raft repeats its errors while a member
// is down.
const repeatInterval = time.Minute

// isRedundant reports whether an error needs no warning: a rejected connection, which the stream logs itself; a
// connection that this node closed; or a duplicate message about the same member.
func (s *zerologSink) isRedundant(msg string, args []any) bool {
	for i := 0; i+1 < len(args); i += 2 {
		var rejected *rejectedError
		err, _ := args[i+1].(error) // nil for any other value
		if errors.As(err, &rejected) || errors.Is(err, net.ErrClosed) {
			return true
		}
		if key := args[i]; key == "peer" || key == "target" || key == "remote" {
			msg += " " + render(args[i+1])
		}
	}
	if last, ok := s.lastLogged[msg]; ok && time.Since(last) < repeatInterval {
		return true
	}
	if len(s.lastLogged) >= maxRejections {
		// Limit the size of the map. At worst, some warnings are repeated early.
		clear(s.lastLogged)
	}
	s.lastLogged[msg] = time.Now()
	return false
}

func render(value any) string {
	if format, ok := value.(hclog.Format); ok && len(format) > 0 {
		return fmt.Sprintf(fmt.Sprint(format[0]), format[1:]...)
	}
	return fmt.Sprint(value)
}
