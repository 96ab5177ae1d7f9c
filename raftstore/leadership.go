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

	"github.com/ramhq/ram/pg/clock"
)

// leadership is one period in which this node leads, or does not. The number tells a leadership from
// the next one of the same node, even if nobody has noticed the time between them.
type leadership struct {
	number  uint64
	leading bool
}

func (s *Store) setLeading(leading bool) {
	s.mu.Lock()
	changed := s.leadership.leading != leading
	s.leadership.leading = leading
	if leading {
		s.leadership.number++
	}
	s.mu.Unlock()
	if changed {
		message := "this node is not the raft leader any more"
		if leading {
			message = "this node is the raft leader now"
		}
		s.logger.Info().Bool("leading", leading).Msg(message)
	}
	s.leadershipChanges.notify()
	s.changes.notify()
}

// A leader sends heartbeatsPerTimeout heartbeats within a follower's heartbeat timeout. They go
// through the main loop of hashicorp/raft and are late when it waits for a disk. For that case its own
// heartbeats continue, raftHeartbeatFactor times less often than usual: at 0.35 to 0.7 of the timeout.
const (
	heartbeatsPerTimeout = 3
	raftHeartbeatFactor  = 3.5
)

// runHeartbeats sends heartbeats to all members at the same time while this node leads.
// hashicorp/raft has one timer for each member, and these timers would use most of the CPU time of an
// idle cluster.
func (s *Store) runHeartbeats() {
	for closing := false; !closing; {
		changed := s.leadershipChanges.changed()
		ctx, cancel := context.WithCancel(context.Background())
		var sending sync.WaitGroup
		if s.currentLeadership().leading {
			sending.Go(func() { s.sendHeartbeats(ctx) })
		}
		select {
		case <-changed:
		case <-s.ended:
			closing = true
		}
		cancel()
		sending.Wait()
	}
}

func (s *Store) sendHeartbeats(ctx context.Context) {
	var ticker clock.Ticker
	defer ticker.Close()
	tick := ticker.Wait
	if s.tick != nil {
		tick = s.tick
	}
	for tick(ctx, s.timeouts.Heartbeat/heartbeatsPerTimeout) {
		s.raft.VerifyLeader() // sends a heartbeat to every member; the result is of no interest here
	}
}

