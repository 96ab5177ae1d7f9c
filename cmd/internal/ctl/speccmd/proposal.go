package speccmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"

	"github.com/google/renameio/v2"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

// proposal is a spec to plan or to apply.
type proposal struct {
	// spec is nil to use the current spec.
	spec   *spec.Cluster
	source string
	inputs state.Inputs
	// plan is set when the proposal was read from a saved plan.
	plan    *planner.Plan
	cause   state.Trigger
	message string
	// positions is specfile.Loaded.Positions.
	positions map[string]string
}

// savedPlan is the file format written by plan --out and read by apply.
type savedPlan struct {
	Kind   string        `json:"kind"`
	Format int           `json:"format"`
	Plan   planner.Plan  `json:"plan"`
	Spec   *spec.Cluster `json:"spec"`
	Source string        `json:"source,omitempty"`
}

const (
	savedPlanKind   = "ram-plan"
	savedPlanFormat = 1
)

// saveJSON atomically replaces a file with the JSON encoding of v. Only the owner can read the file.
func saveJSON(path string, v any) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return renameio.WriteFile(path, append(text, '\n'), 0o600)
}

// readSavedPlan reads a saved plan. The second result is false if the file should be read as a spec instead.
func readSavedPlan(path string) (savedPlan, bool, error) {
	var saved savedPlan
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return saved, false, nil // reading it as a spec gives a better error
	}
	text, err := os.ReadFile(path)
	if err != nil || !bytes.HasPrefix(bytes.TrimSpace(text), []byte("{")) {
		return saved, false, nil
	}
	err = strictjson.Decode(text, &saved)
	if errors.Is(err, strictjson.ErrDamaged) || saved.Kind != savedPlanKind {
		return saved, true, fmt.Errorf("%s is neither a spec nor a plan saved by ramctrl plan --out", path)
	}
	// An attribute of the spec that this version lacks would be applied as removed.
	hasUnknownField := errors.Is(err, strictjson.ErrNewer)
	if hasUnknownField || saved.Format > savedPlanFormat || saved.Plan.Format > planner.PlanFormat {
		return saved, true, fmt.Errorf("the plan in %s was saved by a newer ramctrl: plan again with this version", path)
	}
	if saved.Spec == nil {
		return saved, true, fmt.Errorf("the plan in %s has no spec: plan again", path)
	}
	return saved, true, nil
}

// verifiedSource returns the saved source text if that text evaluates to the saved spec without variables or other
// files. Otherwise it returns "", and the history shows the spec in canonical format. The history must never show a
// text that was not applied.
func (s savedPlan) verifiedSource(ctx context.Context) string {
	written, err := specfile.Evaluate(ctx, []hclspec.Source{{Name: "saved plan", Text: []byte(s.Source)}}, hclspec.Options{})
	if err != nil || written.Cluster == nil || written.Cluster.Digest() != s.Spec.Digest() {
		return ""
	}
	return s.Source
}

// checkAgainst compares a saved plan with a fresh plan for the same spec. The file may have been tampered with, so it
// is trusted only if the saved spec produces exactly the changes that the saved plan shows.
func (p proposal) checkAgainst(now planner.Plan) error {
	// Base identifies the state of the cluster, and Spec is a digest. Different digests are reported below.
	if !p.plan.Base.Covers(now.Base) && p.plan.Spec == now.Spec {
		return errors.New("the saved plan is stale, because the cluster has changed since: plan again")
	}
	shown, err := json.Marshal([]any{p.plan.Spec, p.plan.Changes, effects(p.plan.Steps)})
	if err != nil {
		return fmt.Errorf("encode plan: %w", err)
	}
	current, err := json.Marshal([]any{now.Spec, now.Changes, effects(now.Steps)})
	if err != nil {
		return fmt.Errorf("encode plan: %w", err)
	}
	if !bytes.Equal(shown, current) {
		return errors.New("the saved plan does not match its spec, so it was altered or comes from another version " +
			"of ram: nothing was changed; plan again")
	}
	return nil
}

// effects returns copies of the steps with only the fields that do not change over time. It omits sizes, transaction
// ages, and wait reasons, which depend on maintenance windows.
func effects(steps []planner.Step) []planner.Step {
	list := make([]planner.Step, len(steps))
	for i, s := range steps {
		list[i] = planner.Step{
			ID: s.ID, Kind: s.Kind, Node: s.Node, Summary: s.Summary, From: s.From, Interrupts: s.Interrupts, Destroys: s.Destroys,
		}
	}
	return list
}

// propose loads the spec that the arguments and flags select. If plans is set, the argument may name a saved plan
// instead. If nothing is selected, the proposal uses the current spec.
func (a app) propose(ctx context.Context, f specFlags, args []string, plans bool) (proposal, error) {
	path, err := a.path(f, args)
	if err != nil {
		return proposal{}, err
	}
	hasVars := len(f.vars)+len(f.varFiles) > 0
	if path == "" && hasVars {
		return proposal{}, cli.Usagef("--var and --var-file require a spec: specify a file or a directory")
	}
	if path == "" {
		return proposal{}, nil
	}
	if plans && len(args) > 0 {
		saved, isPlan, err := readSavedPlan(path)
		if err != nil {
			return proposal{}, err
		}
		if isPlan && hasVars {
			return proposal{}, cli.Usagef("%s is a saved plan, whose variables are already set: "+
				"omit --var and --var-file, or plan again", path)
		}
		if isPlan {
			return proposal{spec: saved.Spec, source: saved.verifiedSource(ctx), plan: &saved.Plan}, nil
		}
	}
	loaded, err := a.load(ctx, path, f)
	if err != nil {
		return proposal{}, err
	}
	return proposal{spec: loaded.Spec, source: loaded.Text(), inputs: state.Inputs(loaded.Inputs), positions: loaded.Positions}, nil
}
