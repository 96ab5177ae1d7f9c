package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// lastLeader knows for how long this node had no Raft leader before the present one. A file, whose time of change is the
// only thing that counts, tells the next ramd, so that an outage in which ramds were stopped is known as well.
type lastLeader struct {
	path string

	mu sync.Mutex // guards what follows
	// name is the leader that this node knows; empty if it knows none.
	name string
	// began is when this node first knew the latest leader, and seen when it last knew one. former is what seen was before
	// the present leader. They are zero if that is not known.
	began, seen, former time.Time
	// latest is the name of the latest leader, and changes how many others came after the first one.
	latest  string
	changes uint64
}

// briefLeadership is how long a leader may have led and not have told anybody of the time before it. Until the members
// have found each other again, one may follow the other.
const briefLeadership = 5 * time.Second

func openLastLeader(dataDir string) *lastLeader {
	l := &lastLeader{path: filepath.Join(dataDir, "raft", "leader-seen")} // goes with the Raft group
	if info, err := os.Stat(l.path); err == nil && info.ModTime().Before(time.Now()) {
		l.seen = time.Now().Add(-time.Since(info.ModTime())) // from here on the monotonic clock counts
	}
	return l
}

// update takes the leader that this node knows now; an empty name stands for none.
func (l *lastLeader) update(name string, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.name != "" {
		l.seen = now
	}
	if name != "" && name != l.name {
		if l.former.IsZero() || l.seen.Sub(l.began) >= briefLeadership {
			l.former = l.seen
		}
		l.began = now
		if l.latest != "" && l.latest != name {
			l.changes++
		}
		l.latest = name
	}
	l.name = name
}

// changed returns how often another node has become the leader since ramd started.
func (l *lastLeader) changed() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changes
}

// sinceFormer returns the time since this node knew the leader before the present one, without those that led briefly. It
// is zero if that is not known, and while there is no leader.
func (l *lastLeader) sinceFormer(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.name == "" || l.former.IsZero() {
		return 0
	}
	return max(now.Sub(l.former), 1)
}

// lastSeen returns when this node last knew a leader; zero if that is not known.
func (l *lastLeader) lastSeen(now time.Time) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.name != "" {
		return now
	}
	return l.seen
}

// save notes on disk that there is a leader now, if there is one.
func (l *lastLeader) save() error {
	l.mu.Lock()
	known := l.name != ""
	l.mu.Unlock()
	if !known {
		return nil
	}
	now := time.Now()
	err := os.Chtimes(l.path, now, now)
	if errors.Is(err, os.ErrNotExist) {
		return os.WriteFile(l.path, nil, 0o600)
	}
	return err
}
