package operator

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/access"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

var errNoSpec = api.Conflictf(state.CodeNoSpec, "no spec has been applied yet: run ramctrl apply")

func errPaused(rec *state.Record) error {
	return api.Conflictf(state.CodePaused, "the cluster is paused by %s: run ramctrl resume first", rec.Pause.By)
}

// desired returns the spec of a request and its source text. If given is nil, it returns the current spec or, if there
// is none, the spec that ramd was started with.
func (b *Backend) desired(given *spec.Cluster) (desired *spec.Cluster, source string) {
	rec := b.Store.Record()
	switch {
	case given != nil:
		return given, ""
	case rec.Spec != nil:
		return rec.Spec, rec.History[len(rec.History)-1].Source
	}
	return b.StartSpec, b.StartSource
}

// Plan implements api.Backend.
func (b *Backend) Plan(ctx context.Context, r api.PlanRequest) (api.PlanResponse, error) {
	given, err := b.received(ctx, r.Spec)
	if err != nil {
		return api.PlanResponse{}, err
	}
	desired, _ := b.desired(given)
	if r.Spec != nil && !api.HolderIn(ctx).Role.Includes(access.Admin) {
		if text, err := json.Marshal(desired); err != nil || len(text) > maxUncheckedBytes {
			return api.PlanResponse{}, api.Errorf(http.StatusForbidden,
				"planning a spec of this size needs a token with the role %s", access.Admin)
		}
		return b.planResponse(b.planUnchecked(desired, r.Now), desired), nil
	}
	resp := b.planResponse(b.plan(ctx, desired, r.Now), desired)
	resp.Rehearse = api.HolderIn(ctx).Role.Includes(access.Admin) && needsRehearsal(b.Store.Record(), desired, resp.Plan)
	return resp, nil
}

// planResponse adds two kinds of warnings to a plan. One is for a spec that equals an earlier revision, which happens
// if nodes were added through REST or SQL and the spec file was not updated. The other lists the servers that need
// ramctrl upgrade, because no plan restarts them. It also adds the known defects of the running releases.
func (b *Backend) planResponse(plan reconcile.Plan, desired *spec.Cluster) api.PlanResponse {
	rec := b.Store.Record()
	if earlier := earlierRevision(rec.History, desired.Digest()); earlier != 0 {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("the spec is that of revision %d, but the current revision "+
			"is %d: this plan rolls back. "+
			"To update a spec file instead, run ramctrl spec pull", earlier, rec.Revision))
	}
	obs := b.Leader.Observed()
	plan.Warnings, plan.Defects = append(plan.Warnings, status.ProgramWarnings(obs)...), status.DefectWarnings(obs)
	plan.Spec = desired.PublicDigest()
	return api.PlanResponse{Plan: plan, Spec: newSealer(rec).seal(desired), Override: overrideWarning(rec, desired)}
}

// earlierRevision returns the number of the latest revision with a digest. It returns zero if there is no such
// revision, or if that revision is the current one.
func earlierRevision(history []state.Revision, digest string) uint64 {
	for i, r := range slices.Backward(history) {
		if r.Digest == digest {
			if i == len(history)-1 {
				return 0
			}
			return r.Number
		}
	}
	return 0
}

// maxUncheckedBytes limits the JSON size of a spec for planUnchecked, in bytes. A plan's memory use is quadratic in the
// number of nodes, and a read-only client must not be able to crash the leader.
const maxUncheckedBytes = 256 << 10

// planUnchecked plans a spec for a client that may not apply it. Nothing is checked on the hosts, because starting
// PostgreSQL with the client's settings would let the client run arbitrary code.
func (b *Backend) planUnchecked(desired *spec.Cluster, now bool) reconcile.Plan {
	b.unchecked.Lock()
	defer b.unchecked.Unlock()
	rec, obs := b.Store.Record(), b.Leader.Observed()
	obs.HostChecks, obs.IgnoreWindows = map[string]state.HostCheck{}, now
	for _, n := range desired.Nodes {
		obs.HostChecks[n.Name] = state.HostCheck{Unchecked: "that needs a token with the role admin"}
	}
	return reconcile.Diff(desired, rec, obs)
}

// tryTimeout bounds the wait for nodes to test new settings.
const tryTimeout = 5 * time.Second

// plan returns the plan for a spec, including the host checks and the state that a restart of the primary would lose.
func (b *Backend) plan(ctx context.Context, desired *spec.Cluster, now bool) reconcile.Plan {
	plan := b.PlanOnHosts(ctx, desired, now)
	b.checkSource(ctx, &plan, desired)
	if rec := b.Store.Record(); !plan.Rejected() && plan.Restarts(rec.Primary) {
		plan.LostState = failover.LostByRestart(b.primaryOnly(ctx, rec))
	}
	return plan
}

// primaryOnlyTimeout is slightly longer than the timeout on the primary's side.
const primaryOnlyTimeout = 3 * time.Second

