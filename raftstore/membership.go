package raftstore

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// Members returns all members, sorted by name, according to the latest configuration in this node's log. On a follower
// that configuration may be stale, or uncommitted and later discarded.
func (s *Store) Members() []Member {
	return membersOf(s.configuration().Servers)
}

// IsMember reports whether Members contains this node's current incarnation. The log of a node that was removed while
// it was down does not show the removal; query the leader's Members to detect it.
func (s *Store) IsMember() bool {
	return slices.ContainsFunc(s.Members(), func(m Member) bool { return m.ID() == string(s.id) })
}

func (s *Store) configuration() raft.Configuration {
	return s.raft.GetConfiguration().Configuration() // never blocks or fails
}

// memberHosts returns the distinct host parts of the members' addresses.
func (s *Store) memberHosts() []string {
	var hosts []string
	for _, server := range s.configuration().Servers {
		host, _, _ := net.SplitHostPort(string(server.Address))
		hosts = append(hosts, host)
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

func (s *Store) otherVoters() bool {
	return slices.ContainsFunc(s.Members(), func(m Member) bool { return m.Voter && m.ID() != string(s.id) })
}

func (s *Store) voterNames() []string {
	var names []string
	for _, member := range s.Members() {
		if member.Voter {
			names = append(names, member.Name)
		}
	}
	return names
}

// Bootstrap creates a new Raft group from the given members, which must include this node. All of them become voters,
// regardless of Member.Voter. Call it on one node, or on several with the same members. If the node already has state,
// Bootstrap changes nothing and returns ErrHasState.
func (s *Store) Bootstrap(ctx context.Context, members []Member) error {
	voters := slices.Clone(members)
	for i := range voters {
		if err := voters[i].check(); err != nil {
			return fmt.Errorf("bootstrap raft: %w", err)
		}
		voters[i].Voter = true
	}
	if !slices.ContainsFunc(voters, func(m Member) bool { return m.ID() == string(s.id) }) {
		return fmt.Errorf("bootstrap raft: this node (%s) is not one of the initial voters", s.id)
	}
	slices.SortFunc(voters, compareIDs)
	var configuration raft.Configuration
	for _, voter := range voters {
		configuration.Servers = append(configuration.Servers, voter.server())
	}
	err := s.call(ctx, func() raft.Future { return s.raft.BootstrapCluster(configuration) })
	if errors.Is(err, raft.ErrCantBootstrap) {
		return ErrHasState
	}
	return err
}

// AddVoter adds member as a voter, or updates the existing member. It is idempotent. It returns a *NotLeaderError if
// this node is not the leader, and fails if another member has the same address.
//
// Any previous incarnation of the node is removed first, because it can never respond again but still counts toward the
// size of a majority. The caller must verify that the request came from the node itself.
func (s *Store) AddVoter(ctx context.Context, member Member) error {
	member.Voter = true
	return s.addMember(ctx, member)
}

// AddNonvoter is like AddVoter, but adds a nonvoter. A member that already votes keeps its vote; only Demote removes it.
func (s *Store) AddNonvoter(ctx context.Context, member Member) error {
	member.Voter = false
	return s.addMember(ctx, member)
}

func (s *Store) addMember(ctx context.Context, member Member) error {
	if err := member.check(); err != nil {
		return fmt.Errorf("add raft member: %w", err)
	}
	s.membership.Lock()
	defer s.membership.Unlock()
	// An earlier incarnation of the node is replaced.
	if err := s.removeMembers(ctx, func(m Member) bool {
		return m.Name == member.Name && m.Incarnation != member.Incarnation
	}); err != nil {
		return err
	}
	for _, other := range s.Members() {
		if other.Address == member.Address && other.ID() != member.ID() {
			return fmt.Errorf("node %s cannot be a raft member at %s, since node %s has this address; give it its own host or ports.raft",
				member.Name, member.Address, other.Name)
		}
		// An initial voter cannot tell that it is a member until it has received the log, so it may request to be added.
		if other.ID() == member.ID() && other.Voter {
			member.Voter = true
		}
	}
	return s.ensureMember(ctx, member)
}

// Promote makes the named member a voter. It is idempotent. It returns a *NotLeaderError if this node is not the
// leader, and fails if there is no such member.
func (s *Store) Promote(ctx context.Context, name string) error {
	return s.change(ctx, name, func(m *Member) { m.Voter = true })
}

// Demote makes the named member a nonvoter. It is idempotent. It returns a *NotLeaderError if this node is not the
// leader. If name is the leader itself, Demote transfers leadership and returns a *NotLeaderError; retry on the new
// leader.
func (s *Store) Demote(ctx context.Context, name string) error {
	return s.change(ctx, name, func(m *Member) { m.Voter = false })
}

// SetAddress changes the host:port of the named member after its ramd was restarted on a new address. It returns a
// *NotLeaderError if this node is not the leader, and fails if there is no such member.
func (s *Store) SetAddress(ctx context.Context, name, address string) error {
	return s.change(ctx, name, func(m *Member) { m.Address = address })
}

func (s *Store) change(ctx context.Context, name string, change func(*Member)) error {
	s.membership.Lock()
	defer s.membership.Unlock()
	for _, member := range s.Members() {
		if member.Name == name {
			change(&member)
			return s.ensureMember(ctx, member)
		}
	}
	// A follower's configuration may be stale, so only the leader can report that the member does not exist.
	if !s.IsLeader() {
		return s.notLeaderError()
	}
	return fmt.Errorf("node %s is not a raft member; add it first", name)
}

// ensureMember adds or updates a member and waits until the configuration is committed.
func (s *Store) ensureMember(ctx context.Context, member Member) error {
	if !s.IsLeader() {
		return s.notLeaderError()
	}
	servers := s.configuration().Servers
	known := slices.IndexFunc(servers, func(server raft.Server) bool { return string(server.ID) == member.ID() })
	wanted := member.server()
	if known >= 0 && servers[known] == wanted {
		return s.Barrier(ctx) // the configuration may not be committed yet
	}
	losesVote := known >= 0 && servers[known].Suffrage == raft.Voter && !member.Voter
	if losesVote && wanted.ID == s.id {
		// A leader never demotes itself; the caller retries on the next one.
		return s.stepDown(ctx)
	}
	if err := s.checkQuorumAfter(ctx, wanted.ID, wanted.Suffrage); err != nil {
		return err
	}
	if losesVote {
		// AddNonvoter does not demote a voter. It is needed afterwards only to change the address.
		// Here and below, the two zeros mean that a change does not depend on a particular earlier configuration, and
		// has no timeout of its own.
		if err := s.appendEntry(ctx, func() raft.Future { return s.raft.DemoteVoter(wanted.ID, 0, 0) }); err != nil {
			return err
		}
		if servers[known].Address == wanted.Address {
			return nil
		}
	}
	return s.appendEntry(ctx, func() raft.Future {
		if member.Voter {
			return s.raft.AddVoter(wanted.ID, wanted.Address, 0, 0)
		}
		return s.raft.AddNonvoter(wanted.ID, wanted.Address, 0, 0)
	})
}

// RemoveMember removes all incarnations of the named node. It is idempotent. It returns a *NotLeaderError if this node
// is not the leader. If name is the leader itself, RemoveMember transfers leadership and returns a *NotLeaderError;
// retry on the new leader.
func (s *Store) RemoveMember(ctx context.Context, name string) error {
	s.membership.Lock()
	defer s.membership.Unlock()
	if err := s.removeMembers(ctx, func(m Member) bool { return m.Name == name }); err != nil {
		return err
	}
	return s.Barrier(ctx) // an earlier removal may not be committed yet
}

func (s *Store) removeMembers(ctx context.Context, which func(Member) bool) error {
	if !s.IsLeader() {
		return s.notLeaderError()
	}
	for _, member := range s.Members() {
		if !which(member) {
			continue
		}
		id := raft.ServerID(member.ID())
		if id == s.id {
			return s.stepDown(ctx)
		}
		// For the majority, a removal is the same as the loss of the vote.
		if err := s.checkQuorumAfter(ctx, id, raft.Nonvoter); err != nil {
			return err
		}
		if err := s.appendEntry(ctx, func() raft.Future { return s.raft.RemoveServer(id, 0, 0) }); err != nil {
			return err
		}
	}
	return nil
}

// checkQuorumAfter returns ErrNoQuorum if giving a member a different suffrage would leave the voters without a majority
// that responds. A configuration takes effect when it is appended, and needs its own majority to be committed, so such a
// change would leave the group without a leader until the missing voters return. See section 4.1 of Ongaro, "Consensus:
// Bridging Theory and Practice" (2014).
func (s *Store) checkQuorumAfter(ctx context.Context, id raft.ServerID, suffrage raft.ServerSuffrage) error {
	next := s.configuration()
	next = next.Clone()
	i := slices.IndexFunc(next.Servers, func(server raft.Server) bool { return server.ID == id })
	// A new member cannot be checked, because the leader sends it no requests yet.
	if i < 0 || next.Servers[i].Suffrage == suffrage {
		return nil
	}
	next.Servers[i].Suffrage = suffrage
	limited, cancel := context.WithTimeout(ctx, s.timeouts.Lease)
	defer cancel()
	err := s.awaitQuorum(limited, func() raft.Configuration { return next })
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return ErrNoQuorum
	}
	return err
}

// stepDown transfers leadership, so that the next leader can demote or remove this node. It always
// returns an error.
func (s *Store) stepDown(ctx context.Context) error {
	if !s.otherVoters() {
		return errors.New("the only raft voter cannot be removed; add another one first")
	}
	if err := s.TransferLeadership(ctx, ""); err != nil {
		return err
	}
	return &NotLeaderError{}
}

// CheckConnection opens and closes a connection to a member, with the handshake that precedes all Raft traffic. It returns
// the error of the connection or the handshake. The deadline of ctx, if any, replaces the timeout of handshakes.
func (s *Store) CheckConnection(ctx context.Context, to Member) error {
	timeout := s.stream.timeout
	if deadline, limited := ctx.Deadline(); limited {
		timeout = time.Until(deadline)
	}
	conn, err := s.stream.dialMember(ctx, to.ID(), to.Address, timeout)
	if err != nil {
		return err
	}
	_ = conn.Close()
	return nil
}
