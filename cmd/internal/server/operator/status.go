package operator

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/failover/readiness"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// StatusService reports the observed state of the cluster.
type StatusService struct {
	store      statestore.Store
	leader     Observer
	notifier   Notifier
	gitSource  GitSource
	raft       func() status.RaftStatus
	lastReport func() state.Report

	callFindDrift     peer.Func[state.DriftQuery, state.ObjectDrift]
	callCheckLinks    peer.Func[[]state.Link, []state.LinkResult]
	callCurrentReport peer.Func[struct{}, state.Report]
}

// Status implements api.StatusService.
func (s *StatusService) Status(ctx context.Context) (status.Status, error) {
	rec, obs := s.observe(ctx)
	current := s.statusOf(rec, obs, s.raft())
	if current.Raft.HasQuorum {
		current.Survival = survival.Now(rec, obs)
	}
	return current, nil
}

func (s *StatusService) statusOf(rec *state.Record, obs state.Observed, raft status.RaftStatus) status.Status {
	current, _ := s.statusAndPlan(rec, obs, raft)
	return current
}

// statusAndPlan is like statusOf, but also returns the plan for the current spec. The plan is empty if there is no spec
// or no quorum.
func (s *StatusService) statusAndPlan(
	rec *state.Record, obs state.Observed, raft status.RaftStatus,
) (status.Status, planner.Plan) {
	var plan planner.Plan
	if raft.HasQuorum {
		plan = currentPlan(rec, obs)
	} else {
		obs.Leader = s.lastReport().Node // the status is the view of this node
	}
	current := status.Of(rec, obs, plan, raft)
	current.AddReceivers(s.notifier.Status(rec))
	current.Source = sourceStatus(s.gitSource, rec, plan)
	return current, plan
}

// observe returns the input of a status. The leader first has the nodes repeat the checks of connections that would
// make a node unhealthy. Any other node has no reports, and collects them.
func (s *StatusService) observe(ctx context.Context) (*state.Record, state.Observed) {
	if !s.leader.Leads() {
		return s.store.Record(), s.collectReports(ctx)
	}
	rec, obs := s.store.Record(), s.leader.Observed()
	unproven := readiness.Unproven(rec, obs)
	if len(unproven) == 0 || rec.Failover != nil { // a failover needs the CPU
		return rec, obs
	}
	results := checkLinks(ctx, s.callCheckLinks, unproven, recheckTimeout)
	return s.store.Record(), results.into(s.leader.Observed())
}

// collectTimeout is how long a node without a leader waits for the reports of the others. Some of them are probably lost.
const collectTimeout = 700 * time.Millisecond

// collectReports returns the reports of this node, and of the members that respond to it.
func (s *StatusService) collectReports(ctx context.Context) state.Observed {
	ctx, cancel := context.WithTimeout(ctx, collectTimeout)
	defer cancel()
	own, members := s.lastReport(), s.store.Record().Members
	obs := state.Observed{Nodes: map[string]state.NodeView{}}
	for _, r := range s.callCurrentReport.OnEach(ctx, slices.Collect(maps.Keys(members)), struct{}{}) {
		// Another incarnation is a ramd with another Raft directory, such as a machine that was replaced.
		if r.Err == nil && r.Value.Incarnation == members[r.Node].Incarnation {
			obs.Nodes[r.Node] = state.NodeView{Report: r.Value, Reported: true, Reachable: true}
		}
	}
	obs.Nodes[own.Node] = state.NodeView{Report: own, Reported: true, Reachable: true}
	return obs
}

// Barrier implements api.StatusService. It has the nodes check their connections and observe their hosts again, and
// reports for each node whether its observation is current.
func (s *StatusService) Barrier(ctx context.Context) (api.BarrierResponse, error) {
	checkLinks(ctx, s.callCheckLinks, readiness.Checkable(s.store.Record(), s.leader.Observed()), recheckTimeout)
	obs := s.leader.Barrier(ctx)
	rec, nodes := s.store.Record(), map[string]state.Freshness{}
	for name := range rec.Members {
		nodes[name] = obs.Nodes[name].Freshness(rec.Assignments[name])
	}
	return api.BarrierResponse{Nodes: nodes}, nil
}

