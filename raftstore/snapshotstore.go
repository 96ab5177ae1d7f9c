package raftstore

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// snapshotStore extends hashicorp/raft's snapshot store with a close method that waits for snapshots in progress.
// Raft.Shutdown does not wait for them, so they could otherwise be written after the directory has been unlocked.
type snapshotStore struct {
	*raft.FileSnapshotStore
	writing sync.WaitGroup
	// latest is the position of the snapshot that was restored at startup or last created. It is never nil.
	latest atomic.Pointer[position]

	mu     sync.Mutex
	closed bool // guarded by mu
}

// Create implements raft.SnapshotStore.
func (s *snapshotStore) Create(
	version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration, configurationIndex uint64,
	trans raft.Transport,
) (raft.SnapshotSink, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, ErrClosed
	}
	sink, err := s.FileSnapshotStore.Create(version, index, term, configuration, configurationIndex, trans)
	if err != nil {
		return nil, err
	}
	s.latest.Store(&position{index, term})
	s.writing.Add(1)
	return &pendingSnapshot{SnapshotSink: sink, done: sync.OnceFunc(s.writing.Done)}, nil
}

// close rejects new snapshots and waits up to limit for those in progress.
func (s *snapshotStore) close(limit time.Duration) {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	waitAtMost(&s.writing, limit)
}

// pendingSnapshot is a snapshot that is being written.
type pendingSnapshot struct {
	raft.SnapshotSink
	done func()
}

// Close implements raft.SnapshotSink.
func (s *pendingSnapshot) Close() error {
	defer s.done()
	return s.SnapshotSink.Close()
}

// Cancel implements raft.SnapshotSink.
func (s *pendingSnapshot) Cancel() error {
	defer s.done()
	return s.SnapshotSink.Cancel()
}
