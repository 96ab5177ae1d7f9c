package daemon

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
)

// lastLeader tracks how long this node had no Raft leader before the current one. The modification time of a file
// records when a leader was last seen, so that outages during which ramd was stopped are measured too.
type lastLeader struct {
	path string

	mu sync.Mutex // guards the fields below
	// name is the current leader; empty if there is none.
	name string
	// began is when this node first observed the latest leader, and seen is when it last observed any leader. previous is
	// the value of seen before the current leader. Each is zero if unknown.
	began, seen, previous time.Time
	// latest is the name of the latest leader, and changes counts the leader changes.
	latest  string
	changes uint64
}

// briefLeadership is how long a leader may take to report the outage that preceded its election. A leader that lasts
// less is not counted as having ended the outage, because leaders can change in quick succession while the members
// reconnect.
const briefLeadership = 5 * time.Second

func openLastLeader(dataDir string) *lastLeader {
	l := &lastLeader{path: filepath.Join(dataDir, "raft", "leader-seen")} // deleted together with the Raft directory
	if info, err := os.Stat(l.path); err == nil && info.ModTime().Before(time.Now()) {
		l.seen = time.Now().Add(-time.Since(info.ModTime())) // use the monotonic clock from here on
	}
	return l
}

// update records the current leader. An empty name means none.
func (l *lastLeader) update(name string, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	// The leader of the previous call counts as seen until now.
	if l.name != "" {
		l.seen = now
	}
	if name != "" && name != l.name {
		// A new leadership begins.
		// After a brief leader, the outage still counts from the leader before it; see briefLeadership.
		lastWasBrief := l.seen.Sub(l.began) < briefLeadership
		if l.previous.IsZero() || !lastWasBrief {
			l.previous = l.seen
		}
		l.began = now
		if l.latest != "" && l.latest != name {
			l.changes++
		}
		l.latest = name
	}
	l.name = name
}

// changed returns the number of leader changes since ramd started.
func (l *lastLeader) changed() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changes
}

// sincePrevious returns the time since this node last observed the previous leader, ignoring those that led only briefly.
// It returns zero if that is unknown or there is no leader.
func (l *lastLeader) sincePrevious(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.name == "" || l.previous.IsZero() {
		return 0
	}
	// Zero is reserved for an unknown time.
	return max(now.Sub(l.previous), 1)
}

// lastSeen returns when this node last observed a leader, or the zero time if unknown.
func (l *lastLeader) lastSeen(now time.Time) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.name != "" {
		return now
	}
	return l.seen
}

// save records the current time on disk if there is a leader.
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

// saveLeaderInterval is how often a node records on disk that there is a Raft leader.
const saveLeaderInterval = 5 * time.Second

// keepSaving calls save periodically, and once more when ctx is done. It has its own goroutine, so that a disk that hangs
// does not delay the reaction to a new leader.
func (l *lastLeader) keepSaving(ctx context.Context) error {
	for running := true; running; {
		running = local.Tick(ctx, saveLeaderInterval)
		_ = l.save() // on failure, an event may overstate an outage
	}
	return nil
}
