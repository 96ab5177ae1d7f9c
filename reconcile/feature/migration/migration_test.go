package migration

import (
	"cmp"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// fixture is a cluster whose primary has sent a report about its one migration.
type fixture struct {
	rec       *state.Record
	migration *state.Migration
	report    state.MigrationReport
	now       time.Time
}

func newFixture(stage state.MigrationStage, result state.MigrationResult, change func(*fixture)) *fixture {
	c := spec.NewCluster("demo")
	c.Databases = []spec.Database{{Name: "orders", Origin: &spec.Origin{Host: "db"}}}
	rec := &state.Record{Spec: c, Primary: "a", Term: 2}
	rec.Migrations = rec.MigrationsWith(c, 1)
	f := &fixture{rec: rec, migration: &rec.Migrations[0]}
	f.migration.Stage = stage
	f.report = state.MigrationReport{ID: f.migration.ID, Serial: f.migration.Serial, Term: rec.Term, Result: result}
	if result == state.MigrationFailed || result == state.MigrationBroken {
		f.report.Reason = "the reason"
	}
	if change != nil {
		change(f)
	}
	return f
}

func (f *fixture) observed() state.Observed {
	view := state.NodeView{Reachable: true, Report: state.Report{Migrations: []state.MigrationReport{f.report}}}
	return state.Observed{Now: f.now, Nodes: map[string]state.NodeView{"a": view}}
}

func removed(f *fixture)    { f.rec.Spec.Databases = nil }
func restored(f *fixture)   { f.rec.MinGeneration++ }
func failedOver(f *fixture) { f.rec.Term++ }
func cutOver(f *fixture)    { f.migration.Serving = spec.SideCluster }

func withoutWayBack(f *fixture) {
	cutOver(f)
	f.migration.Origin.Reverse = new(false)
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
	words = append(words, cmp.Or(string(c.Migration.Stage), "end"))
	if c.Migration.Commit {
		words = append(words, "commit")
	}
	return strings.Join(words, " ")
}

func TestAdvance(t *testing.T) {
	for name, c := range map[string]struct {
		stage  state.MigrationStage
		result state.MigrationResult
		change func(*fixture)
		want   string
	}{
		"copying":                  {state.MigrationCopy, "", nil, ""},
		"copied":                   {state.MigrationCopy, state.MigrationDone, nil, "compare"},
		"copied in an old term":    {state.MigrationCopy, state.MigrationDone, failedOver, ""},
		"copied for an old serial": {state.MigrationCopy, state.MigrationDone, func(f *fixture) { f.migration.Serial++ }, ""},
		"a broken copy":            {state.MigrationCopy, state.MigrationBroken, nil, "detach"},
		"compared":                 {state.MigrationCompare, state.MigrationDone, nil, "follow"},
		"a failed comparison":      {state.MigrationCompare, state.MigrationFailed, nil, "follow"},
		"following":                {state.MigrationFollow, "", nil, ""},
		"a lost slot":              {state.MigrationFollow, state.MigrationBroken, nil, "detach"},
		"a restore":                {state.MigrationFollow, "", restored, "detach"},
		"no way back":              {state.MigrationFollow, "", withoutWayBack, "detach"},
		"a fulfilled request":      {state.MigrationFollow, "", func(f *fixture) { f.migration.Requested = f.migration.Serving }, "follow"},
		"detaching":                {state.MigrationDetach, "", restored, ""},
		"detached":                 {state.MigrationDetach, state.MigrationDone, nil, "detached"},
		"stopped":                  {state.MigrationDetached, "", nil, ""},
		"restored after stopping":  {state.MigrationDetached, "", restored, "detach"},
		"removed during a copy":    {state.MigrationCopy, state.MigrationDone, removed, "remove"},
		"removed after stopping":   {state.MigrationDetached, "", removed, "remove"},
		"removing":                 {state.MigrationRemove, "", removed, ""},
		"cleaned up":               {state.MigrationRemove, state.MigrationDone, removed, "end"},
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
		result state.MigrationResult
		change func(*fixture)
		want   string
	}{
		"comparing":             {compare, "", nil, ""},
		"equal":                 {compare, state.MigrationDone, nil, "wait follow"},
		"different":             {compare, state.MigrationDone, differs, "failed follow"},
		"not compared":          {compare, state.MigrationFailed, nil, "failed follow"},
		"broken":                {compare, state.MigrationBroken, nil, "failed detach"},
		"removed":               {compare, state.MigrationDone, removed, "failed remove"},
		"restored":              {wait, "", restored, "failed detach"},
		"withdrawn":             {wait, "", func(f *fixture) { f.migration.Origin.ServeFrom = spec.SideOrigin }, "failed follow"},
		"draining":              {gate, "", nil, ""},
		"drained":               {gate, state.MigrationDone, nil, "open open commit"},
		"not drained":           {gate, state.MigrationFailed, nil, "reopen open"},
		"broken under a gate":   {gate, state.MigrationBroken, nil, "reopen open"},
		"a failover":            {gate, state.MigrationDone, failedOver, "reopen open"},
		"removed under a gate":  {gate, state.MigrationDone, removed, "reopen open"},
		"no report in time":     {gate, "", func(f *fixture) { f.now = f.now.Add(2 * time.Minute) }, "reopen open"},
		"opening":               {open, "", originIsGone, ""},
		"opened":                {open, state.MigrationDone, nil, "done follow"},
		"opened in an old term": {open, state.MigrationDone, failedOver, ""},
		"reopened":              {reopen, state.MigrationDone, nil, "failed follow"},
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
	passed := func(f *fixture) { f.migration.Comparison.At = time.Unix(1, 0) }
	otherCutover := func(f *fixture) { f.rec.Operations = []state.Operation{{ID: 1, Kind: Name, Phase: compare}} }
	// want is the change, or a part of the error.
	for _, c := range []struct {
		stage  state.MigrationStage
		params Params
		change func(*fixture)
		want   string
	}{
		{state.MigrationFollow, toCluster, nil, "compare compare"},
		{state.MigrationFollow, toOrigin, cutOver, "compare compare"},
		{state.MigrationFollow, skipping, passed, "wait follow"},
		{state.MigrationFollow, skipping, nil, "no passed comparison"},
		{state.MigrationFollow, toOrigin, nil, "already serves"},
		{state.MigrationFollow, Params{Database: "orders"}, nil, "not a side"},
		{state.MigrationFollow, toOrigin, withoutWayBack, "reverse = false"},
		{state.MigrationFollow, toCluster, removed, "no origin block"},
		{state.MigrationFollow, toCluster, otherCutover, "in progress"},
		{state.MigrationFollow, toCluster, func(f *fixture) { f.migration.Origin.ServeFrom = spec.SideOrigin }, "serve_from"},
		{state.MigrationCopy, toCluster, nil, "still being copied"},
		{state.MigrationDetached, toCluster, passed, "ramctrl migration restart"},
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
	if change, err := Restart(newFixture(state.MigrationDetached, "", nil).rec, "orders", "ann"); err != nil || describe(&change) != "copy" {
		t.Errorf("before a cutover: got %+v, %v", change, err)
	}
	if _, err := Restart(newFixture(state.MigrationDetached, "", cutOver).rec, "orders", "ann"); err == nil {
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
		stage             state.MigrationStage
		change            func(*fixture)
		succeeded, failed bool
	}{
		"copying":            {state.StepCopy, state.MigrationCopy, nil, false, false},
		"copied":             {state.StepCopy, state.MigrationCompare, nil, true, false},
		"a broken copy":      {state.StepCopy, state.MigrationDetach, nil, false, true},
		"a removed copy":     {state.StepCopy, state.MigrationRemove, nil, false, true},
		"cutting over":       {state.StepCutover, state.MigrationGate, ended(""), false, false},
		"cut over":           {state.StepCutover, state.MigrationFollow, ended(state.OutcomeDone), true, false},
		"a failed cutover":   {state.StepCutover, state.MigrationFollow, ended(state.OutcomeFailed), false, true},
		"a canceled cutover": {state.StepCutover, state.MigrationFollow, ended(state.OutcomeCanceled), false, true},
		"requested again": {state.StepCutover, state.MigrationFollow, func(f *fixture) {
			ended(state.OutcomeDone)(f)
			f.migration.Requested = spec.SideCluster
		}, false, false},
		"requested of a stopped migration": {state.StepCutover, state.MigrationDetached, func(f *fixture) { f.migration.Requested = spec.SideCluster }, false, true},
		"removing":                         {state.StepDetach, state.MigrationRemove, nil, false, false},
		"removed":                          {state.StepDetach, "", func(f *fixture) { f.rec.Migrations = nil }, true, false},
		"not removed":                      {state.StepDetach, state.MigrationRemove, func(f *fixture) { f.report.Leftovers = []string{"DROP"} }, false, true},
	} {
		f := newFixture(c.stage, state.MigrationDone, c.change)
		succeeded, failure := StepOutcome(state.RunStep{ID: c.kind.ID("orders"), Kind: c.kind}, f.rec, f.observed())
		if succeeded != c.succeeded || (failure != "") != c.failed {
			t.Errorf("%s: got %t, %q", name, succeeded, failure)
		}
	}
}
