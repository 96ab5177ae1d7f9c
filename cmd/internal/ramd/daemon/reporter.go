package daemon

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

var errNoLeader = errors.New("no leader is known")

// reporter is the agent's side of the exchange with the leader. It implements agent.LeaderClient.
type reporter struct {
	node        spec.Node
	watchesSpec bool
	record      func() *state.Record
	identity    *peer.IdentityFile
	raft        *raftstore.Store
	link        *leaderLink
	client      peer.Client
	log         zerolog.Logger
	// handleLocally handles a report while this node is the leader.
	handleLocally func(context.Context, state.Report) (agent.Instructions, error)
	// onResponse receives each response of the leader before the agent does.
	onResponse func(agent.Instructions)
	// wasMember reports whether this node has been a member. remove ends the membership, with the cause errRemoved.
	wasMember func() bool
	remove    context.CancelCauseFunc

	// specFileEdit is the value of state.Report.SpecFileEdit.
	specFileEdit atomicString
}

// Report implements agent.LeaderClient. The report goes to the leader, which may be this ramd.
func (p *reporter) Report(ctx context.Context, r state.Report) (agent.Instructions, error) {
	r.ClusterID = p.identity.Get().ClusterID
	r.WatchesSpec = p.watchesSpec
	r.SpecFileEdit = p.specFileEdit.Load()
	r.ListenAddress = state.RamdAddress{Host: p.node.Host, APIPort: p.node.Ports.API, RaftPort: p.node.Ports.Raft}
	resp, err := p.sendReport(ctx, r)
	if err != nil {
		return resp, err
	}
	p.onResponse(resp)
	return resp, nil
}

// sendReport delivers a report to the leader, either directly or through another node. It ends the
// membership if the response shows that this node was removed.
func (p *reporter) sendReport(ctx context.Context, r state.Report) (agent.Instructions, error) {
	r, _ = state.InFormat(r, p.record().Format) // the leader may be older, and copies from reports to the cluster state
	if p.link.Leads() {
		return p.handleLocally(ctx, r)
	}
	name, _, _ := p.raft.Leader()
	leader, leaderKnown := p.link.ramd()
	to, ok := p.link.reportReceiver(leader)
	if !ok {
		return agent.Instructions{}, errNoLeader
	}
	ctx, cancel := p.link.whileLeader(ctx, name)
	defer cancel()
	var resp agent.Instructions
	wasMember := p.wasMember() // the response to an earlier request may arrive after this node has joined
	err := p.client.CallMember(ctx, to, peer.PathReport, r, &resp)
	if err == nil {
		return resp, nil
	}

	_, responded := errors.AsType[*api.Error](err)
	rejectedByLeader := responded && to == leader
	// The receiver is unreachable, or could not forward the report. A later report may go through another node.
	if !rejectedByLeader {
		p.link.route.Failed(time.Now())
	}
	if !wasMember {
		return resp, err // a node that has yet to join cannot have been removed
	}
	if api.HasStatus(err, http.StatusGone) {
		p.log.Warn().Str("reason", err.Error()).Msg("this node was removed from the cluster")
		p.remove(errRemoved)
	}
	// A node that was removed while it was down can no longer authenticate after a rotation, and gets no status 410.
	if !leaderKnown && p.missedRotation(ctx, to.Addr) {
		p.log.Warn().Msg("this node was removed from the cluster, which has since rotated its tokens")
		p.remove(errRemoved)
	}
	return resp, err
}

// checkSender returns an error if a member made a call on behalf of another node.
func checkSender(ctx context.Context, node string) error {
	if sender := peer.CallerOf(ctx).Node; sender != "" && sender != node {
		return api.Errorf(http.StatusForbidden, "node %s sent a request on behalf of node %s", sender, node)
	}
	return nil
}

// missedRotation reports whether the node at addr lists this node's peer token as replaced. A token is listed only
// after all members have its successor, so a node whose token is listed is no longer a member.
func (p *reporter) missedRotation(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	info, err := p.client.NodeInfo(ctx, addr)
	if err != nil {
		return false
	}
	// Each takeover adds a mark. A node that lacks a mark belongs to a superseded Raft group, whose list proves nothing.
	for _, mark := range p.record().SupersededMarks() {
		if !slices.Contains(info.Superseded, mark) {
			return false
		}
	}
	return slices.Contains(info.Replaced, state.ReplacedMark(p.identity.Token()))
}
