package raftstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Propose replicates a command. It returns the result of Machine.Apply once a majority has the command on disk and this
// node has applied it. The caller must not modify command afterwards. During a leadership transfer, Propose waits for
// the transfer to finish.
//
// If this node is not the leader, Propose returns a *NotLeaderError, and the command will never be applied. If
// leadership is lost, ctx is done or the store is closed after the command was submitted, it returns ErrOutcomeUnknown;
// before submission, it returns the error of ctx or of the store. Any other error comes from Machine.Apply.
func (s *Store) Propose(ctx context.Context, command []byte) (result any, err error) {
	if !s.IsLeader() {
		return nil, s.notLeaderError()
	}
	began := time.Now()
	var future raft.ApplyFuture
	begun, err := s.awaitEntry(ctx, func() raft.Future {
		future = s.raft.Apply(command, 0)
		return future
	})
	if err != nil {
		// Raft returns these errors before it appends the command. After any other, the command may still be committed.
		rejected := errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress)
		if !begun || rejected {
			return nil, s.translate(err)
		}
		return nil, fmt.Errorf("%w (%w)", ErrOutcomeUnknown, s.translate(err))
	}
	if s.onCommit != nil {
		s.onCommit(time.Since(began))
	}
	// Signal announceCommits, unless a signal is already pending.
	select {
	case s.proposed <- struct{}{}:
	default:
	}
	resp := future.Response().(applyResult)
	return resp.result, resp.err
}

// commitAnnounceDelay is the idle time after which followers are notified of the last commit.
const commitAnnounceDelay = 100 * time.Millisecond

// announceCommits makes followers apply the last command of a burst promptly. hashicorp/raft sends the commit index
// only with the next entry, or after up to twice Timeouts.Commit. announceCommits therefore appends an empty entry once
// no command has been committed for commitAnnounceDelay.
func (s *Store) announceCommits() {
	for {
		select {
		case <-s.proposed:
		case <-s.done:
			return
		}
		for quiet := false; !quiet; {
			select {
			case <-s.proposed:
			case <-time.After(commitAnnounceDelay):
				quiet = true
			case <-s.done:
				return
			}
		}
		ctx, cancel := context.WithTimeout(context.Background(), s.timeouts.rpcTimeout())
		_ = s.Barrier(ctx) // if leadership was lost, the next leader's first entry has the same effect
		cancel()
	}
}

// Barrier blocks until the Machine has applied every command committed before the call. It returns a *NotLeaderError if
// this node is not the leader.
func (s *Store) Barrier(ctx context.Context) error {
	return s.appendEntry(ctx, func() raft.Future { return s.raft.Barrier(0) })
}

// Changed returns a channel that is closed when an entry is applied, the membership or the leader changes, or the store
// stops. To avoid missing a change, call it before reading the state.
func (s *Store) Changed() <-chan struct{} { return s.changes.changed() }

// call submits a request to Raft and waits for the result. The request must be safe to retry.
func (s *Store) call(ctx context.Context, begin func() raft.Future) error {
	_, err := s.await(ctx, begin)
	return s.translate(err)
}

// appendEntry is like call, for a request that appends a log entry.
func (s *Store) appendEntry(ctx context.Context, begin func() raft.Future) error {
	_, err := s.awaitEntry(ctx, begin)
	return s.translate(err)
}

// awaitEntry is like await, for a request that appends a log entry. It first waits for any leadership transfer to
// finish.
func (s *Store) awaitEntry(ctx context.Context, begin func() raft.Future) (begun bool, err error) {
	if err := s.appending.Acquire(ctx, 1); err != nil {
		return false, err
	}
	defer s.appending.Release(1)
	return s.await(ctx, begin)
}

// await calls begin, which submits a request to Raft, and waits until the request completes, ctx is done or the store
// stops. The begun result is false if the request was not submitted. Raft's futures do not support contexts, so each is
// awaited by a goroutine. Close waits for those goroutines even if their callers have returned.
func (s *Store) await(ctx context.Context, begin func() raft.Future) (begun bool, err error) {
	if err := ctx.Err(); err != nil {
		return false, err
	}
	if !s.beginCall() {
		return false, raft.ErrRaftShutdown
	}
	done := make(chan error, 1)
	go func() {
		defer s.pendingCalls.Done()
		done <- begin().Error()
	}()
	select {
	case err := <-done:
		return true, err
	case <-ctx.Done():
		return true, ctx.Err()
	case <-s.stopped:
		return true, raft.ErrRaftShutdown
	}
}
