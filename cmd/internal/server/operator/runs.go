package operator

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// RunService starts runs and reports their progress.
type RunService struct {
	store        statestore.Store
	leader       Observer
	repositories repositories.Set
	push         func(node string, a state.Assignment)
	restore      *RestoreService
}

// Runs implements api.RunService. The newest run is the last.
func (s *RunService) Runs(context.Context) ([]state.Run, error) {
	rec := s.store.Record()
	runs := append([]state.Run{}, rec.Runs...)
	if rec.Run != nil {
		runs = append(runs, *rec.Run)
	}
	return runs, nil
}

// Run implements api.RunService.
func (s *RunService) Run(_ context.Context, id uint64) (api.RunResponse, error) {
	rec := s.store.Record()
	if rec.Run != nil && rec.Run.ID == id {
		return progressOf(s.leader, rec, *rec.Run, time.Now()), nil
	}
	for _, r := range rec.Runs {
		if r.ID == id {
			resp := api.RunResponse{
				Run: r, Elapsed: r.Finished.Sub(r.Started), StepElapsed: stepTimes(r, r.Finished),
				Leftovers: leftoversOf(rec, id), Warnings: restoreWarningsOf(rec, id),
			}
			resp.Failovers = failoversDuring(rec, r)
			if id == rec.LastRun && rec.Spec != nil {
				// The run has no steps left, but some differences may need an operator.
				resp.Blocked = s.leader.Plan(rec.Spec).Blocked
			}
			return resp, nil
		}
	}
	return api.RunResponse{}, api.Errorf(http.StatusNotFound, "there is no run %d, or it is no longer retained", id)
}

// leftoversOf describes the files left on the hosts of the nodes that a run removed.
func leftoversOf(rec *state.Record, run uint64) (leftovers []string) {
	for _, e := range rec.Events {
		if e.Kind == state.EventMember && e.Run == run && e.Reason != "" {
			leftovers = append(leftovers, e.Message+": "+e.Reason)
		}
	}
	return leftovers
}

// failoversDuring describes the failovers that were completed during a run. A failover begins with one or more
// EventFailover, of which the first has the cause, and ends with an EventPrimary.
func failoversDuring(rec *state.Record, run state.Run) (list []string) {
	cause := ""
	for _, e := range rec.Events {
		switch {
		case e.Kind == state.EventFailover:
			cause = cmp.Or(cause, e.Reason)
		case e.Kind == state.EventPrimary && cause != "":
			if e.Run == run.ID {
				list = append(list, fmt.Sprintf("node %s became the primary: %s", e.Node, cause))
			}
			cause = ""
		}
	}
	return list
}

// progressOf returns the progress of a running run.
func progressOf(leader Observer, rec *state.Record, run state.Run, now time.Time) api.RunResponse {
	obs := leader.Observed()
	plan := planner.Diff(rec.Spec, rec, obs)
	if !leader.ReadyToDecide() {
		plan.Blocked = nil // a new leader has no reports yet
	}
	resp := api.RunResponse{
		Run: run, Elapsed: now.Sub(run.Started), StepElapsed: stepTimes(run, now),
		Activities: map[string]state.Activity{}, Problems: map[string]state.Problem{}, Waits: waitsOf(rec, run, plan, obs),
		Blocked: plan.Blocked,
	}
	for name, v := range obs.Nodes {
		// Each node shows the first work that belongs to a step.
		work := v.Report.Work(rec)
		if i := slices.IndexFunc(work, func(w state.Work) bool { return w.Step != "" }); i >= 0 {
			resp.Activities[name] = work[i].Activity
		}
		if v.Report.Problem != nil {
			resp.Problems[name] = *v.Report.Problem
		}
	}
	return resp
}

// rejoinOrder is the order in which an agent completes these steps. The leader may have begun several of them, but the
// agent works on one at a time.
var rejoinOrder = []state.StepKind{state.StepClone, state.StepRewind, state.StepStart, state.StepConfigure, state.StepFollow}

