package operator

import (
	"cmp"
	"context"
	"crypto/rand"
	"net/http"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/operation/minorupgrade"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// UpgradeService controls minor and major upgrades of PostgreSQL.
type UpgradeService struct {
	store      statestore.Store
	leader     Observer
	operations *OperationService
	failover   *FailoverService

	callCheckUpgrade peer.Func[peer.CheckUpgradeRequest, struct{}]
}

// needsRehearsal returns the value of api.PlanResponse.Rehearse: whether desired begins a major upgrade, and the plan
// is not rejected. A rejection by an earlier rehearsal is ignored.
func needsRehearsal(rec *state.Record, desired *spec.Cluster, plan planner.Plan) bool {
	rejected := slices.ContainsFunc(plan.Blocked, func(b planner.Blocker) bool {
		return b.Rejected && b.Code != state.CodeOperationBlocked
	})
	return rec.Upgrade == nil && rec.UpgradeFor(desired) != nil && !rejected
}

// RehearseUpgrade implements api.UpgradeService. It reads the results from the nodes' reports, so a subsequent plan
// uses the same results. A rehearsal checks a major upgrade on each data node in the background. The first request
// starts it, and the client polls with the returned ID.
func (s *UpgradeService) RehearseUpgrade(
	ctx context.Context, r api.RehearseRequest,
) (out api.RehearseResponse, err error) {
	rec, obs := s.store.Record(), s.leader.Observed()
	desired, err := s.rehearsedSpec(ctx, rec, r)
	if err != nil {
		return out, err
	}
	out = api.RehearseResponse{ID: cmp.Or(r.ID, rand.Text()), From: rec.System().Version, To: desired.Postgres.Version}
	redactor := spec.NewRedactor(desired.Values())
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		view := obs.Nodes[n.Name]
		check := view.Report.UpgradeCheck
		switch {
		case !n.HasData():
			continue
		case !view.Reachable:
			check = &state.UpgradeCheck{Problems: []string{"its ramd is unreachable: start it, or remove the node"}}
		case check == nil || check.ID != out.ID:
			check = s.startUpgradeCheck(ctx, n.Name, peer.CheckUpgradeRequest{ID: out.ID, Spec: *desired})
		}
		out.Findings.Add(n.Name, check.Redacted(redactor))
	}
	return out, nil
}

// startCheckTimeout limits the call that starts the check of an upgrade on a node.
const startCheckTimeout = 6 * time.Second

// startUpgradeCheck starts a check on a node, and returns its initial state.
func (s *UpgradeService) startUpgradeCheck(
	ctx context.Context, node string, r peer.CheckUpgradeRequest,
) *state.UpgradeCheck {
	ctx, cancel := context.WithTimeout(ctx, startCheckTimeout)
	defer cancel()
	if _, err := s.callCheckUpgrade(ctx, node, r); err != nil {
		return &state.UpgradeCheck{Problems: []string{err.Error()}}
	}
	return &state.UpgradeCheck{Running: "starting"}
}

// rehearsedSpec returns the spec to rehearse, or an error if no rehearsal is possible.
func (s *UpgradeService) rehearsedSpec(
	ctx context.Context, rec *state.Record, r api.RehearseRequest,
) (*spec.Cluster, error) {
	switch op := rec.ActiveOperation(majorupgrade.Name); {
	case rec.SystemID == 0:
		return nil, errNoSpec
	case !s.leader.ReadyToDecide():
		return nil, errNewLeader
	case op != nil:
		return nil, conflict(op.Conflict())
	}
	desired := *cmp.Or(r.Spec, rec.Spec)
	if r.Version != 0 {
		desired.Postgres.Version, desired.Postgres.BinDir = r.Version, r.BinDir
	}
	if now := rec.System().Version; desired.Postgres.Version <= now {
		return nil, api.Errorf(http.StatusConflict, "the cluster runs PostgreSQL %d: name a higher version", now)
	}
	return received(ctx, s.store.Record(), &desired)
}

// FinalizeUpgrade implements api.UpgradeService.
func (s *UpgradeService) FinalizeUpgrade(ctx context.Context, r api.UpgradeRequest) (api.UpgradeResponse, error) {
	return s.changeUpgrade(ctx, r, func(rec *state.Record) (state.StateChange, error) {
		return majorupgrade.Finalize(rec, requestedBy(ctx, r.By))
	})
}

// RetryUpgrade implements api.UpgradeService.
func (s *UpgradeService) RetryUpgrade(ctx context.Context, r api.UpgradeRequest) (api.UpgradeResponse, error) {
	return s.changeUpgrade(ctx, r, majorupgrade.Retry)
}

