package archive

import (
	"slices"
	"sync"
	"time"
)

// recentFetches is the number of segment names that fetchProgress retains. After an invalid record, PostgreSQL requests
// all segments of that record again. A record has at most 1 GB, and a segment at least 1 MB.
const recentFetches = 1025

// fetchProgress records when the archive last supplied a new WAL segment. A server that cannot replay a segment
// requests it indefinitely, which is no progress. The zero value is ready to use, and is safe for concurrent use.
type fetchProgress struct {
	mu       sync.Mutex
	server   int      // the process ID of the postmaster that has fetched the recent segments
	recent   []string // oldest first
	advanced time.Time
}

// observe records the process ID of the postmaster. A restarted server replays from its last restartpoint, and needs
// the same segments again.
func (p *fetchProgress) observe(server int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if server != p.server {
		p.server = server
		p.recent = nil
	}
}

func (p *fetchProgress) record(segment string, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if slices.Contains(p.recent, segment) {
		return
	}
	if len(p.recent) == recentFetches {
		p.recent = p.recent[1:]
	}
	p.recent = append(p.recent, segment)
	p.advanced = now
}

// since returns state.Report.SinceArchiveFetch.
func (p *fetchProgress) since(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.advanced.IsZero() {
		return 0
	}
	return max(now.Sub(p.advanced), 1)
}