// precedingStep returns the running step that the agent of a node must complete before s.
func precedingStep(run state.Run, plan planner.Plan, s state.RunStep) (first state.RunStep, found bool) {
	position := slices.Index(rejoinOrder, s.Kind)
	for _, kind := range rejoinOrder[:max(position, 0)] {
		id := kind.ID(s.Node)
		planned := slices.ContainsFunc(plan.Steps, func(p planner.Step) bool { return p.ID == id })
		if i := run.Step(id); planned && i >= 0 && run.Steps[i].State == state.StepRunning {
			return run.Steps[i], true
		}
	}
	return state.RunStep{}, false
}

// waitsOf returns the wait reason of each step, by ID. A step that has started may have to wait again: for its node, or
// for other steps after the plan has changed.
func waitsOf(rec *state.Record, run state.Run, plan planner.Plan, obs state.Observed) map[string]string {
	// A later reason replaces an earlier one.
	waits := map[string]string{}
	running := map[string]bool{}
	for _, s := range run.Steps {
		running[s.ID] = s.State == state.StepRunning
		if first, found := precedingStep(run, plan, s); found && running[s.ID] {
			waits[s.ID] = "another step: " + first.Summary
		}
		if v, member := obs.Nodes[s.Node]; running[s.ID] && member && !v.Reachable {
			waits[s.ID] = fmt.Sprintf("ramd on node %s to respond", s.Node)
		}
		if s.Finished.IsZero() && s.Kind != state.StepRestore && restore.SuspendsPlanning(rec) {
			// Plans now have only the restore's own steps.
			waits[s.ID] = "the restore of the cluster"
		}
	}
	summaries := map[string]string{}
	for _, s := range plan.Steps {
		summaries[s.ID] = s.Summary
	}
	for _, s := range plan.Steps {
		switch {
		case s.WaitingFor != "":
			waits[s.ID] = s.WaitingFor
		case running[s.ID] && len(s.After) > 0:
			others := make([]string, len(s.After))
			for i, id := range s.After {
				others[i] = cmp.Or(summaries[id], id)
			}
			waits[s.ID] = "another step: " + strings.Join(others, "; ")
		}
	}
	return waits
}

// stepTimes returns how long each step has taken until now; zero for one that has not begun.
func stepTimes(run state.Run, now time.Time) []time.Duration {
	times := make([]time.Duration, len(run.Steps))
	for i, s := range run.Steps {
		switch {
		case s.Started.IsZero():
		case s.Finished.IsZero():
			times[i] = now.Sub(s.Started)
		default:
			times[i] = s.Finished.Sub(s.Started)
		}
	}
	return times
}

// StartNodeAction implements api.RunService: it begins a run that restarts, reloads or reinitializes nodes.
func (s *RunService) StartNodeAction(
	ctx context.Context, action state.Trigger, r api.NodesRequest,
) (api.RunStarted, error) {
	start := func(ctx context.Context, r api.NodesRequest) (api.RunStarted, error) {
		return s.startNodeAction(ctx, action, r)
	}
	if r.Restore == nil {
		return start(ctx, r) // it reads no backup
	}
	return AfterPruning(ctx, s.store, r, start)
}

