package move

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// fixture is a cluster whose primary has sent a report about its one move.
type fixture struct {
	rec    *state.Record
	move   *state.Move
	report state.MoveReport
	now    time.Time
}

func newFixture(stage state.MoveStage, result state.MoveResult, change func(*fixture)) *fixture {
	c := spec.NewCluster("demo")
	c.Databases = []spec.Database{{Name: "orders", Origin: &spec.Origin{Host: "db"}}}
	rec := &state.Record{Spec: c, Primary: "a", Term: 2}
	rec.Moves = rec.MovesWith(c, 1)
	f := &fixture{rec: rec, move: &rec.Moves[0]}
	f.move.Stage = stage
	f.report = state.MoveReport{ID: f.move.ID, Serial: f.move.Serial, Term: rec.Term, Result: result}
	if result == state.MoveFailed || result == state.MoveBroken {
		f.report.Reason = "the reason"
	}
	if change != nil {
		change(f)
	}
	return f
}

func (f *fixture) observed() state.Observed {
	view := state.NodeView{Reachable: true, Report: state.Report{Moves: []state.MoveReport{f.report}}}
	return state.Observed{Now: f.now, Nodes: map[string]state.NodeView{"a": view}}
}

func removed(f *fixture)    { f.rec.Spec.Databases = nil }
func restored(f *fixture)   { f.rec.MinGeneration++ }
func failedOver(f *fixture) { f.rec.Term++ }
func cutOver(f *fixture)    { f.move.Serving = spec.SideCluster }

func withoutWayBack(f *fixture) {
	cutOver(f)
	f.move.Origin.Reverse = new(false)
}

// describe returns the phase or outcome and the stage that a change enters, or an empty string for nil.
func describe(c *state.StateChange) string {
	if c == nil {
		return ""
	}
	var words []string
	if u := c.Operation; u != nil {
		words = append(words, cmp.Or(string(u.Outcome), u.Phase.Name))
	}
	words = append(words, cmp.Or(string(c.Move.Stage), "end"))
	if c.Move.Commit {
		words = append(words, "commit")
	}
	return strings.Join(words, " ")
}

