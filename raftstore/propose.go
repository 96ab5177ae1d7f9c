package raftstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
)

// Propose replicates a command. It returns the result of Machine.Apply once a majority has the command
// on disk and this node has applied it. The command must not be changed afterwards.
//
// If this node is not the leader, the error is a *NotLeaderError, and the command will never be
// applied. During a transfer of leadership it waits for the end of that. If leadership is lost otherwise,
// ctx ends or the store closes in the meantime, the error is ErrOutcomeUnknown. Any other error is that of
// Machine.Apply.
func (s *Store) Propose(ctx context.Context, command []byte) (result any, err error) {
	if !s.IsLeader() {
		return nil, s.whyNotLeader()
	}
	began := time.Now()
	var future raft.ApplyFuture
	begun, err := s.awaitEntry(ctx, func() raft.Future {
		future = s.raft.Apply(command, 0)
		return future
	})
	if err == nil {
		if s.onCommit != nil {
			s.onCommit(time.Since(began))
		}
		select {
		case s.proposed <- struct{}{}:
		default:
		}
		answer := future.Response().(applyResult)
		return answer.result, answer.err
	}
	refused := errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress)
	if !begun || refused {
		return nil, s.translate(err)
	}
	return nil, fmt.Errorf("%w (%w)", ErrOutcomeUnknown, s.translate(err))
}

// commitNotice is the pause after which the followers are told of the last commit.
const commitNotice = 100 * time.Millisecond

// announceCommits lets the followers apply the last of a series of commands soon. hashicorp/raft tells them
// that an entry is committed with the next one, or after up to twice Timeouts.Commit. So an empty entry
// follows when no other has for commitNotice.
func (s *Store) announceCommits() {
	for {
		select {
		case <-s.proposed:
		case <-s.ended:
			return
		}
		for quiet := false; !quiet; {
			select {
			case <-s.proposed:
			case <-time.After(commitNotice):
				quiet = true
			case <-s.ended:
				return
			}
		}
		ctx, cancel := context.WithTimeout(context.Background(), s.timeouts.rpcTimeout())
		_ = s.Barrier(ctx) // if this node leads no more, the next leader's first entry tells the followers
		cancel()
	}
}

// Barrier returns when this leader's Machine has applied every command that was committed before the
// call.
func (s *Store) Barrier(ctx context.Context) error {
	return s.appendEntry(ctx, func() raft.Future { return s.raft.Barrier(0) })
}

// Snapshot writes a snapshot now and removes the log entries that are no longer needed. It does nothing
// if nothing was applied since the last snapshot.
func (s *Store) Snapshot(ctx context.Context) error {
	stored, err := s.snapshots.List()
	if err != nil {
		return fmt.Errorf("raft snapshots: %w", err)
	}
	if len(stored) > 0 && stored[0].Index >= s.Applied() {
		return nil
	}
	_, err = s.await(ctx, func() raft.Future { return s.raft.Snapshot() })
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return s.translate(err)
}

// Applied returns the index of the last log entry that was applied, and zero if there is none. It grows
// with every command and every change of the members.
func (s *Store) Applied() uint64 { return s.fsm.applied.Load() }

// Changed returns a channel that is closed when an entry is applied, the members or the leader change,
// or the store stops. Call it before you read the state; otherwise you miss a change in between.
func (s *Store) Changed() <-chan struct{} { return s.changes.changed() }

// call makes a request to Raft and waits for its answer. It is for requests that can be repeated safely.
func (s *Store) call(ctx context.Context, begin func() raft.Future) error {
	_, err := s.await(ctx, begin)
	return s.translate(err)
}

// appendEntry is call for a request that appends an entry to the log.
func (s *Store) appendEntry(ctx context.Context, begin func() raft.Future) error {
	_, err := s.awaitEntry(ctx, begin)
	return s.translate(err)
}

// awaitEntry is await for a request that appends an entry to the log. It first waits until no transfer of
// leadership is in progress.
func (s *Store) awaitEntry(ctx context.Context, begin func() raft.Future) (begun bool, err error) {
	if err := s.appending.Acquire(ctx, 1); err != nil {
		return false, err
	}
	defer s.appending.Release(1)
	return s.await(ctx, begin)
}

// await calls begin, which makes a request to Raft, and waits for the answer, the end of ctx or the end
// of the store. Begun is false if the request was not made. Raft's futures ignore contexts, so a goroutine
// waits for each. Close waits for these goroutines, even if their caller has returned.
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
