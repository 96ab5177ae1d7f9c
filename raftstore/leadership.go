package raftstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// leadership describes a period during which this node is, or is not, the leader. The number distinguishes consecutive
// periods as leader, even for an observer that missed the gap between them.
type leadership struct {
	number  uint64
	leading bool
}

// setLeading records a notification from Raft and wakes all waiters. Every election of this node begins a new period.
func (s *Store) setLeading(leading bool) {
	s.mu.Lock()
	changed := s.leadership.leading != leading
	s.leadership.leading = leading
	if leading {
		s.leadership.number++
	}
	s.mu.Unlock()
	if changed {
		message := "this node is no longer the raft leader"
		if leading {
			message = "this node is the raft leader now"
		}
		s.logger.Info().Bool("leading", leading).Msg(message)
	}
	s.leadershipChanges.notify()
	s.changes.notify()
}

func (s *Store) leaderChanged() {
	if name, _, ok := s.Leader(); ok && name != s.name {
		s.logger.Info().Str("leader", name).Msg("another node is the raft leader now")
	}
	s.changes.notify()
}

func (s *Store) currentLeadership() leadership {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leadership
}

// Lead calls lead each time this node becomes the leader. It returns nil when ctx is done, and the value of Err when
// the store stops.
//
// Before each call, the Machine has applied all entries committed by earlier leaders. The context passed to lead is
// canceled when this node loses leadership. Calls never overlap.
//
// If lead returns nil, it is not called again until this node is next elected. If it returns ErrNotLeader or ErrClosed
// while this node is still the leader, it is retried. Lead returns any other error.
func (s *Store) Lead(ctx context.Context, lead func(ctx context.Context) error) error {
	for {
		changed := s.leadershipChanges.changed()
		var again <-chan time.Time
		if now := s.currentLeadership(); now.leading {
			err := s.leadOnce(ctx, now, lead)
			switch {
			case ctx.Err() != nil:
				return nil
			case s.currentLeadership() != now:
				continue
			case errors.Is(err, ErrNotLeader), errors.Is(err, ErrClosed):
				// A leadership transfer is in progress and may still fail, or the store is closing.
				again = time.After(leadRetryDelay)
			case err != nil:
				return err
			}
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
			return nil
		case <-s.stopped:
			return s.stopReason()
		}
	}
}

// leadRetryDelay is the delay before Lead retries lead within one period of leadership.
const leadRetryDelay = 50 * time.Millisecond

// leadOnce calls lead with a context that is canceled when the given period of leadership is over.
func (s *Store) leadOnce(ctx context.Context, now leadership, lead func(ctx context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() {
		defer cancel()
		s.waitLeadershipLost(ctx, now)
	})
	// Wait until the Machine has applied the entries of earlier leaders.
	if err := s.Barrier(ctx); err != nil {
		return err
	}
	return lead(ctx)
}

