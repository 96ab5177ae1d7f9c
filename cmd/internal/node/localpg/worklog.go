package localpg

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/reconcile/monitor/contention"
)

// workLogFile is the name of the workLog in ramd's directory.
const workLogFile = "sessions.jsonl"

// workLog stores the samples in which the server had working sessions, one per line. It is safe for concurrent use.
type workLog struct {
	path    string
	writing atomic.Bool
}

// add stores a sample in the background. While the disk hangs, it drops the sample instead.
func (l *workLog) add(w contention.Work) {
	line, err := json.Marshal(w)
	if w.Sessions == 0 || err != nil || l.writing.Swap(true) {
		return
	}
	go func() {
		defer l.writing.Store(false)
		logs.AppendRecent(l.path, append(line, '\n'))
	}()
}

// RecentWork summarizes the sessions since a time, oldest first. It needs no server, and may be called at any time.
func (m *Manager) RecentWork(since time.Time) ([]contention.Work, error) {
	var samples []contention.Work
	for _, suffix := range []string{".1", ""} {
		text, err := os.ReadFile(m.sessions.work.path + suffix)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for line := range bytes.Lines(text) {
			// A crash or a full disk can leave an incomplete line.
			var w contention.Work
			if json.Unmarshal(line, &w) == nil && !w.At.Before(since) {
				samples = append(samples, w)
			}
		}
	}
	return contention.Periods(samples), nil
}
