package operator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
)

// Status implements api.Backend.
func (b *Backend) Status(context.Context) (status.Status, error) {
	return b.statusNow(), nil
}

func (b *Backend) statusOf(rec *state.Record, obs state.Observed, raft status.RaftStatus) status.Status {
	s, _ := b.statusAndPlan(rec, obs, raft)
	return s
}

// statusAndPlan is like statusOf, but also returns the plan for the current spec. The plan is empty if there is no spec
// or no quorum.
func (b *Backend) statusAndPlan(rec *state.Record, obs state.Observed, raft status.RaftStatus) (status.Status, reconcile.Plan) {
	if !b.Leader.Leads() {
		obs = b.ownObserved()
	}
	var plan reconcile.Plan
	if raft.HasQuorum {
		plan = currentPlan(rec, obs)
	}
	s := status.Of(rec, obs, plan, raft)
	s.Notify = b.Notifier.Status(rec)
	s.Warnings = slices.Concat(s.Warnings, status.ReceiverWarnings(s.Notify))
	s.Source = b.sourceStatus(rec, plan)
	if !s.Raft.HasQuorum {
		s.Converged = false
		s.Warnings = append(s.Warnings, "no majority of the voters is up: this is the node's last known state, and "+
			"nothing can be changed until quorum is restored")
	}
	return s, plan
}

// ownObserved returns the observations of a follower, which cover only itself.
func (b *Backend) ownObserved() state.Observed {
	report := b.LastReport()
	return state.Observed{Nodes: map[string]state.NodeView{
		report.Node: {Report: report, Reported: true, Reachable: true},
	}}
}

// Nodes implements api.Backend.
func (b *Backend) Nodes(context.Context) ([]api.NodeInfo, error) {
	rec, obs, raft := b.Store.Record(), b.Leader.Observed(), b.Raft()
	var nodes []api.NodeInfo
	for _, node := range b.statusOf(rec, obs, raft).Nodes {
		info := api.NodeInfo{NodeStatus: node, Report: obs.Nodes[node.Name].Report, Voter: slices.Contains(raft.Voters, node.Name)}
		if rec.Spec != nil {
			n, _ := rec.Spec.Node(node.Name)
			info.ID, info.Priority, info.DataDir = n.ID, n.Priority, n.DataDir
		}
		m := rec.Members[node.Name]
		info.Incarnation, info.APIPort, info.RaftPort, info.Ramd = m.Incarnation, m.APIPort, m.RaftPort, info.Report.Ramd
		nodes = append(nodes, info)
	}
	return nodes, nil
}

// Observed implements api.Backend. The returned cluster state has no secrets.
func (b *Backend) Observed(context.Context) (api.ObservedFile, error) {
	return api.ObservedFile{Format: api.ObservedFormat, Record: b.Store.Record().Redacted(), Observed: b.Leader.Observed()}, nil
}

// Spec implements api.Backend.
func (b *Backend) Spec(context.Context) (api.SpecResponse, error) {
	desired, source := b.desired(nil)
	rec := b.Store.Record()
	sensitive, seal := rec.SensitiveValues(), newSealer(rec).seal
	return api.SpecResponse{
		Revision: rec.Revision, Source: sensitive.Source(desired, source), Spec: seal(desired),
		Waiting: sensitive.Proposal(rec.PendingSpec, seal), TLS: rec.VerifiesServers(),
		PublicKey: password.PublicKey(rec.Secrets.PasswordKey),
	}, nil
}

