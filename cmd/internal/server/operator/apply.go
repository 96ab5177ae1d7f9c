package operator

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// SpecService reads, plans and applies the spec.
type SpecService struct {
	store       statestore.Store
	leader      Observer
	startSpec   *spec.Cluster
	startSource string
	planner     *Planner
}

var errNoSpec = api.Conflictf(state.CodeNoSpec, "no spec has been applied yet: run ramctrl apply")

// desired returns the spec of a request and its source text. If given is nil, it returns the current spec or, if there
// is none, the spec that ramd was started with.
func (s *SpecService) desired(given *spec.Cluster) (desired *spec.Cluster, source string) {
	rec := s.store.Record()
	switch {
	case given != nil:
		return given, ""
	case rec.Spec != nil:
		return rec.Spec, rec.History[len(rec.History)-1].Source
	}
	return s.startSpec, s.startSource
}

// Spec implements api.SpecService.
func (s *SpecService) Spec(context.Context) (api.SpecResponse, error) {
	desired, source := s.desired(nil)
	rec := s.store.Record()
	sensitive, seal := rec.SensitiveValues(), newSealer(rec).seal
	return api.SpecResponse{
		Revision: rec.Revision, Source: sensitive.Source(desired, source), Spec: seal(desired),
		Waiting: sensitive.Proposal(rec.PendingSpec, seal), TLS: rec.VerifiesServers(), CA: serverCAs(rec),
		PublicKey: password.PublicKey(rec.Secrets.PasswordKey),
	}, nil
}

// serverCAs returns the content of ca.crt.
func serverCAs(rec *state.Record) string {
	var secrets []string
	for _, s := range rec.AcceptedSecrets() {
		secrets = append(secrets, s.CASecret())
	}
	// It fails only for a secret from which no server can have a certificate. Clients then report the missing file.
	bundle, _ := transport.CABundlePEM(slices.Compact(secrets))
	return string(bundle)
}

// Plan implements api.SpecService. It decrypts and validates the request's spec, and plans the current one if there is
// none. r.Now ignores maintenance windows.
func (s *SpecService) Plan(ctx context.Context, r api.PlanRequest) (api.PlanResponse, error) {
	given, err := received(ctx, s.store.Record(), r.Spec)
	if err != nil {
		return api.PlanResponse{}, err
	}
	// The plan must reflect manual changes that were made just before the request.
	awaitObservations(ctx, s.leader)
	desired, _ := s.desired(given)
	if r.Spec != nil && !api.HolderIn(ctx).Role.Includes(access.Admin) {
		// Checking a spec on the hosts can run code that it names, so only an admin's spec is checked there.
		if text, err := json.Marshal(desired); err != nil || len(text) > maxUncheckedBytes {
			return api.PlanResponse{}, api.Errorf(http.StatusForbidden,
				"planning a spec of this size needs a token with the role %s", access.Admin)
		}
		unchecked := func(c *spec.Cluster) planner.Plan { return s.planner.planUnchecked(c, r.Now) }
		return s.planResponse(unchecked, desired), nil
	}
	resp := s.planResponse(func(c *spec.Cluster) planner.Plan { return s.planner.plan(ctx, c, r.Now) }, desired)
	// Rehearse is set if the spec begins a major upgrade, which this client may first check on the nodes.
	resp.Rehearse = api.HolderIn(ctx).Role.Includes(access.Admin) && needsRehearsal(s.store.Record(), desired, resp.Plan)
	return resp, nil
}

// planResponse plans a spec, and adds two warnings. One is for a spec that equals an earlier revision, which happens
// if nodes were added through REST or SQL and the spec file was not updated. The other lists the servers that need
// ramctrl upgrade, because no plan restarts them. It also adds the known defects of the running releases.
func (s *SpecService) planResponse(planFor func(*spec.Cluster) planner.Plan, desired *spec.Cluster) api.PlanResponse {
	plan := planFor(desired)
	rec, obs := s.store.Record(), s.leader.Observed()
	var forecast []string
	watches := func(n spec.Node) bool { return obs.Nodes[n.Name].Report.WatchesSpec }
	if rec.Spec != nil && (rec.Spec.Source != nil || slices.ContainsFunc(rec.Spec.Nodes, watches)) {
		forecast = approval.Forecast(rec, desired, plan, func() planner.Plan { return planFor(rec.Spec) })
	}
	if earlier := earlierRevision(rec.History, desired.Digest()); earlier != 0 {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("the spec is that of revision %d, but the current revision "+
			"is %d: this plan rolls back. "+
			"To update a spec file instead, run ramctrl spec pull", earlier, rec.Revision))
	}
	plan.Warnings = append(plan.Warnings, health.OutdatedBinaries(obs).Texts()...)
	plan.Defects = health.Defects(obs).Texts()
	plan.Spec = desired.PublicDigest()
	return api.PlanResponse{
		Plan: plan, Spec: newSealer(rec).seal(desired), Override: overrideWarning(rec, desired), Approval: forecast,
	}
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

// Apply implements api.SpecService. It plans again, and accepts the spec if the plan is still the one that the operator
// reviewed and destroys nothing without permission.
func (s *SpecService) Apply(ctx context.Context, r api.ApplyRequest) (api.ApplyResponse, error) {
	given, err := received(ctx, s.store.Record(), r.Spec)
	if err != nil {
		return api.ApplyResponse{}, err
	}
	desired, source := s.desired(given)
	r.Source, r.Cause = cmp.Or(r.Source, source), cmp.Or(r.Cause, state.TriggerApply)
	plan := s.planner.plan(ctx, desired, r.Now)
	plan.Spec = desired.PublicDigest()
	resp := api.ApplyResponse{Revision: plan.Revision, Plan: plan, Override: overrideWarning(s.store.Record(), desired)}
	if err := checkApply(s.store.Record(), plan, r); err != nil {
		return resp, err
	}
	if plan.Empty() {
		return resp, nil
	}
	after, err := s.store.ProposeRecord(ctx, state.Command{At: time.Now().UTC(), By: r.By, AcceptSpec: &state.AcceptSpec{
		Spec: desired, Source: storedSource(r), Message: r.Message, Base: plan.Base.Revision, Trigger: r.Cause,
		Steps: planner.StepsOfRun(plan), Inputs: r.Inputs, Immediate: r.Now,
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

// checkApply returns an error unless the request may apply the plan now. r.Base identifies the inputs of the plan that
// the operator has reviewed, if any.
func checkApply(rec *state.Record, plan planner.Plan, r api.ApplyRequest) error {
	// A pause, for example, forbids changes.
	if err := rec.Admit(state.ToChange); err != nil {
		return conflict(err)
	}
	switch {
	case plan.Rejected():
		return api.Conflictf(plan.Blocked[0].Code, "%s", plan.Blocked[0].Reason)
	case r.Base != nil && !r.Base.Covers(plan.Base):
		return api.Errorf(http.StatusPreconditionFailed, "the plan is stale: it was made for revision %d, but the "+
			"current revision is %d or a node has changed since; plan again", r.Base.Revision, plan.Base.Revision)
	case plan.Summary.Destructive && !r.AllowDestroy:
		return api.Conflictf(state.CodeDestructive,
			"the plan destroys %s: repeat with --allow-destroy if that is intended", strings.Join(plan.Destroyed(), "; "))
	case plan.Summary.OutsideWindow:
		return api.Conflictf(state.CodeConflict, "the spec interrupts clients as soon as it is applied, and no "+
			"maintenance window is open: repeat in a window, or with --now")
	}
	return nil
}
