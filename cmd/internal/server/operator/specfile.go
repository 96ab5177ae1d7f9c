package operator

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/source/filechange"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// SpecFileService applies the edits of watched spec files, or holds them for approval.
type SpecFileService struct {
	store   statestore.Store
	leader  Observer
	planner *Planner
	specs   *SpecService
}

// ApplyFileChange applies an edit of a watched spec file. It fails with status 425 until a majority of the watched
// copies have the edit. A change that needs approval is held in the cluster state until an operator applies it;
// waitsFor then gives the reason.
func (s *SpecFileService) ApplyFileChange(
	ctx context.Context, change peer.SpecFileChange,
) (waitsFor string, err error) {
	if !s.leader.Leads() {
		return "", peer.ErrStarting
	}
	if err := validate(change.Apply.Spec); err != nil {
		return "", err
	}
	rec := s.store.Record()
	switch decision, _ := filechange.Decide(rec, change.Baseline, change.Apply.Spec.Digest()); decision {
	case filechange.Current:
		return "", s.withdraw(ctx, change.Apply.By)
	case filechange.Stale:
		return "", api.Conflictf(state.CodeStateChanged, "revision %d has replaced this version: run ramctrl spec pull",
			rec.Revision)
	}
	if agreed, missing := filechange.Majority(rec, s.leader.Observed(), change.Node, change.Apply.Spec.PublicDigest()); !agreed {
		return "", api.Errorf(http.StatusTooEarly, "a majority of the watched copies must have the same edit, "+
			"and those on %s do not: update them, or run ramctrl apply", strings.Join(missing, ", "))
	}
	return s.applyOrDefer(ctx, change.Apply, change.Positions)
}

// withdraw removes the spec that awaits approval, if by proposed it. It is called when the watched file of by matches
// the current spec again.
func (s *SpecFileService) withdraw(ctx context.Context, by string) error {
	if pending := s.store.Record().PendingSpec; pending == nil || pending.By != by {
		return nil
	}
	return s.store.Propose(ctx, state.Command{At: time.Now().UTC(), By: by, DeferSpec: &state.DeferSpec{}})
}

// applyOrDefer applies a spec, or holds it if its plan has effects that need an operator's approval. positions has the
// file and line of each block, for messages.
func (s *SpecFileService) applyOrDefer(
	ctx context.Context, r api.ApplyRequest, positions map[string]string,
) (waitsFor string, err error) {
	planFor := func(c *spec.Cluster, stage approval.Stage) planner.Plan {
		if stage == approval.Unapproved {
			return s.planner.PlanUnapproved(ctx, c)
		}
		const ignoreWindows = false
		return s.planner.plan(ctx, c, ignoreWindows)
	}
	// An operator approves a watched file by applying it, so no effect is approved here.
	hasNone := func(effects state.Effects) bool { return len(effects) == 0 }
	rec := s.store.Record()
	plan, effects := approval.Review(rec, r.Spec, planFor, hasNone)
	plan.Locate(positions)
	if _, isRejected := approval.Rejection(plan); isRejected {
		return "", checkApply(rec, plan, r)
	}
	if len(effects) > 0 {
		return s.hold(ctx, r, r.By+": it "+approval.Join(effects.Texts()))
	}
	_, err = s.specs.Apply(ctx, r)
	if errors.Is(err, state.ErrStale) {
		// Another host's file was applied first. This host's file will be checked again.
		return "", unavailable(err)
	}
	return "", err
}

// hold stores a spec in the cluster state until an operator approves it.
func (s *SpecFileService) hold(ctx context.Context, r api.ApplyRequest, reason string) (waitsFor string, err error) {
	pending := s.store.Record().PendingSpec
	if pending == nil || pending.Spec.Digest() != r.Spec.Digest() {
		now := time.Now().UTC()
		proposal := state.ProposedSpec{Spec: r.Spec, Source: storedSource(r), By: r.By, At: now, Reason: reason}
		cmd := state.Command{At: now, By: r.By, DeferSpec: &state.DeferSpec{Proposal: &proposal}}
		if err := s.store.Propose(ctx, cmd); err != nil {
			return "", err
		}
	}
	return "waits for ramctrl apply --allow-destroy: " + reason, nil
}