// awaitObservations passes a barrier, so that the leader's observations include manual changes before the request.
func awaitObservations(ctx context.Context, leader Observer) {
	ctx, cancel := context.WithTimeout(ctx, api.ObservationTimeout)
	defer cancel()
	leader.Barrier(ctx)
}

// Nodes implements api.StatusService.
func (s *StatusService) Nodes(ctx context.Context) ([]api.NodeInfo, error) {
	rec, obs := s.observe(ctx)
	raft := s.raft()
	var nodes []api.NodeInfo
	for _, node := range s.statusOf(rec, obs, raft).Nodes {
		info := api.NodeInfo{NodeStatus: node, Report: obs.Nodes[node.Name].Report, Voter: slices.Contains(raft.Voters, node.Name)}
		if rec.Spec != nil {
			n, _ := rec.Spec.Node(node.Name)
			info.ID = n.ID
			info.Priority = n.Priority
			info.DataDir = n.DataDir
		}
		m := rec.Members[node.Name]
		info.Incarnation = m.Incarnation
		info.APIPort = m.APIPort
		info.RaftPort = m.RaftPort
		nodes = append(nodes, info)
	}
	return nodes, nil
}

// Observed implements api.StatusService. The returned cluster state has no secrets.
func (s *StatusService) Observed(ctx context.Context) (api.ObservedFile, error) {
	awaitObservations(ctx, s.leader)
	return api.ObservedFile{Format: api.ObservedFormat, Record: s.store.Record().Redacted(), Observed: s.leader.Observed()}, nil
}

// Drift implements api.StatusService. All nodes observe their hosts again for each call, and a running primary compares
// its roles and databases with the spec, because its report can be as old as the spec's drift interval.
func (s *StatusService) Drift(ctx context.Context) (api.DriftResponse, error) {
	obs := s.leader.Barrier(ctx)
	rec := s.store.Record()
	notCompared := status.UncomparedNodes(rec, obs)
	switch primary := obs.Nodes[rec.Primary]; {
	case !rec.Spec.HasObjects():
		// The spec declares no SQL objects, so there is nothing to compare.
	case !primary.Running():
		notCompared = append(notCompared, "roles and databases: no primary is running")
	default:
		query := state.DriftQuery{Spec: rec.RunningSpec(rec.Spec), Pending: rec.PendingObjects}
		ctx, cancel := context.WithTimeout(ctx, state.ComparisonTimeout)
		defer cancel()
		ctx, stop := whileReachable(ctx, s.leader, rec.Primary)
		defer stop()
		found, err := s.callFindDrift(ctx, rec.Primary, query)
		if err != nil {
			notCompared = append(notCompared, fmt.Sprintf("roles and databases on node %s: %v", rec.Primary, err))
			break
		}
		primary.Report, obs.Nodes = found.Into(primary.Report, rec.Revision), maps.Clone(obs.Nodes)
		obs.Nodes[rec.Primary], notCompared = primary, append(notCompared, found.NotCompared...)
	}
	redactor := rec.SensitiveValues().Redactor()
	for i, text := range notCompared {
		notCompared[i] = redactor.Redact(text)
	}
	return api.DriftResponse{Drift: status.DriftOf(rec, obs), NotCompared: notCompared}, nil
}

// Replication implements api.StatusService.
func (s *StatusService) Replication(ctx context.Context) (status.Replication, error) {
	awaitObservations(ctx, s.leader)
	rec, obs := s.observe(ctx)
	return status.ReplicationOf(rec, obs, s.statusOf(rec, obs, s.raft())), nil
}

func (s *StatusService) statusNow(ctx context.Context) status.Status {
	rec, obs := s.observe(ctx)
	return s.statusOf(rec, obs, s.raft())
}
