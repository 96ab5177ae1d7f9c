// Package logs writes the log of ramd. Every line has a timestamp, a level, a component and a message. It goes to
// standard error, and to a file too if there is one.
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

// Component is a part of ramd. Each has a log level of its own.
type Component string

// The components of ramd.
const (
	Daemon   Component = "daemon"   // starts, joins and calls other members
	Raft     Component = "raft"     // replicates the record
	Leader   Component = "leader"   // decides
	Agent    Component = "agent"    // carries out what the leader has decided
	Postgres Component = "postgres" // runs the local server
	Archive  Component = "archive"  // archives and restores WAL
	Console  Component = "console"  // answers SQL clients
	Pooler   Component = "pooler"   // runs PgBouncer
)

// Components lists all components.
var Components = []Component{Daemon, Raft, Leader, Agent, Postgres, Archive, Console, Pooler}

// timestampField has the time of a line, in milliseconds because a failover takes less than a second.
const (
	timestampField  = "timestamp"
	timestampFormat = "2006-01-02T15:04:05.000Z07:00"
)

// Log makes the loggers of the components. A nil Log discards everything.
type Log struct {
	*Levels
	out  io.Writer
	file *file // nil if there is none
	node string
	// redactor is shared with the copies that OfNode makes.
	redactor *atomic.Pointer[func() *spec.Redactor]
}

// Options say where a log goes and what is in it.
type Options struct {
	// Format is that of standard error: json, text, or auto, which is text on a terminal and json otherwise.
	Format string
	// Level is the least important level that is written.
	Level string
	// File is the path of a file that gets all lines too, as JSON. Empty means none.
	File string
}

// Open returns a log that writes to w.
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
			l.out = forPeople(w, onTerminal && os.Getenv("NO_COLOR") == "")
		}
	default:
		return nil, fmt.Errorf("unknown log format %q: use auto, json or text", o.Format)
	}
	if o.File != "" {
		if l.file, err = openFile(o.File); err != nil {
			return nil, err
		}
		l.out = zerolog.MultiLevelWriter(l.out, l.file)
	}
	return l, nil
}

// forPeople returns a writer that turns lines of JSON into text.
func forPeople(w io.Writer, colour bool) io.Writer {
	return zerolog.ConsoleWriter{
		Out: w, TimeFormat: "2006-01-02 15:04:05.000", NoColor: !colour,
		FormatPrepare: func(line map[string]any) error {
			line[zerolog.TimestampFieldName] = line[timestampField]
			delete(line, timestampField)
			return nil
		},
	}
}

// OfNode returns the same log with the name of the node in each line.
func (l *Log) OfNode(name string) *Log {
	if l == nil {
		return nil
	}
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

// Reopen opens the log file again under its name. logrotate has given the old one another name by then.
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