// setHeartbeatRate sets how often hashicorp/raft sends its own heartbeats.
func (s *Store) setHeartbeatRate(leading bool) {
	conf := s.raft.ReloadableConfig()
	conf.HeartbeatTimeout, conf.ElectionTimeout = s.timeouts.Heartbeat, s.timeouts.Election
	if leading {
		conf.HeartbeatTimeout = time.Duration(raftHeartbeatFactor * float64(conf.HeartbeatTimeout))
		conf.ElectionTimeout = max(conf.ElectionTimeout, conf.HeartbeatTimeout)
	}
	if err := s.raft.ReloadConfig(conf); err != nil {
		s.logger.Warn().Err(err).Msg("could not change the rate of raft heartbeats")
	}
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

// Lead calls lead whenever this node becomes the leader. It returns nil when ctx ends, and the reason
// when the store stops.
//
// Before each call the Machine has applied everything that earlier leaders committed. The context of
// lead ends when this node loses leadership, and the next call waits until lead has returned.
//
// If lead returns nil, it is called again only in the next leadership. If it returns a
// *NotLeaderError while this node still leads, it is called again. Any other error ends Lead, which
// returns it.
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
				// Leadership is being transferred, which may still fail, or the store is closing.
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

// leadRetryDelay is the pause before Lead calls lead again in the same leadership.
const leadRetryDelay = 50 * time.Millisecond

// leadOnce calls lead with a context that ends with the given leadership.
func (s *Store) leadOnce(ctx context.Context, now leadership, lead func(ctx context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() {
		defer cancel()
		s.waitLeadershipEnds(ctx, now)
	})
	if err := s.Barrier(ctx); err != nil {
		return err
	}
	return lead(ctx)
}

func (s *Store) waitLeadershipEnds(ctx context.Context, now leadership) {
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

// IsLeader reports whether this node believes that it is the leader. A leader that is cut off from
// the others believes so for up to Timeouts.Lease. VerifyLeader asks the others.
func (s *Store) IsLeader() bool { return s.raft.State() == raft.Leader }

// Leader returns the name and the raft address of the leader that this node knows. Ok is false
// while it knows none.
func (s *Store) Leader() (name, address string, ok bool) {
	addr, id := s.raft.LeaderWithID()
	name, _ = splitID(string(id))
	return name, string(addr), name != ""
}

// LeaderContact returns the time since this node last heard from a leader, and zero on the leader
// itself. Ok is false if it has not heard from one since Open.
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

// HasQuorum reports whether this node is the leader, or has heard from one within the last election
// timeout. It is meant for display: a decision needs VerifyLeader.
func (s *Store) HasQuorum() bool {
	if s.IsLeader() {
		return true
	}
	_, _, known := s.Leader()
	age, ok := s.LeaderContact()
	return known && ok && age <= s.timeouts.Election
}

// TransferLeadership transfers leadership to the named voter, or to the one with the most log entries
// if the name is empty. It returns when this node no longer leads, which may be before the other node
// does. It fails if the other node has not caught up within an election timeout, or not begun its election
// within another one. It does nothing if the named node is the leader already.
func (s *Store) TransferLeadership(ctx context.Context, to string) error {
	if !s.IsLeader() {
		return s.whyNotLeader()
	}
	if to == s.name {
		return nil
	}
	voters := slices.DeleteFunc(s.Members(), func(m Member) bool {
		return !m.Voter || m.Name == s.name || to != "" && m.Name != to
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

// allEntries is the weight of a transfer in Store.appending.
const allEntries = math.MaxInt64

// transferTo transfers leadership as Raft.LeadershipTransfer of hashicorp/raft does. The original has a
// bug (seen with 1.8.0): if two transfers of one term time out because the other node does not answer,
// the second never ends, and this node then refuses all proposals whenever it leads.
//
// Entries that are on their way are committed first, and new ones wait (Ongaro's dissertation, section
// 3.10). Otherwise nobody could say whether a command that met the transfer was applied.
func (s *Store) transferTo(ctx context.Context, term uint64, to raft.Server) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(s.timeouts.Election, func() { cancel(context.DeadlineExceeded) })
	defer timeout.Stop()
	if s.appending.Acquire(ctx, allEntries) != nil {
		return fmt.Errorf("transfer raft leadership to %s: %w", memberOf(to).Name, context.Cause(ctx))
	}
	defer s.appending.Release(allEntries)
	answer := make(chan error, 1) // the request cannot be cancelled, so nobody may be left to read this
	for sent := false; s.IsLeader() && s.raft.CurrentTerm() == term; {
		// A node that lacks log entries would not be elected.
		if !sent && s.transport.contacts.lastEntry(term, to.ID) >= s.raft.LastIndex() && timeout.Stop() {
			sent = true
			timeout.Reset(s.timeouts.Election) // entries must not be appended while its election is about to begin
			go func() { answer <- s.sendTimeoutNow(to) }()
		}
		select {
		case err := <-answer:
			if err != nil {
				return fmt.Errorf("transfer raft leadership to %s: %w", memberOf(to).Name, err)
			}
		case <-ctx.Done():
			return fmt.Errorf("transfer raft leadership to %s: %w", memberOf(to).Name, context.Cause(ctx))
		case <-s.stopped:
			return s.stopReason()
		case <-time.After(transferPoll):
		}
	}
	return nil
}

const transferPoll = 2 * time.Millisecond

// sendTimeoutNow asks a voter to start an election at once. This is Raft's TimeoutNow request, which
// a leader sends to its successor.
func (s *Store) sendTimeoutNow(voter raft.Server) error {
	self := s.Self().server()
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(self.ID), Addr: []byte(self.Address)}
	return s.transport.TimeoutNow(voter.ID, voter.Address, &raft.TimeoutNowRequest{RPCHeader: header}, &raft.TimeoutNowResponse{})
}

// StartElection makes this node start an election now if it is a follower. Without it a follower
// notices the loss of the leader only after one to three heartbeat timeouts. Call it only when the
// leader is known to have failed: the election replaces also a leader that works.
func (s *Store) StartElection() error {
	if s.raft.State() != raft.Follower {
		return nil
	}
	return s.sendTimeoutNow(s.Self().server())
}

// whyNotLeader returns the error for calls that need the leader: the store has stopped, or another
// node leads.
func (s *Store) whyNotLeader() error {
	if err := s.Err(); err != nil {
		return err
	}
	return s.notLeader()
}
