package statestore

import (
	"context"
	"errors"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/leader"
	"github.com/ramhq/ram/reconcile/state"
)

// Group is the membership of the Raft group. It implements leader.Group.
type Group struct{ store *raftstore.Store }

// NewGroup returns the group of a Raft store.
func NewGroup(store *raftstore.Store) Group { return Group{store} }

// Members implements leader.Group.
func (g Group) Members() []state.RaftMember {
	members := g.store.Members()
	list := make([]state.RaftMember, len(members))
	for i, m := range members {
		list[i] = state.RaftMember{Name: m.Name, Incarnation: m.Incarnation, Voter: m.Voter}
	}
	return list
}

// SetVoter implements leader.Group.
func (g Group) SetVoter(ctx context.Context, node string, voter bool) error {
	if voter {
		return g.store.Promote(ctx, node)
	}
	return leaderError(g.store.Demote(ctx, node))
}

// SetAddress implements leader.Group.
func (g Group) SetAddress(ctx context.Context, node string, to state.RamdAddress) error {
	return g.store.SetAddress(ctx, node, transport.Address(to.Host, to.RaftPort))
}

// TransferLeadership implements leader.Group.
func (g Group) TransferLeadership(ctx context.Context, node string) error {
	return g.store.TransferLeadership(ctx, node)
}

// Remove implements leader.Group.
func (g Group) Remove(ctx context.Context, node string) error {
	return leaderError(g.store.RemoveMember(ctx, node))
}

// leaderError translates a NotLeaderError to leader.ErrLeadershipTransferred. A leader that is to be demoted or removed
// transfers its leadership first, and can then no longer make the change.
func leaderError(err error) error {
	if _, ok := errors.AsType[*raftstore.NotLeaderError](err); ok {
		return leader.ErrLeadershipTransferred
	}
	return err
}