func (s *Store) waitLeadershipLost(ctx context.Context, now leadership) {
	for {
		changed := s.leadershipChanges.changed()
		if s.currentLeadership() != now {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// IsLeader reports whether this node is in the leader state. A partitioned leader remains in that state for up to
// Timeouts.Lease; use VerifyLeader to confirm leadership with a majority.
func (s *Store) IsLeader() bool { return s.raft.State() == raft.Leader }

// Leader returns the name and raft address of the current leader as seen by this node. The ok result is false if the
// leader is unknown.
func (s *Store) Leader() (name, address string, ok bool) {
	addr, id := s.raft.LeaderWithID()
	name = nameFromID(string(id))
	return name, string(addr), name != ""
}

// LeaderContact returns the time since the last contact with a leader, or zero on the leader itself. The ok result is
// false if there has been no contact since Open.
func (s *Store) LeaderContact() (age time.Duration, ok bool) {
	if s.IsLeader() {
		return 0, true
	}
	last := s.raft.LastContact()
	if last.IsZero() {
		return 0, false
	}
	return time.Since(last), true
}

// HasQuorum reports whether this node is the leader or has had contact with one within the last election timeout. It is
// intended for display; base decisions on VerifyLeader.
func (s *Store) HasQuorum() bool {
	if s.IsLeader() {
		return true
	}
	_, _, known := s.Leader()
	age, ok := s.LeaderContact()
	return known && ok && age <= s.timeouts.Election
}

// TransferLeadership transfers leadership to the named voter or, if to is empty, to the voter with the longest log. It
// returns once this node is no longer the leader, which may be before the target is elected. Transferring to this node
// is a no-op.
//
// It returns a *NotLeaderError if this node is not the leader. It also fails if the target is not a voter, does not
// catch up within one election timeout, or does not accept within a further one, or if this node is still the leader
// three election timeouts, and at least 2 s, after that.
func (s *Store) TransferLeadership(ctx context.Context, to string) error {
	if !s.IsLeader() {
		return s.notLeaderError()
	}
	if to == s.name {
		return nil
	}
	voters := slices.DeleteFunc(s.Members(), func(m Member) bool {
		isWanted := to == "" || m.Name == to
		return !m.Voter || m.Name == s.name || !isWanted
	})
	switch {
	case len(voters) > 0:
	case to == "":
		return fmt.Errorf("node %s is the only raft voter, so no other node can become the raft leader", s.name)
	default:
		return fmt.Errorf("node %s is not a raft voter and cannot become the raft leader; name one of %v", to, s.voterNames())
	}
	term := s.raft.CurrentTerm()
	server := slices.MaxFunc(voters, func(a, b Member) int {
		return cmp.Compare(s.transport.contacts.lastEntry(term, a.server().ID), s.transport.contacts.lastEntry(term, b.server().ID))
	}).server()
	return s.transferTo(ctx, term, server)
}

// allEntries is the weight with which a leadership transfer acquires Store.appending.
const allEntries = math.MaxInt64

// transferTo reimplements Raft.LeadershipTransfer of hashicorp/raft, which has a bug (seen in 1.8.0): if two transfers
// in one term time out on an unresponsive target, the second never completes, and from then on the node rejects all
// proposals whenever it is the leader.
//
// In-flight entries are committed first, and new entries wait. Otherwise the outcome of a command proposed during the
// transfer would be unknown. See section 3.10 of https://github.com/ongardie/dissertation.
func (s *Store) transferTo(ctx context.Context, term uint64, to raft.Server) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(s.timeouts.Election, func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()
	if s.appending.Acquire(ctx, allEntries) != nil {
		return fmt.Errorf("transfer raft leadership to node %s: %w", memberOf(to).Name, context.Cause(ctx))
	}
	defer s.appending.Release(allEntries)
	resp := make(chan error, 1) // buffered: the request cannot be canceled and may outlive this call
	// The transfer has succeeded once this term of leadership is over. timeout.Stop is false if the time has expired.
	for sent := false; s.IsLeader() && s.raft.CurrentTerm() == term; {
		// A node that lacks log entries would not be elected.
		if !sent && s.transport.contacts.lastEntry(term, to.ID) >= s.raft.LastIndex() && timeout.Stop() {
			sent = true
			timeout.Reset(s.timeouts.Election) // keep blocking new entries until the target responds
			go func() { resp <- s.sendTimeoutNow(to) }()
		}
		select {
		case err := <-resp:
			if err != nil {
				return fmt.Errorf("transfer raft leadership to node %s: %w", memberOf(to).Name, err)
			}
			timeout.Reset(s.timeouts.rpcTimeout()) // its election ends this term, but the news of that may be late
		case <-ctx.Done():
			return fmt.Errorf("transfer raft leadership to node %s: %w", memberOf(to).Name, context.Cause(ctx))
		case <-s.stopped:
			return s.stopReason()
		case <-time.After(transferPoll):
		}
	}
	return nil
}

const transferPoll = 2 * time.Millisecond

// sendTimeoutNow sends Raft's TimeoutNow request, which makes a voter start an election immediately.
func (s *Store) sendTimeoutNow(voter raft.Server) error {
	self := s.Self().server()
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(self.ID), Addr: []byte(self.Address)}
	return s.transport.TimeoutNow(voter.ID, voter.Address, &raft.TimeoutNowRequest{RPCHeader: header}, &raft.TimeoutNowResponse{})
}

// StartElection makes this node start an election immediately if it is a follower. Otherwise a follower detects the
// loss of the leader only after one to three heartbeat timeouts. Call it only when the leader is known to have failed,
// because the election also deposes a healthy leader.
func (s *Store) StartElection() error {
	if s.raft.State() != raft.Follower {
		return nil
	}
	return s.sendTimeoutNow(s.Self().server())
}

// notLeaderError returns the error for a call that requires leadership: the store's error if it has stopped, and
// otherwise a *NotLeaderError.
func (s *Store) notLeaderError() error {
	if err := s.Err(); err != nil {
		return err
	}
	return s.notLeader()
}