func (s *RunService) startNodeAction(
	ctx context.Context, action state.Trigger, r api.NodesRequest,
) (api.RunStarted, error) {
	rec := s.store.Record()
	if rec.Spec == nil {
		return api.RunStarted{}, errNoSpec
	}
	if err := rec.Admit(state.ToChange); err != nil {
		return api.RunStarted{}, conflict(err)
	}
	nodes, err := nodesFor(rec, action, r.Nodes)
	if err != nil {
		return api.RunStarted{}, err
	}
	if rec.Releasing() {
		return s.restartDuringRelease(ctx, rec, action, r.By, nodes)
	}
	if r.Restore != nil {
		// The standbys are rebuilt from a backup, which conflicts with a deletion of backups.
		repository, err := s.repositories.Find(r.Restore.Repository)
		if err != nil {
			return api.RunStarted{}, badRequest(err)
		}
		r.Restore.Repository = repository.Name
		if err := rec.AdmitRebuild(r.Restore); err != nil {
			return api.RunStarted{}, conflict(err)
		}
	}
	if action == state.TriggerReinit {
		if err := s.authorizeReclone(ctx, nodes); err != nil {
			return api.RunStarted{}, err
		}
		for _, node := range nodes {
			if err := s.checkReclone(ctx, rec, node, r.Restore); err != nil {
				return api.RunStarted{}, err
			}
		}
	}
	after, err := s.store.ProposeRecord(ctx, state.Command{
		At: time.Now().UTC(), By: r.By,
		RequestAction: &state.RequestAction{Trigger: action, Nodes: nodes, Restore: r.Restore, FullCopy: r.FullCopy},
	})
	if err != nil {
		return api.RunStarted{}, err
	}
	return api.RunStarted{Run: after.LastRun}, nil
}

// restartDuringRelease starts a primary that has exited. All other node actions are rejected during a release.
func (s *RunService) restartDuringRelease(
	ctx context.Context, rec *state.Record, action state.Trigger, by string, nodes []string,
) (api.RunStarted, error) {
	if action != state.TriggerRestart {
		return api.RunStarted{}, api.Conflictf(state.CodeReleased, "%s is not available while ram is releasing the servers", action)
	}
	change, blocker := failover.RestartDuringRelease(rec, s.leader.Observed(), nodes)
	if blocker != "" {
		return api.RunStarted{}, api.Errorf(http.StatusConflict, "%s", blocker)
	}
	after, err := s.store.ProposeRecord(ctx, state.Command{
		At: time.Now().UTC(), By: by,
		BeginStep: &state.BeginStep{Change: *change},
	})
	if err != nil {
		return api.RunStarted{}, err
	}
	for _, a := range change.Assignments {
		s.push(a.Node, a)
	}
	return api.RunStarted{Run: after.LastRun}, nil
}

// authorizeReclone requires the role admin if one of the nodes may have commits that no running primary has.
func (s *RunService) authorizeReclone(ctx context.Context, nodes []string) error {
	if api.HolderIn(ctx).Role.Includes(api.Admin) {
		return nil
	}
	obs := s.leader.Barrier(ctx) // a node may have been promoted a moment ago
	primary := obs.Nodes[s.store.Record().Primary]
	for _, node := range nodes {
		switch view := obs.Nodes[node]; {
		case view.Report.ManualPromotion != nil:
			return api.RequireAdmin(ctx, "re-cloning node "+node+" discards its commits from a manual promotion, so it")
		case !view.Reachable:
			return api.RequireAdmin(ctx, "re-cloning node "+node+" while its data cannot be examined")
		case !primary.Running():
			return api.RequireAdmin(ctx, "re-cloning node "+node+" while no primary is running")
		}
	}
	return nil
}

// checkReclone returns an error if a node cannot be re-cloned now. The clone is from a backup or, if source is nil,
// from the primary. The check avoids stopping the node's server needlessly.
func (s *RunService) checkReclone(
	ctx context.Context, rec *state.Record, node string, source *state.RestoreSource,
) error {
	// A problem without any description of the data directory means that the agent could not examine it.
	if r := s.leader.Observed().Nodes[node].Report; r.Problem != nil && r.Data == (pg.DataDirectory{}) {
		return api.Conflictf(state.CodeDataDirUnusable,
			"ramd on node %s cannot identify its data directory, so it does not replace it: %s", node, r.Problem.Text)
	}
	if source == nil {
		if blocker := planner.NoRoomToClone(rec, s.leader.Observed(), node); blocker != "" {
			return api.Errorf(http.StatusConflict, "%s", blocker)
		}
	}
	if err := s.checkReplaceable(ctx, rec, node); err != nil {
		return err
	}
	if source == nil {
		return s.checkCloneSources(ctx, rec, node)
	}
	a := rec.Assignments[node]
	a.Data.Source = state.RestoreFrom(source)
	return s.restore.checkRestore(ctx, a)
}