// primaryOnly fetches the state that only the primary has, such as unlogged tables.
func (b *Backend) primaryOnly(ctx context.Context, rec *state.Record) pg.PrimaryOnly {
	switch {
	case rec.Primary == "":
		return pg.PrimaryOnly{}
	case !b.Leader.Observed().Nodes[rec.Primary].Running():
		return pg.PrimaryOnly{Problem: fmt.Sprintf("PostgreSQL on node %s is not responding", rec.Primary)}
	}
	ctx, cancel := context.WithTimeout(ctx, primaryOnlyTimeout)
	defer cancel()
	found, err := b.Calls.PrimaryOnly(ctx, rec.Primary, struct{}{})
	switch {
	case ctx.Err() != nil:
		found.Problem = fmt.Sprintf("ramd on node %s did not respond within %s", rec.Primary, primaryOnlyTimeout)
	case err != nil:
		found.Problem = err.Error()
	}
	return found
}

// PlanOnHosts returns the plan for a spec, including the host checks. Each server that would have to restart first
// tests whether PostgreSQL starts with its new settings; if not, the plan is rejected. A node that times out is
// ignored, because it repeats the test before it restarts.
func (b *Backend) PlanOnHosts(ctx context.Context, desired *spec.Cluster, now bool) reconcile.Plan {
	checks := b.checkHosts(ctx, desired)
	rec, obs := b.Store.Record(), b.Leader.Observed()
	obs.HostChecks, obs.IgnoreWindows = checks, now
	plan := reconcile.Diff(desired, rec, obs)
	if plan.Rejected() || plan.Revision == rec.Revision {
		return plan
	}
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	var mu sync.Mutex // guards reasons
	reasons := map[string]string{}
	var trials sync.WaitGroup
	for node, a := range reconcile.StartDryRuns(desired, rec, obs) {
		trials.Go(func() {
			if blocker, err := b.Calls.TryStart(ctx, a.Node, a); err == nil && blocker != "" {
				mu.Lock()
				defer mu.Unlock()
				reasons[node] = spec.NewRedactor(desired.Values()).Redact(blocker)
			}
		})
	}
	trials.Wait()
	if len(reasons) > 0 {
		return reconcile.Reject(plan, reasons)
	}
	return plan
}

// validate checks a spec that came over the network; nil is valid.
func validate(c *spec.Cluster) error {
	if c == nil {
		return nil
	}
	for _, p := range c.Validate() {
		if p.Severity == spec.SeverityError {
			return api.Errorf(http.StatusBadRequest, "the spec is not valid: %s: %s", p.Path, p.Summary)
		}
	}
	return nil
}

// Apply implements api.Backend. It plans again, and accepts the spec if the plan is still the one that the operator
// reviewed and destroys nothing without permission.
func (b *Backend) Apply(ctx context.Context, r api.ApplyRequest) (api.ApplyResponse, error) {
	given, err := b.received(ctx, r.Spec)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	desired, source := b.desired(given)
	r.Source, r.Cause = cmp.Or(r.Source, source), cmp.Or(r.Cause, state.TriggerApply)
	plan := b.plan(ctx, desired, r.Now)
	plan.Spec = desired.PublicDigest()
	resp := api.ApplyResponse{Revision: plan.Revision, Plan: plan, Override: overrideWarning(b.Store.Record(), desired)}
	if err := checkApply(b.Store.Record(), plan, r); err != nil {
		return resp, err
	}
	if plan.Empty() {
		return resp, nil
	}
	after, err := b.Store.ProposeRecord(ctx, state.Command{At: time.Now().UTC(), By: r.By, AcceptSpec: &state.AcceptSpec{
		Spec: desired, Source: storedSource(r), Message: r.Message, Base: plan.Base.Revision, Trigger: r.Cause,
		Steps: reconcile.StepsOfRun(plan), Inputs: r.Inputs, Immediate: r.Now,
	}})
	if err != nil {
		return resp, err
	}
	resp.Revision = after.Revision
	if len(plan.Steps) > 0 && after.Run != nil {
		resp.Run = after.Run.ID
	}
	return resp, nil
}

// storedSource returns the source of a request without the defaults of sensitive variables. Viewers can read the stored
// source, and not every client removes those defaults itself.
func storedSource(r api.ApplyRequest) string {
	return string(hclspec.WithoutSensitiveDefaults([]byte(r.Source)))
}

func checkApply(rec *state.Record, plan reconcile.Plan, r api.ApplyRequest) error {
	switch {
	case rec.Pause != nil:
		return errPaused(rec)
	case plan.Rejected():
		return api.Conflictf(plan.Blocked[0].Code, "%s", plan.Blocked[0].Reason)
	case r.Base != nil && *r.Base != plan.Base:
		return api.Errorf(http.StatusPreconditionFailed, "the plan is stale: it was made for revision %d, but the "+
			"current revision is %d or a node has changed since; plan again", r.Base.Revision, plan.Base.Revision)
	case plan.Summary.Destructive && !r.AllowDestroy:
		return api.Conflictf(state.CodeDestructive,
			"the plan destroys %s: repeat with --allow-destroy if that is intended", strings.Join(plan.Destroyed(), "; "))
	}
	return nil
}
