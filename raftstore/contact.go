package raftstore

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/ramhq/ram/pg/base/clock"
)

// followerContacts tracks the followers' responses to this node during one Raft term as leader. Times are
// clock.SinceBoot values.
type followerContacts struct {
	mu      sync.Mutex
	term    uint64
	contact map[raft.ServerID]time.Duration // send time of the latest request that the member responded to
	entry   map[raft.ServerID]uint64        // index of the last log entry that the member is known to have
}

// record records a member's response to a request. Responses from a different term are ignored.
func (f *followerContacts) record(
	id raft.ServerID, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, sent time.Duration,
) {
	if resp.Term != req.Term {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != req.Term {
		f.term = req.Term
		f.contact = map[raft.ServerID]time.Duration{}
		f.entry = map[raft.ServerID]uint64{}
	}
	// A response in the same term confirms the leadership, even if the member has rejected the entries.
	f.contact[id] = max(f.contact[id], sent)
	if resp.Success { // a heartbeat carries no entries and leaves the index unchanged
		f.entry[id] = max(f.entry[id], req.PrevLogEntry+uint64(len(req.Entries)))
	}
}

// lastEntry returns the index of the last entry that a member has acknowledged in the given term.
func (f *followerContacts) lastEntry(term uint64, id raft.ServerID) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.term != term {
		return 0
	}
	return f.entry[id]
}

// lastContacts returns the time of the last contact with each member, or zero if there was none in the given term.
func (f *followerContacts) lastContacts(term uint64, members []raft.ServerID) []time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	times := make([]time.Duration, len(members))
	for i, id := range members {
		if f.term == term {
			times[i] = f.contact[id]
		}
	}
	return times
}

// SinceQuorumContact returns the time since a majority last confirmed this node as the leader. No other leader existed
// at the time of that confirmation. It returns the maximum Duration if this node is not the leader or has not been
// confirmed yet.
func (s *Store) SinceQuorumContact() time.Duration {
	if at := s.quorumContactAt(s.configuration(), clock.SinceBoot()); at != 0 {
		return clock.SinceBoot() - at
	}
	return math.MaxInt64
}

// quorumContactAt returns when a majority of a configuration's voters last confirmed this node as the leader. It returns
// zero if that has not happened or this node is not the leader.
func (s *Store) quorumContactAt(c raft.Configuration, now time.Duration) time.Duration {
	// An election between these two reads yields an older contact or zero. Both are safe.
	term := s.raft.CurrentTerm()
	if s.raft.State() != raft.Leader {
		return 0
	}
	var others []raft.ServerID
	voters := 0
	for _, server := range c.Servers {
		if server.Suffrage != raft.Voter {
			continue
		}
		voters++
		if server.ID != s.id {
			others = append(others, server.ID)
		}
	}
	needed := voters/2 + 1 - (voters - len(others)) // the number of other voters needed for a majority
	if needed <= 0 {
		// This node is the only voter.
		return now
	}
	times := s.transport.contacts.lastContacts(term, others)
	slices.Sort(times)
	// This is the oldest of the most recent contacts that complete a majority.
	return times[len(times)-needed]
}

// verifyRetryDelay is the delay between attempts in VerifyLeader.
const verifyRetryDelay = time.Millisecond

// VerifyLeader blocks until a majority has confirmed this node as the leader, counting only requests sent after the
// call began. It returns a *NotLeaderError if this node is not the leader, ErrClosed if the store is closed, or the
// error of ctx.
//
// Raft.VerifyLeader of hashicorp/raft is not sufficient, because it also counts nonvoters and responses to earlier
// requests. A leader that read such a response late would be confirmed long after another was elected. See section 8 of
// https://raft.github.io/raft.pdf.
func (s *Store) VerifyLeader(ctx context.Context) error { return s.awaitQuorum(ctx, s.configuration) }

// awaitQuorum is like VerifyLeader, for the voters of the given configuration.
func (s *Store) awaitQuorum(ctx context.Context, configuration func() raft.Configuration) error {
	for called := clock.SinceBoot(); ; {
		if err := s.call(ctx, func() raft.Future { return s.raft.VerifyLeader() }); err != nil {
			return err
		}
		if s.quorumContactAt(configuration(), clock.SinceBoot()) >= called {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(verifyRetryDelay):
		}
	}
}
