// Package logs writes ramd's log. Every line has a timestamp, a level, a component and a message. The log goes to
// standard error and, optionally, to a file.
package logs

import (
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/term"

	"github.com/ramhq/ram/spec"
)

// Component is a part of ramd with its own log level.
type Component string

// The components of ramd.
const (
	Daemon   Component = "daemon"   // startup, joining and calls between members
	Raft     Component = "raft"     // replication of the cluster state
	Leader   Component = "leader"   // the leader's decisions
	Agent    Component = "agent"    // execution of assignments
	Postgres Component = "postgres" // the local server
	Archive  Component = "archive"  // WAL archiving and restore
	Console  Component = "console"  // the SQL console
	Pooler   Component = "pooler"   // PgBouncer
)

// Components lists all components.
var Components = []Component{Daemon, Raft, Leader, Agent, Postgres, Archive, Console, Pooler}

// Timestamps have millisecond precision because a failover can take less than a second.
const (
	timestampField  = "timestamp"
	timestampFormat = "2006-01-02T15:04:05.000Z07:00"
)

// Log creates the loggers of the components. The loggers of a nil Log discard everything.
type Log struct {
	*Levels
	out  io.Writer
	file *file // nil if there is none
	node string
	// recent has the lines for KeepRecent.
	recent lineQueue
	// redactor is shared with the copies returned by OfNode.
	redactor *atomic.Pointer[func() *spec.Redactor]
}

// Options configures a Log.
type Options struct {
	// Format is the format of standard error: json, text, or auto, which means text on a terminal and json otherwise.
	Format string
	// Level is the minimum level that is written.
	Level string
	// File is the path of a file that also receives every line, as JSON. Empty means none.
	File string
}

// Open returns a log that writes to w. It fails if the level or format is unknown, or the file cannot be opened.
func Open(w *os.File, o Options) (*Log, error) {
	levels, err := newLevels(o.Level)
	if err != nil {
		return nil, err
	}
	l := &Log{Levels: levels, out: w, redactor: new(atomic.Pointer[func() *spec.Redactor])}
	onTerminal := term.IsTerminal(int(w.Fd()))
	switch o.Format {
	case "json":
	case "text", "auto":
		if o.Format == "text" || onTerminal {
			l.out = textWriter(w, onTerminal && os.Getenv("NO_COLOR") == "")
		}
	default:
		return nil, fmt.Errorf("unknown log format %q: use auto, json or text", o.Format)
	}
	if o.File != "" {
		l.file, err = openFile(o.File)
		if err != nil {
			return nil, err
		}
		l.out = zerolog.MultiLevelWriter(l.out, l.file)
	}
	l.recent = make(lineQueue, recentQueueLength)
	l.out = zerolog.MultiLevelWriter(l.out, l.recent)
	return l, nil
}

// textWriter returns a writer that converts JSON lines to human-readable text.
func textWriter(w io.Writer, color bool) io.Writer {
	return zerolog.ConsoleWriter{
		Out: w, TimeFormat: "2006-01-02 15:04:05.000", NoColor: !color,
		FormatPrepare: func(line map[string]any) error {
			line[zerolog.TimestampFieldName] = line[timestampField]
			delete(line, timestampField)
			return nil
		},
	}
}

// OfNode returns a copy of the log that adds the node name to each line.
func (l *Log) OfNode(name string) *Log {
	of := *l
	of.node = name
	return &of
}

// Component returns the logger of a component.
func (l *Log) Component(c Component) zerolog.Logger {
	if l == nil {
		return zerolog.Nop()
	}
	with := zerolog.New(redactingWriter{l.out, l.redactor}).With()
	if l.node != "" {
		with = with.Str("node", l.node)
	}
	return with.Str("component", string(c)).Logger().Hook(filter{l.Levels, c}).Hook(timestamp{})
}

// Reopen reopens the log file by name, after logrotate has renamed it. On error the old file remains in use.
func (l *Log) Reopen() error {
	if l.file == nil {
		return nil
	}
	return l.file.reopen()
}

// timestamp adds the time to each line. It implements zerolog.Hook.
type timestamp struct{}

// Run implements zerolog.Hook.
func (timestamp) Run(e *zerolog.Event, _ zerolog.Level, _ string) {
	e.Str(timestampField, time.Now().Format(timestampFormat))
}