// Drift implements api.Backend. A running primary compares its roles and databases with the spec for each call, because
// its report can be as old as the spec's drift interval.
func (b *Backend) Drift(ctx context.Context) (api.DriftResponse, error) {
	rec, obs := b.Store.Record(), b.Leader.Observed()
	notCompared := status.UncomparedNodes(rec, obs)
	switch primary := obs.Nodes[rec.Primary]; {
	case !rec.Spec.HasObjects():
	case !primary.Running():
		notCompared = append(notCompared, "roles and databases: no primary is running")
	default:
		query := state.DriftQuery{Spec: rec.RunningSpec(rec.Spec), Pending: rec.PendingObjects}
		found, err := b.Calls.FindDrift(ctx, rec.Primary, query)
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

// History implements api.Backend. The returned revisions have no spec.
func (b *Backend) History(context.Context) ([]state.Revision, error) {
	list := b.Store.Record().Redacted().History
	for i := range list {
		list[i].Spec, list[i].Source, list[i].Inputs = nil, "", state.Inputs{}
	}
	return list, nil
}

// Revision implements api.Backend.
func (b *Backend) Revision(_ context.Context, number uint64) (state.Revision, error) {
	rec := b.Store.Record()
	for _, r := range rec.History {
		if r.Number == number {
			return rec.SensitiveValues().Revision(r, newSealer(rec).seal), nil
		}
	}
	return state.Revision{}, api.Errorf(http.StatusNotFound, "there is no revision %d: see ramctrl history", number)
}

// defaultEvents is how many events are returned if the request has no limit.
const defaultEvents = 200

// Events implements api.Backend. If there is no event after the given one yet, it waits for one.
func (b *Backend) Events(ctx context.Context, after uint64, limit int, wait time.Duration) (api.EventsResponse, error) {
	if limit <= 0 {
		limit = defaultEvents
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for {
		changed := b.Store.Changed()
		events := eventsAfter(b.Store.Record(), after, limit)
		if len(events) > 0 {
			return api.EventsResponse{Events: slices.Clone(events), Last: events[len(events)-1].Seq}, nil
		}
		select {
		case <-ctx.Done():
			return api.EventsResponse{Events: []state.Event{}, Last: after}, nil
		case <-changed:
		}
	}
}

// eventsAfter returns up to limit events that follow number after, or the latest ones if after is zero.
func eventsAfter(rec *state.Record, after uint64, limit int) []state.Event {
	i, _ := slices.BinarySearchFunc(rec.Events, after+1, func(e state.Event, seq uint64) int {
		return cmp.Compare(e.Seq, seq)
	})
	events := rec.Events[i:]
	if after == 0 && len(events) > limit {
		events = events[len(events)-limit:]
	}
	return events[:min(len(events), limit)]
}

// Pause implements api.Backend. It returns once the agents have received the pause, so that the operator can start
// manual work.
func (b *Backend) Pause(ctx context.Context, r api.PauseRequest) error {
	switch rec := b.Store.Record(); { // in these cases there would be no primary until the pause ends
	case rec.Assignments[rec.Primary].StepsDown():
		return api.Conflictf(state.CodeFailoverInProgress, "a standby is about to replace primary %s: pause when "+
			"ramctrl status shows the new primary, or apply the spec without switchover_to first", rec.Primary)
	case majorupgrade.PausesWrites(rec):
		return conflict(rec.PlanningBlocker().Conflict())
	}
	err := b.Store.Propose(ctx, state.Command{
		At: time.Now().UTC(), By: r.By, Pause: &state.SetPause{Paused: true, Reason: r.Reason},
	})
	if err == nil {
		b.PushPause(ctx)
	}
	return err
}

// resumeTimeout limits the wait for new observations, so that a host whose observation hangs cannot prevent a resume.
const resumeTimeout = 5 * time.Second

// Resume implements api.Backend. It decides from observations that begin after the request, because the operator may
// have promoted a standby a moment ago.
func (b *Backend) Resume(ctx context.Context, r api.ResumeRequest) error {
	requested := time.Now()
	b.await(ctx, resumeTimeout, func(obs state.Observed) bool {
		for _, v := range obs.Nodes {
			if v.Reachable && v.SinceReport+v.Report.ObservationAge > time.Since(requested) {
				return false
			}
		}
		return b.Leader.ReadyToDecide()
	})
	if !b.Leader.ReadyToDecide() {
		return errNewLeader
	}
	cmd, err := failover.Resume(b.Store.Record(), b.Leader.Observed(), r.Primary, r.OldPrimaryStopped)
	if err != nil {
		return api.Conflictf(state.CodeManuallyPromoted, "%s", err)
	}
	if err := b.Store.Propose(ctx, state.Command{At: time.Now().UTC(), By: r.By, Pause: cmd}); err != nil {
		return err
	}
	if cmd.Failover != nil {
		for _, a := range cmd.Failover.Assignments {
			b.Push(a.Node, a)
		}
	}
	b.PushPause(ctx)
	return nil
}

// Credentials implements api.Backend. The role is the one created by initdb, or ramd's own if that role's password or
// privileges were changed.
func (b *Backend) Credentials(context.Context) (api.Credentials, error) {
	rec := b.Store.Record()
	role := cmp.Or(b.Leader.Observed().Nodes[rec.Primary].Report.SuperuserRole, pg.Superuser)
	return api.Credentials{User: role, Password: rec.Secrets.Superuser}, nil
}

// Replication implements api.Backend.
func (b *Backend) Replication(context.Context) (status.Replication, error) {
	rec, obs := b.Store.Record(), b.Leader.Observed()
	return status.ReplicationOf(rec, obs, b.statusOf(rec, obs, b.Raft())), nil
}