// checkReplaceable returns an error if a node could not put a new data directory at the paths in the spec. A node that
// does not respond passes the check; the clone reports any problem.
func (s *RunService) checkReplaceable(ctx context.Context, rec *state.Record, node string) error {
	if !s.leader.Observed().Nodes[node].Reachable {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkRestoreTimeout)
	defer cancel()
	n, _ := rec.Spec.Node(node)
	a := rec.Assignments[node]
	a.Node = node // it may have no assignment yet
	a.Server, a.Data.Source = state.ServerOf(rec.Spec, n), state.DataSource{}
	if blocker, _ := s.restore.callCheckRestore(ctx, node, a); blocker != "" {
		return api.Conflictf(state.CodeDataDirUnusable,
			"node %s cannot be re-cloned, so nothing was changed: %s", node, blocker)
	}
	return nil
}

// checkCloneSources returns an error if a node could be cloned neither from its upstream nor from the primary, to which
// a failed clone falls back. A source that does not respond passes the check.
func (s *RunService) checkCloneSources(ctx context.Context, rec *state.Record, node string) error {
	ctx, cancel := context.WithTimeout(ctx, checkRestoreTimeout)
	defer cancel()
	blockerOn := func(source string) string {
		if source == node || !s.leader.Observed().Nodes[source].Reachable {
			return ""
		}
		blocker, _ := s.restore.callCheckRestore(ctx, source, state.Assignment{Node: node})
		return blocker
	}
	if a := rec.Assignments[node]; a.Cascaded() && blockerOn(a.Upstream().Node) == "" {
		return nil
	}
	if blocker := blockerOn(rec.Primary); blocker != "" {
		return api.Conflictf(state.CodeDataDirUnusable,
			"node %s cannot be re-cloned, so nothing was changed: on node %s, %s", node, rec.Primary, blocker)
	}
	return nil
}

// nodesFor validates the nodes of a request. An empty list means all data nodes.
func nodesFor(rec *state.Record, action state.Trigger, names []string) ([]string, error) {
	if len(names) == 0 && action == state.TriggerReinit {
		return nil, api.Errorf(http.StatusBadRequest, "reinit needs the name of a node")
	}
	if len(names) == 0 {
		for _, n := range rec.Spec.Nodes {
			if n.HasData() {
				names = append(names, n.Name)
			}
		}
		return names, nil
	}
	for _, name := range names {
		n, ok := rec.Spec.Node(name)
		switch {
		case !ok:
			var known []string
			for _, n := range rec.Spec.Nodes {
				known = append(known, n.Name)
			}
			return nil, api.Errorf(http.StatusNotFound, "the spec has no node %q; it has %s", name, strings.Join(known, ", "))
		case !n.HasData():
			return nil, api.Errorf(http.StatusConflict, "node %s is a witness and has no PostgreSQL", name)
		case action == state.TriggerReinit && name == rec.Primary:
			return nil, api.Conflictf(state.CodeSwitchoverRequired,
				"node %s is the primary and cannot be reinitialized: switch over to another node first", name)
		case action == state.TriggerReinit && rec.Upgraded() && name == rec.Upgrade.Fallback:
			// The fallback keeps the old version, so that the major upgrade can be rolled back.
			return nil, api.Errorf(http.StatusConflict, "node %s is kept on PostgreSQL %d and cannot be reinitialized: "+
				"run ramctrl upgrade finalize first", name, rec.Upgrade.From.Version)
		}
	}
	return names, nil
}

// restoreWarningsOf returns the warnings about restored data that were recorded during a run.
func restoreWarningsOf(rec *state.Record, run uint64) (warnings []string) {
	for _, e := range rec.Events {
		if e.Run == run && e.Kind == state.EventRestore && e.Severity == state.Warning {
			warnings = append(warnings, e.Message+": "+e.Reason)
		}
	}
	return warnings
}
