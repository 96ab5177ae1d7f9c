package raftstore

import (
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/rs/zerolog"
)

// raftLogger adapts ramd's logger for hashicorp/raft. The store logs leadership changes itself, so the library's info
// and warning messages are logged at debug level. Its errors are logged as warnings, because it retries.
type raftLogger struct {
	logger  zerolog.Logger
	name    string
	implied []any
	filter  *repeatFilter
}

func newRaftLogger(logger zerolog.Logger) *raftLogger {
	return &raftLogger{logger: logger, name: "raft", filter: &repeatFilter{lastLogged: make(map[string]time.Time)}}
}

// repeatFilter suppresses messages that hashicorp/raft repeats while a member is down.
type repeatFilter struct {
	mu         sync.Mutex
	lastLogged map[string]time.Time
	closed     atomic.Bool // some of raft's goroutines still log after shutdown
}

// repeatInterval is how long duplicates of a warning are suppressed.
const repeatInterval = time.Minute

func (r *repeatFilter) isRepeat(what string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last, ok := r.lastLogged[what]; ok && now.Sub(last) < repeatInterval {
		return true
	}
	if len(r.lastLogged) >= maxRejections {
		clear(r.lastLogged)
	}
	r.lastLogged[what] = now
	return false
}

// close suppresses all further messages, including those of loggers derived by With and Named.
func (l *raftLogger) close() { l.filter.closed.Store(true) }

// level returns the level at which a message of hashicorp/raft is logged.
func (l *raftLogger) level(level hclog.Level, msg string, args []any) zerolog.Level {
	switch level {
	case hclog.Error:
		if l.isRepeat(msg, args) {
			return zerolog.DebugLevel
		}
		return zerolog.WarnLevel
	case hclog.Warn, hclog.Info:
		return zerolog.DebugLevel
	case hclog.Off:
		return zerolog.Disabled
	default:
		return zerolog.TraceLevel
	}
}

// isRepeat reports whether an error is redundant: a rejected connection, which the stream logs itself; a connection
// that this node closed; or a duplicate message about the same member.
func (l *raftLogger) isRepeat(msg string, args []any) bool {
	what := msg
	for i := 0; i+1 < len(args); i += 2 {
		var rejected *rejectedError
		if err, ok := args[i+1].(error); ok && (errors.As(err, &rejected) || errors.Is(err, net.ErrClosed)) {
			return true
		}
		if key := args[i]; key == "peer" || key == "target" || key == "remote" {
			what += " " + render(args[i+1])
		}
	}
	return l.filter.isRepeat(what, time.Now())
}

// Log implements hclog.Logger.
func (l *raftLogger) Log(level hclog.Level, msg string, args ...any) {
	if l.filter.closed.Load() {
		return
	}
	event := l.logger.WithLevel(l.level(level, msg, args))
	if !event.Enabled() {
		return
	}
	for i := 0; i+1 < len(l.implied); i += 2 {
		event = event.Str(render(l.implied[i]), render(l.implied[i+1]))
	}
	for i := 0; i+1 < len(args); i += 2 {
		event = event.Str(render(args[i]), render(args[i+1]))
	}
	event.Msg(l.name + ": " + msg)
}

func render(value any) string {
	if format, ok := value.(hclog.Format); ok && len(format) > 0 {
		return fmt.Sprintf(fmt.Sprint(format[0]), format[1:]...)
	}
	return fmt.Sprint(value)
}

// The other methods of hclog.Logger.

func (l *raftLogger) Trace(msg string, args ...any) { l.Log(hclog.Trace, msg, args...) }
func (l *raftLogger) Debug(msg string, args ...any) { l.Log(hclog.Debug, msg, args...) }
func (l *raftLogger) Info(msg string, args ...any)  { l.Log(hclog.Info, msg, args...) }
func (l *raftLogger) Warn(msg string, args ...any)  { l.Log(hclog.Warn, msg, args...) }
func (l *raftLogger) Error(msg string, args ...any) { l.Log(hclog.Error, msg, args...) }

func (l *raftLogger) IsTrace() bool { return l.logger.GetLevel() <= zerolog.TraceLevel }
func (l *raftLogger) IsDebug() bool { return l.IsTrace() }
func (l *raftLogger) IsInfo() bool  { return l.logger.GetLevel() <= zerolog.DebugLevel }
func (l *raftLogger) IsWarn() bool  { return l.IsInfo() }
func (l *raftLogger) IsError() bool { return l.logger.GetLevel() <= zerolog.WarnLevel }

func (l *raftLogger) ImpliedArgs() []any { return l.implied }
func (l *raftLogger) Name() string       { return l.name }

func (l *raftLogger) With(args ...any) hclog.Logger {
	child := *l
	child.implied = append(append([]any(nil), l.implied...), args...)
	return &child
}

func (l *raftLogger) Named(name string) hclog.Logger { return l.ResetNamed(l.name + "." + name) }

func (l *raftLogger) ResetNamed(name string) hclog.Logger {
	child := *l
	child.name = name
	return &child
}

// SetLevel is a no-op; the level is that of the zerolog.Logger.
func (l *raftLogger) SetLevel(hclog.Level) {}

func (l *raftLogger) GetLevel() hclog.Level {
	switch {
	case l.IsTrace():
		return hclog.Trace
	case l.IsInfo():
		return hclog.Info
	default:
		return hclog.Error
	}
}

func (l *raftLogger) StandardLogger(opts *hclog.StandardLoggerOptions) *log.Logger {
	return log.New(l.StandardWriter(opts), "", 0)
}

func (l *raftLogger) StandardWriter(*hclog.StandardLoggerOptions) io.Writer {
	return lineWriter{l}
}

type lineWriter struct{ logger *raftLogger }

func (w lineWriter) Write(line []byte) (int, error) {
	w.logger.Debug(string(line))
	return len(line), nil
}
