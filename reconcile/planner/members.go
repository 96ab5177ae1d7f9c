package planner

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// memberPlanner plans the changes of membership: joins, votes, new addresses and removals.
type memberPlanner struct {
	*cluster
	out          *builder
	targets      *assigner
	voterChanges []string // IDs of steps that change Raft's voters now
}

// planMembers plans which nodes join the cluster and which of them vote in the Raft group.
func (d *memberPlanner) planMembers() {
	raft := map[string]state.RaftMember{}
	for _, m := range d.obs.Raft {
		raft[m.Name] = m
	}

	for _, n := range d.nodes {
		if !d.isMember(n.Name) {
			d.out.addStep(Step{
				ID: state.StepJoin.ID(n.Name), Kind: state.StepJoin, Node: n.Name,
				Summary: fmt.Sprintf("node %s joins the cluster", n.Name),
				Reason:  "it is in the spec and not a member yet",
				WaitingFor: fmt.Sprintf("ramd on host %s to join once this spec is applied (start it there: "+
					"ramd start --node %s --spec FILE)", n.Host, n.Name) + d.addressConflict(n),
			})
		}
	}
	voters := d.topology().Voters()
	for _, vote := range []bool{true, false} { // votes are added before any is removed
		for _, n := range d.nodes {
			m, known := raft[n.Name]
			if !known || !d.isMember(n.Name) {
				// It has not completed its join.
				continue
			}
			shouldVote := slices.Contains(voters, n.Name)
			if shouldVote == vote && m.Voter != vote {
				d.planVote(n.Name, vote)
			}
		}
	}
}

// planVote plans to make a Raft member a voter or a non-voter.
func (d *memberPlanner) planVote(node string, vote bool) {
	s := Step{
		ID: state.StepVoter.ID(node), Kind: state.StepVoter, Node: node,
		Summary: fmt.Sprintf("make node %s a voter of the Raft group", node),
		Reason:  fmt.Sprintf("the %d nodes with the lowest IDs vote", spec.MaxVoters),
		change:  &state.StateChange{Voter: node},
	}
	if d.topology().SpreadsVoters() {
		s.Reason = "the nodes with the lowest IDs vote, but no zone may have half of the votes"
	}
	if site := d.topology().ActiveSite; site != "" {
		s.Reason = "the voters are chosen in the active site " + site
	}
	switch {
	case !vote:
		s.Summary = fmt.Sprintf("make node %s a non-voter of the Raft group", node)
		s.change = &state.StateChange{Nonvoter: node}
		d.awaitQuorumWithout(node, &s)
	case !d.obs.Nodes[node].Reachable:
		// An unreachable voter makes a majority harder to reach.
		s.WaitingFor = ramdToRespond(node)
		s.change = nil
	default:
		d.voterChanges = append(d.voterChanges, s.ID)
	}
	d.out.addStep(s)
}

// awaitQuorumWithout makes step s, which removes the vote of node, wait until the Raft group has a quorum without that
// node. Voters change one at a time, and new voters are added first. A majority of the remaining voters must be
// reachable: otherwise the group could never change its membership again. It does nothing if node has no vote. A step
// whose change is nil cannot begin.
func (d *memberPlanner) awaitQuorumWithout(node string, s *Step) {
	remaining := 0
	reachable := 0
	voter := false
	for _, m := range d.obs.Raft {
		switch {
		case m.Name == node:
			voter = voter || m.Voter
		case m.Voter:
			remaining++
			if d.obs.Nodes[m.Name].Reachable {
				reachable++
			}
		}
	}
	if !voter {
		return
	}
	s.After = append(s.After, d.out.planned(d.voterChanges...)...)
	if 2*reachable <= remaining {
		s.WaitingFor = fmt.Sprintf("a majority of the voters other than node %s to respond", node)
		s.change = nil
	}
	beginsNow := s.change != nil && s.WaitingFor == "" && len(s.After) == 0
	if beginsNow {
		d.voterChanges = append(d.voterChanges, s.ID)
	}
}

// addressOf returns the address that the spec gives to the ramd of a node.
func addressOf(n spec.Node) state.RamdAddress {
	return state.RamdAddress{Host: n.Host, APIPort: n.Ports.API, RaftPort: n.Ports.Raft}
}

// planNewAddresses plans changes of members' addresses, one at a time. An operator restarts the node's ramd with the
// new spec, so that it listens on the new address; then the leader records that address. Until then, everything else is
// planned with the old address.
//
// It returns two variants of the spec: reachable has the current addresses of the nodes, and admitted has all addresses
// that pg_hba.conf must admit.
func (d *memberPlanner) planNewAddresses() (reachable, admitted *spec.Cluster) {
	nodes := slices.Clone(d.desired.Nodes)
	var moving []spec.Node // with their new addresses
	for _, n := range d.nodes {
		m, member := d.rec.Members[n.Name]
		to := addressOf(n)
		if !member || m.Address() == to {
			continue
		}
		s := Step{
			ID: state.StepReaddress.ID(n.Name), Kind: state.StepReaddress, Node: n.Name,
			Summary: fmt.Sprintf("reach node %s at %s", n.Name, describeAddress(to)),
			Reason:  "it was at " + describeAddress(m.Address()),
		}
		if d.obs.Nodes[n.Name].Report.ListenAddress == to {
			s.change = &state.StateChange{ReaddressMember: &state.ReaddressMember{Node: n.Name, To: to}}
		} else {
			for _, earlier := range moving {
				s.After = append(s.After, d.out.planned(state.StepReaddress.ID(earlier.Name))...)
			}
			s.WaitingFor = fmt.Sprintf("ramd on node %s to be restarted with this spec, so that it listens there", n.Name)
		}
		moving = append(moving, n)
		d.out.addStep(s)
		i := slices.IndexFunc(nodes, func(x spec.Node) bool { return x.Name == n.Name })
		nodes[i].Host = m.Host
	}
	if len(moving) == 0 {
		return d.desired, d.desired
	}
	reached := *d.desired
	reached.Nodes = nodes
	// Both addresses may connect in the meantime.
	both := reached
	both.Nodes = slices.Concat(nodes, moving)
	return &reached, &both
}

func describeAddress(a state.RamdAddress) string {
	if a.APIPort == spec.NewNode("", 0).Ports.API && a.RaftPort == spec.NewNode("", 0).Ports.Raft {
		return a.Host
	}
	return fmt.Sprintf("%s (ports.api %d, ports.raft %d)", a.Host, a.APIPort, a.RaftPort)
}
