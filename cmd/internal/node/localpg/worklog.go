package localpg

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/reconcile/monitor/activity"
	"github.com/ramhq/ram/reconcile/monitor/contention"
)

const (
	// workLogFile is the name of the WorkLog in ramd's directory.
	workLogFile = "sessions.jsonl"
	// workLogSize is the size in bytes at which it is rotated. It holds a day of a busy standby and a busy primary.
	workLogSize = 8 << 20
	// maxUnwritten limits the bytes that wait for a disk that hangs. Further lines are dropped.
	maxUnwritten = 1 << 20
	// maxRecentSpans limits the spans that a primary keeps in memory for the other nodes: an hour of them.
	maxRecentSpans = 360
	// workLogCloseTimeout is how long ramd's shutdown waits for the last lines.
	workLogCloseTimeout = time.Second
)

// WorkLog stores the samples of the server's sessions, and the spans of package activity: this node's own, and copies of
// the primary's. Each is one line of a file. It writes nothing while the servers are idle, because an idle span is
// stored only when it has ended. It is safe for concurrent use, and needs no server.
type WorkLog struct {
	path string
	// reading serializes the readers of the file, so that many requests do not occupy many processors.
	reading sync.Mutex

	mu sync.Mutex // guards the following fields
	// idle has the spans that may still grow, by their field Primary.
	idle map[bool]activity.Span
	// recent are the latest spans of this node as the primary, oldest first.
	recent []activity.Span
	// unwritten are the lines that await the writer, and writing those that it is appending.
	unwritten, writing []byte
	// written is closed when the writer exits. It is nil while there is no writer.
	written chan struct{}
}

func newWorkLog(path string) *WorkLog { return &WorkLog{path: path, idle: map[bool]activity.Span{}} }

// spanLine is the line of a span, which begins with spanPrefix. Any other line is a contention.Work.
type spanLine struct {
	Span activity.Span `json:"span"`
}

var spanPrefix = []byte(`{"span":{"to":"`)

// addWork stores a sample if it has working sessions.
func (l *WorkLog) addWork(w contention.Work) {
	line, err := json.Marshal(w)
	if w.Sessions == 0 || err != nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.write(line)
}

// addOwn stores a span of this node's server.
func (l *WorkLog) addOwn(s activity.Span) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addSpan(s)
	if s.Primary {
		l.recent = append(slices.DeleteFunc(l.recent, s.Replaces), s)
		l.recent = l.recent[max(len(l.recent)-maxRecentSpans, 0):]
	}
}

// AddCopies stores a result of RecentSpans on the primary.
func (l *WorkLog) AddCopies(spans []activity.Span) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range spans {
		l.addSpan(s)
	}
}

// RecentSpans returns the spans of this node as the primary that end after a time, oldest first. It does no I/O, and
// returns only the latest ones since ramd has started.
func (l *WorkLog) RecentSpans(after time.Time) []activity.Span {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := len(l.recent)
	for first > 0 && l.recent[first-1].To.After(after) {
		first--
	}
	return slices.Clone(l.recent[first:])
}

// addSpan requires mu.
func (l *WorkLog) addSpan(s activity.Span) {
	if idle, exists := l.idle[s.Primary]; exists && !s.Replaces(idle) {
		l.writeSpan(idle)
	}
	if s.Idle {
		l.idle[s.Primary] = s
		return
	}
	delete(l.idle, s.Primary)
	l.writeSpan(s)
}

// writeSpan requires mu.
func (l *WorkLog) writeSpan(s activity.Span) {
	if line, err := json.Marshal(spanLine{s}); err == nil {
		l.write(line)
	}
}

// write appends a line in the background. It requires mu.
func (l *WorkLog) write(line []byte) {
	if len(l.unwritten) > maxUnwritten {
		return
	}
	l.unwritten = append(append(l.unwritten, line...), '\n')
	if l.written == nil {
		l.written = make(chan struct{})
		go l.writeLines()
	}
}

// writeLines appends the unwritten lines until there are none.
func (l *WorkLog) writeLines() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.unwritten) > 0 {
		lines := l.unwritten
		l.writing = lines
		l.unwritten = nil
		l.mu.Unlock()
		logs.AppendRotating(l.path, lines, workLogSize)
		l.mu.Lock()
	}
	l.writing = nil
	close(l.written)
	l.written = nil
}

// close stores the idle spans, and waits briefly for the writer.
func (l *WorkLog) close() {
	l.mu.Lock()
	for _, s := range l.idle {
		l.writeSpan(s)
	}
	clear(l.idle)
	written := l.written
	l.mu.Unlock()
	if written == nil {
		return
	}
	select {
	case <-written:
	case <-time.After(workLogCloseTimeout):
	}
}

// RecentWork summarizes the sessions since a time, oldest first.
func (l *WorkLog) RecentWork(since time.Time) ([]contention.Work, error) {
	var samples []contention.Work
	err := l.readLines(func(line []byte) {
		var w contention.Work
		if !bytes.HasPrefix(line, spanPrefix) && json.Unmarshal(line, &w) == nil && !w.At.Before(since) {
			samples = append(samples, w)
		}
	})
	return contention.Periods(samples), err
}

// Points returns the points of a grid, from all spans that this node has.
func (l *WorkLog) Points(g activity.Grid) ([]activity.Point, error) {
	l.mu.Lock()
	spans := slices.Collect(maps.Values(l.idle))
	// An idle span that has just ended may not be in the file yet. It does no harm if it is read twice.
	queued := slices.Concat(l.writing, l.unwritten)
	l.mu.Unlock()
	addLine := func(line []byte) {
		// Most lines are too old, and decoding them would take most of the time.
		rest, isSpan := bytes.CutPrefix(line, spanPrefix)
		if !isSpan {
			return
		}
		to, _, _ := bytes.Cut(rest, []byte(`"`))
		if end, err := time.Parse(time.RFC3339, string(to)); err != nil || end.Before(g.Start) {
			return
		}
		var decoded spanLine
		if json.Unmarshal(line, &decoded) == nil {
			spans = append(spans, decoded.Span)
		}
	}
	for line := range bytes.Lines(queued) {
		addLine(line)
	}
	if err := l.readLines(addLine); err != nil {
		return nil, err
	}
	return g.Points(spans), nil
}

// readLines calls fn for each stored line, oldest first. A crash or a full disk can have left incomplete lines.
func (l *WorkLog) readLines(fn func(line []byte)) error {
	l.reading.Lock()
	defer l.reading.Unlock()
	for _, suffix := range []string{".1", ""} {
		if err := readLinesOf(l.path+suffix, fn); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func readLinesOf(path string, fn func(line []byte)) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	lines := bufio.NewReaderSize(f, 64<<10)
	for {
		// A line that exceeds the buffer is damaged, and fn rejects its parts.
		line, err := lines.ReadSlice('\n')
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return err
		}
		fn(line)
	}
}