func TestAdvance(t *testing.T) {
	for name, c := range map[string]struct {
		stage  state.MoveStage
		result state.MoveResult
		change func(*fixture)
		want   string
	}{
		"copying":                  {state.MoveCopy, "", nil, ""},
		"copied":                   {state.MoveCopy, state.MoveDone, nil, "compare"},
		"copied in an old term":    {state.MoveCopy, state.MoveDone, failedOver, ""},
		"copied for an old serial": {state.MoveCopy, state.MoveDone, func(f *fixture) { f.move.Serial++ }, ""},
		"a broken copy":            {state.MoveCopy, state.MoveBroken, nil, "detach"},
		"compared":                 {state.MoveCompare, state.MoveDone, nil, "follow"},
		"a failed comparison":      {state.MoveCompare, state.MoveFailed, nil, "follow"},
		"following":                {state.MoveFollow, "", nil, ""},
		"a lost slot":              {state.MoveFollow, state.MoveBroken, nil, "detach"},
		"a restore":                {state.MoveFollow, "", restored, "detach"},
		"no way back":              {state.MoveFollow, "", withoutWayBack, "detach"},
		"a fulfilled request":      {state.MoveFollow, "", func(f *fixture) { f.move.Requested = f.move.Serving }, "follow"},
		"detaching":                {state.MoveDetach, "", restored, ""},
		"detached":                 {state.MoveDetach, state.MoveDone, nil, "detached"},
		"stopped":                  {state.MoveDetached, "", restored, ""},
		"removed during a copy":    {state.MoveCopy, state.MoveDone, removed, "remove"},
		"removed after stopping":   {state.MoveDetached, "", removed, "remove"},
		"removing":                 {state.MoveRemove, "", removed, ""},
		"cleaned up":               {state.MoveRemove, state.MoveDone, removed, "end"},
	} {
		f := newFixture(c.stage, c.result, c.change)
		got := ""
		for _, change := range Advance(f.rec, f.observed()) {
			got += describe(&change)
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestPhasesOfACutover(t *testing.T) {
	differs := func(f *fixture) { f.report.Comparison.Differences = []string{"table t"} }
	originIsGone := func(f *fixture) { f.report.Problem = "timeout" }
	for name, c := range map[string]struct {
		phase  state.Phase
		result state.MoveResult
		change func(*fixture)
		want   string
	}{
		"comparing":             {compare, "", nil, ""},
		"equal":                 {compare, state.MoveDone, nil, "wait follow"},
		"different":             {compare, state.MoveDone, differs, "failed follow"},
		"not compared":          {compare, state.MoveFailed, nil, "failed follow"},
		"broken":                {compare, state.MoveBroken, nil, "failed detach"},
		"removed":               {compare, state.MoveDone, removed, "failed remove"},
		"restored":              {wait, "", restored, "failed detach"},
		"withdrawn":             {wait, "", func(f *fixture) { f.move.Origin.ServeFrom = spec.SideOrigin }, "failed follow"},
		"draining":              {fence, "", nil, ""},
		"drained":               {fence, state.MoveDone, nil, "open open commit"},
		"not drained":           {fence, state.MoveFailed, nil, "reopen open"},
		"broken under a fence":  {fence, state.MoveBroken, nil, "reopen open"},
		"a failover":            {fence, state.MoveDone, failedOver, "reopen open"},
		"removed under a fence": {fence, state.MoveDone, removed, "reopen open"},
		"no report in time":     {fence, "", func(f *fixture) { f.now = f.now.Add(2 * time.Minute) }, "reopen open"},
		"opening":               {open, "", originIsGone, ""},
		"opened":                {open, state.MoveDone, nil, "done follow"},
		"opened in an old term": {open, state.MoveDone, failedOver, ""},
		"reopened":              {reopen, state.MoveDone, nil, "failed follow"},
		"the origin is given up": {reopen, "", func(f *fixture) {
			originIsGone(f)
			removed(f)
		}, "failed remove"},
	} {
		f := newFixture("", c.result, c.change)
		op := state.Operation{
			ID: 1, Kind: Name, Phase: c.phase, History: []state.PhaseEntry{{Name: c.phase.Name}},
			Params: operation.Encode(Params{Database: "orders", To: spec.SideCluster, Term: 2}),
		}
		f.rec.Operations = []state.Operation{op}
		result := next(operation.Input{Operation: op, Spec: f.rec.Spec, Record: f.rec, Observed: f.observed()})
		if got := describe(result.Change); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		if changes := Advance(f.rec, f.observed()); len(changes) > 0 {
			t.Errorf("%s: Advance interferes with %+v", name, changes)
		}
	}
}

func TestStart(t *testing.T) {
	toCluster := Params{Database: "orders", To: spec.SideCluster}
	toOrigin := Params{Database: "orders", To: spec.SideOrigin}
	skipping := Params{Database: "orders", To: spec.SideCluster, SkipComparison: true}
	passed := func(f *fixture) { f.move.Comparison.At = time.Unix(1, 0) }
	otherCutover := func(f *fixture) { f.rec.Operations = []state.Operation{{ID: 1, Kind: Name, Phase: compare}} }
	// want is the change, or a part of the error.
	for _, c := range []struct {
		stage  state.MoveStage
		params Params
		change func(*fixture)
		want   string
	}{
		{state.MoveFollow, toCluster, nil, "compare compare"},
		{state.MoveFollow, toOrigin, cutOver, "compare compare"},
		{state.MoveFollow, skipping, passed, "wait follow"},
		{state.MoveFollow, skipping, nil, "no passed comparison"},
		{state.MoveFollow, toOrigin, nil, "already serves"},
		{state.MoveFollow, Params{Database: "orders"}, nil, "not a side"},
		{state.MoveFollow, toOrigin, withoutWayBack, "reverse = false"},
		{state.MoveFollow, toCluster, removed, "no origin block"},
		{state.MoveFollow, toCluster, otherCutover, "in progress"},
		{state.MoveFollow, toCluster, func(f *fixture) { f.move.Origin.ServeFrom = spec.SideOrigin }, "serve_from"},
		{state.MoveCopy, toCluster, nil, "still being copied"},
		{state.MoveDetached, toCluster, passed, "ramctrl move restart"},
	} {
		change, err := Start(newFixture(c.stage, "", c.change).rec, c.params)
		if err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("got the error %q, want %q", err, c.want)
		}
		if err == nil && describe(&change) != c.want {
			t.Errorf("got the change %q, want %q", describe(&change), c.want)
		}
	}
}

func TestARestartNeverDiscardsWrites(t *testing.T) {
	if change, err := Restart(newFixture(state.MoveDetached, "", nil).rec, "orders", "ann"); err != nil || describe(&change) != "copy" {
		t.Errorf("before a cutover: got %+v, %v", change, err)
	}
	if _, err := Restart(newFixture(state.MoveDetached, "", cutOver).rec, "orders", "ann"); err == nil {
		t.Error("a restart is accepted after a cutover")
	}
}

func TestAFailedStepIsNotDone(t *testing.T) {
	ended := func(outcome state.Outcome) func(*fixture) {
		return func(f *fixture) {
			params := operation.Encode(Params{Database: "orders"})
			f.rec.Operations = []state.Operation{{Kind: Name, Params: params, Outcome: outcome, Message: "the reason"}}
		}
	}
	for name, c := range map[string]struct {
		kind              state.StepKind
		stage             state.MoveStage
		change            func(*fixture)
		succeeded, failed bool
	}{
		"copying":            {state.StepCopy, state.MoveCopy, nil, false, false},
		"copied":             {state.StepCopy, state.MoveCompare, nil, true, false},
		"a broken copy":      {state.StepCopy, state.MoveDetach, nil, false, true},
		"a removed copy":     {state.StepCopy, state.MoveRemove, nil, false, true},
		"cutting over":       {state.StepCutover, state.MoveFence, ended(""), false, false},
		"cut over":           {state.StepCutover, state.MoveFollow, ended(state.OutcomeDone), true, false},
		"a failed cutover":   {state.StepCutover, state.MoveFollow, ended(state.OutcomeFailed), false, true},
		"a canceled cutover": {state.StepCutover, state.MoveFollow, ended(state.OutcomeCanceled), false, true},
		"requested again": {state.StepCutover, state.MoveFollow, func(f *fixture) {
			ended(state.OutcomeDone)(f)
			f.move.Requested = spec.SideCluster
		}, false, false},
		"requested of a stopped move": {state.StepCutover, state.MoveDetached, func(f *fixture) { f.move.Requested = spec.SideCluster }, false, true},
		"removing":                    {state.StepDetach, state.MoveRemove, nil, false, false},
		"removed":                     {state.StepDetach, "", func(f *fixture) { f.rec.Moves = nil }, true, false},
		"not removed":                 {state.StepDetach, state.MoveRemove, func(f *fixture) { f.report.Leftovers = []string{"DROP"} }, false, true},
	} {
		f := newFixture(c.stage, state.MoveDone, c.change)
		succeeded, failure := StepOutcome(state.RunStep{ID: c.kind.ID("orders"), Kind: c.kind}, f.rec, f.observed())
		if succeeded != c.succeeded || (failure != "") != c.failed {
			t.Errorf("%s: got %t, %q", name, succeeded, failure)
		}
	}
}