// RollBackUpgrade implements api.UpgradeService.
func (s *UpgradeService) RollBackUpgrade(ctx context.Context, r api.UpgradeRequest) (api.UpgradeResponse, error) {
	var plan majorupgrade.RollbackPlan
	out, err := s.changeUpgrade(ctx, r, func(rec *state.Record) (change state.StateChange, err error) {
		change, plan, err = majorupgrade.Rollback(rec, s.leader.Observed(), requestedBy(ctx, r.By), r.OldPrimaryStopped)
		return change, err
	})
	out.Rollback = &plan
	return out, err
}

// AcknowledgeUpgrade implements api.UpgradeService.
func (s *UpgradeService) AcknowledgeUpgrade(
	ctx context.Context, r api.AcknowledgeRequest,
) (out api.AcknowledgeResponse, err error) {
	if !s.leader.ReadyToDecide() {
		return out, errNewLeader
	}
	rec, obs := s.store.Record(), s.leader.Observed()
	repairs, err := majorupgrade.Acknowledgeable(rec, obs, r.Objects)
	if err != nil {
		return out, conflict(err)
	}
	cmd := state.Command{At: time.Now().UTC(), By: requestedBy(ctx, r.By)}
	for _, repair := range repairs {
		message := majorupgrade.DescribeRepair(repair, rec, obs)
		out.Objects = append(out.Objects, api.SuspectObject{Path: repair.Object.Path(), Message: message})
		cmd.AcknowledgeRepairs = append(cmd.AcknowledgeRepairs, repair.ID())
	}
	if r.DryRun {
		return out, nil
	}
	return out, s.store.Propose(ctx, cmd)
}

// changeUpgrade commits the change that decide returns, unless the request is a dry run.
func (s *UpgradeService) changeUpgrade(
	ctx context.Context, r api.UpgradeRequest, decide func(*state.Record) (state.StateChange, error),
) (api.UpgradeResponse, error) {
	if !s.leader.ReadyToDecide() {
		return api.UpgradeResponse{}, errNewLeader
	}
	change, err := decide(s.store.Record())
	if err != nil {
		return api.UpgradeResponse{}, conflict(err)
	}
	// The ID is zero if the change starts a new operation. r.Operation is the one that the operator has reviewed.
	out := api.UpgradeResponse{Operation: change.Operation.ID}
	if r.Operation != 0 && r.Operation != out.Operation {
		return out, api.Errorf(http.StatusConflict, "operation %d is no longer the upgrade in progress", r.Operation)
	}
	if r.DryRun {
		return out, nil
	}
	after, err := s.operations.operate(ctx, r.By, change)
	if err != nil {
		return out, err
	}
	out.Operation = cmp.Or(out.Operation, after.LastOperation)
	return out, nil
}

// UpgradeMinor implements api.UpgradeService. It starts the operation that restarts the servers whose binaries have
// been replaced on disk. r.Now exempts it from maintenance windows.
func (s *UpgradeService) UpgradeMinor(
	ctx context.Context, r api.MinorUpgradeRequest,
) (out api.MinorUpgradeResponse, err error) {
	rec, obs := s.store.Record(), s.leader.Observed()
	switch {
	case rec.Spec == nil:
		return out, errNoSpec
	case !s.leader.ReadyToDecide():
		return out, errNewLeader
	}
	out.Plan = minorupgrade.PlanOf(rec, obs)
	out.Window = state.AwaitWindow(rec.Windows(rec.Spec, r.Now), obs.Now, rec.ExpectedRestart())
	if active := rec.ActiveOperation(minorupgrade.Name); active != nil && (r.DryRun || r.Now) {
		// An upgrade is in progress. A dry run shows it, and r.Now ends its wait for a window. Start rejects other
		// requests.
		out.Operation = active.ID
		if !r.DryRun {
			_, err = s.operations.operate(ctx, r.By, state.StateChange{Operation: active.Expedite()})
		}
		return out, err
	}
	if out.Plan.Primary != "" && !out.Plan.InPlace && len(out.Plan.Rejections) == 0 {
		// The primary is outdated too, and will be replaced by a switchover. Reject the upgrade if that is impossible.
		preview, err := s.failover.Preflight(ctx, state.KindSwitchover, api.FailoverRequest{})
		if err != nil {
			return out, err
		}
		out.Preflight, out.Plan.Rejections = &preview, preview.Rejections
	}
	if r.DryRun {
		return out, nil
	}
	change, err := minorupgrade.Start(rec, out.Plan, r.Confirmed)
	if err != nil {
		return out, conflict(err)
	}
	if out.Plan.Empty() {
		return out, nil
	}
	change.Operation.Immediate = r.Now
	if rec, err = s.operations.operate(ctx, r.By, change); err != nil {
		return out, err
	}
	out.Operation = rec.LastOperation
	return out, nil
}
