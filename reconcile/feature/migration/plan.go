package migration

import (
	"fmt"
	"maps"
	"slices"

	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// pass builds the part of migrations in one plan. The primary does the work, and Advance records its stages. A plan
// shows the long stages as steps, and starts the cutover that the spec requests.
type pass struct {
	operation.Input
	out operation.Result
}

// plannedMigrations returns Record.Migrations as they are once the desired spec is accepted.
func (d *pass) plannedMigrations() []state.Migration {
	if !d.Preview {
		return d.Record.Migrations
	}
	return d.Record.MigrationsWith(d.Written, d.Record.Revision+1)
}

// migrationCheck returns the check of a database's origin, and whether a node has made one.
func (d *pass) migrationCheck(database string) (state.MigrationCheck, bool) {
	for _, node := range slices.Sorted(maps.Keys(d.Observed.HostChecks)) {
		for _, check := range d.Observed.HostChecks[node].Migrations {
			if check.Database == database {
				return check, true
			}
		}
	}
	return state.MigrationCheck{}, false
}

// rejections rejects a spec with an origin that cannot be migrated, or with a change that a migration does not
// permit.
func rejections(in operation.Input) operation.Result {
	d := &pass{Input: in}
	reject := func(code state.Code, object, reason string) {
		d.out.Blocked = append(d.out.Blocked, operation.Blocker{Code: code, Object: object, Reason: reason})
	}
	if reason := d.Record.MigrationRejection(d.Written); reason != "" {
		reject(state.CodeUnsupportedChange, "", reason)
	}
	for _, m := range d.plannedMigrations() {
		object := "database " + m.Database
		check, _ := d.migrationCheck(m.Database)
		for _, text := range check.Blockers {
			reject(state.CodeHostCheckFailed, object, object+": "+text)
		}
		if len(check.Blockers) > 0 { // a rejected plan has no steps, but should show all findings at once
			d.warnOfOrigin(m, check)
		}
		before, _ := d.Record.MigrationOf(m.Database)
		newlyRequested := m.Requested != before.Requested && m.Requested == m.Serving.Other()
		if newlyRequested && m.Stage.Stopped() {
			// The two sides no longer replicate.
			reject(state.CodeUnsupportedChange, object, "serve_from cannot change: "+NotFollowing(m))
		} else if newlyRequested && m.Requested == spec.SideOrigin && !m.Origin.Reverses() {
			// The migration would drop the reverse slot, and the cutover would never start.
			reject(state.CodeUnsupportedChange, object, `serve_from = "origin" requires the way back: remove reverse = false`)
		}
	}
	return d.out
}

func (d *pass) warnOfOrigin(m state.Migration, check state.MigrationCheck) {
	for _, text := range check.Warnings {
		d.out.Warn("database %s: %s", m.Database, text)
	}
}

// plan returns the steps of the migrations. It runs after the operations, which must not wait for hours of copying.
func plan(in operation.Input) operation.Result {
	d := &pass{Input: in}
	for _, m := range d.plannedMigrations() {
		check, checked := d.migrationCheck(m.Database)
		before, exists := d.Record.MigrationOf(m.Database)
		if !exists {
			d.out.Warn("database %s: migrations are experimental, and none has run against a real managed service: "+
				"rehearse with a copy", m.Database)
		}
		d.warnOfOrigin(m, check)
		if _, declared := d.Written.MigratedDatabase(m.Database); !declared {
			d.planRemovalOfMigration(m)
			continue
		}
		if m.Stage == state.MigrationCopy {
			d.planCopy(m, check)
		}
		if !exists && !checked {
			d.out.Warn("database %s: the origin was not checked; only a plan with the cluster and a token with the role "+
				"admin shows what would break or stay behind", m.Database)
		}
		if before.Origin.ServeFrom != "" && m.Origin.ServeFrom == "" {
			d.out.Warn("database %s: serve_from is no longer managed, and the %s continues to serve; to change that, "+
				"declare serve_from = %q", m.Database, m.Serving, m.Serving.Other())
		}
		d.planRequestedCutover(m)
	}
	return d.out
}

func (d *pass) planCopy(m state.Migration, check state.MigrationCheck) {
	node := d.Primary.Name
	details := slices.Concat(check.Changes, d.standbyRestarts(m))
	d.out.Add(operation.Step{
		ID: state.StepCopy.ID(m.Database), Kind: state.StepCopy, Node: node, Bytes: check.Size, Details: details,
		Summary: fmt.Sprintf("copy %s, and follow it as database %s", m.Source(), m.Database),
		Reason:  "the spec declares its origin",
		After:   []string{state.StepInit.ID(node), state.StepRestart.ID(node), state.StepObjects.ID(node)},
	})
	if report, _ := d.Observed.MigrationReportOf(d.Record, m); report.Problem != "" && !d.Preview {
		d.out.Blocked = append(d.out.Blocked, operation.Blocker{
			Code: state.CodeActionFailed, Node: node,
			Reason: fmt.Sprintf("database %s is not copied: %s", m.Database, report.Problem),
		})
	}
}

// standbyRestarts describes the restarts with which the standbys load their copies of the slot for the way back. They
// become steps only when that slot exists.
func (d *pass) standbyRestarts(m state.Migration) (details []string) {
	for _, n := range spec.NodesByID(d.Spec.Nodes) {
		if m.Origin.Reverses() && n.Promotable() && n.Name != d.Primary.Name {
			details = append(details, fmt.Sprintf("then restarts standby %s, without waiting for a maintenance window, "+
				"so that it loads the slot of the way back", n.Name))
		}
	}
	return details
}

// planRequestedCutover adds the step that starts the cutover which serve_from requests. There is none if the migration
// no longer replicates, or if the cutover has started: its operation then has the step.
func (d *pass) planRequestedCutover(m state.Migration) {
	if m.Requested != m.Serving.Other() || m.Stage.Stopped() || CutoverOf(d.Record, m) != nil {
		return
	}
	step := operation.Step{
		ID: state.StepCutover.ID(m.Database), Kind: state.StepCutover, Node: d.Primary.Name,
		Summary: Summary(m, m.Requested), Reason: fmt.Sprintf("the spec has serve_from = %q", m.Requested),
		Details: []string{"all tables are compared first, while the applications continue"},
		After:   []string{state.StepCopy.ID(m.Database)},
		Effect:  operation.Effect{Kind: operation.CutsOver},
		// The operation itself waits for the window, after its comparison.
		Elective: d.Preview,
	}
	if !d.Preview && m.Stage != state.MigrationCopy {
		change, err := Start(d.Record, Params{Database: m.Database, To: m.Requested})
		startsCutover := func(s operation.Step) bool { return s.Kind == state.StepCutover && s.Change != nil }
		switch {
		case err != nil:
			step.WaitingFor = "other work: " + err.Error()
		case slices.ContainsFunc(d.out.Steps, startsCutover): // a second operation would supersede the first
			step.WaitingFor = "the cutover of another database"
		default:
			step.Change = &change
		}
	}
	d.out.Add(step)
}

// planRemovalOfMigration adds the step that ends a migration whose origin block was removed. Leftovers in the primary's
// report mean that the origin could not be cleaned up.
func (d *pass) planRemovalOfMigration(m state.Migration) {
	if report, _ := d.Observed.MigrationReportOf(d.Record, m); len(report.Leftovers) > 0 && report.Result == state.MigrationDone {
		return // the step has failed, which planner.UpdateRun records in the entry that ends the migration
	}
	step := operation.Step{
		ID: state.StepDetach.ID(m.Database), Kind: state.StepDetach, Node: d.Primary.Name,
		Summary: fmt.Sprintf("end the migration of database %s, and remove ram's objects from %s", m.Database, m.Origin.Host),
		Reason:  "its origin block was removed",
	}
	switch {
	case m.Serving == spec.SideCluster:
		step.Details = []string{"the origin stays gated, and there is no way back to it"}
	case m.Stage == state.MigrationCopy:
		step.Details = []string{"the origin continues to serve, and the incomplete copy is dropped"}
	default:
		step.Details = []string{`the origin continues to serve; the copy stays gated, until you drop it with ensure = "absent"`}
	}
	if d.Preview && d.Written.Pooler != nil && m.Serving == spec.SideOrigin {
		d.out.Effects = append(d.out.Effects, impact.Effect{
			Impact: spec.ImpactLockout, Object: "database " + m.Database,
			Text: fmt.Sprintf("locks out the clients that reach %s through the poolers", m.Source()),
		})
	}
	d.out.Add(step)
}
