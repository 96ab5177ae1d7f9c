package migration

import (
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/feature"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// maxMigrationLag is the lag from which a migration has a warning.
const maxMigrationLag = time.Minute

// maxCopyStall is how long a copy may show no progress without a warning. It shows none while it sorts rows for an index.
const maxCopyStall = 30 * time.Minute

// AwaitsOtherCopy is the state.MigrationReport.Activity of a copy that waits for its turn.
const AwaitsOtherCopy = "waiting for the copy of another database"

// conditions are about the databases that are migrated in. The subject is the database.
var conditions = []feature.Rule{
	{
		Code:    "migration_in_progress",
		Meaning: "Notice: a database has an `origin` block.",
		Remedy:  "None. Remove the `origin` block when the [migration](../migration.md) is complete.",
		Check:   forMigrations(describeMigration),
	},
	{
		Code:    "migration_failing",
		Meaning: "A [migration](../migration.md) cannot reach its origin, or cannot apply its changes.",
		Remedy: "Remove the cause that the message names, and the migration continues. " +
			"If the apply worker fails, `ramctrl logs` has its error.",
		Check: forMigrations(checkMigrationProblem), Event: state.EventMigration,
		Delay: feature.RetryDelay, EndDelay: feature.RetryDelay,
	},
	{
		Code:    "migration_stopped",
		Meaning: "A migration has given up, and has dropped its slots.",
		Remedy:  "Remove the cause, and run `ramctrl migration restart`. After a cutover, there is no way back any more.",
		Check:   forMigrations(checkMigrationStopped), Event: state.EventMigration,
	},
	{
		Code:    "migration_stalls",
		Meaning: "The copy of a migration has shown no progress for 30 minutes.",
		Remedy:  "Look for long transactions and lock waits in `pg_stat_activity` on both sides. A very large index may need that long.",
		Check:   forMigrations(checkCopyProgress), Event: state.EventMigration, EndDelay: feature.RetryDelay,
	},
	{
		Code:    "migration_lags",
		Meaning: "A migration lags by more than a minute.",
		Remedy:  "Wait for a period with fewer writes.",
		Check:   forMigrations(checkMigrationLag), Event: state.EventMigration,
		Delay: feature.LongDelay, EndDelay: feature.RetryDelay,
	},
	{
		Code:    "migration_retains_wal",
		Meaning: "The slots of a migration retain more than half of `max_retained_wal`.",
		Remedy:  "Wait for a period with fewer writes. Raise `max_retained_wal` if the disk has room.",
		Check:   forMigrations(checkMigrationWAL), Event: state.EventMigration,
		Delay: feature.ShortDelay, EndDelay: feature.RetryDelay,
	},
	{
		Code:    "migration_schema_changed",
		Meaning: "The schema of a migrated database has changed, which prevents a cutover.",
		Remedy:  "See [Changes of the schema](adoptions.md#changes-of-the-schema).",
		Check:   forMigrations(checkMigrationSchema), Event: state.EventMigration,
		Delay: feature.RetryDelay, EndDelay: feature.RetryDelay,
	},
	{
		Code:    "migration_differs",
		Meaning: "The latest comparison of a migrated database has found a difference, or did not finish.",
		Remedy:  "See [The comparison](../migration.md#the-comparison).",
		Check:   forMigrations(checkComparison), Event: state.EventMigration,
	},
	{
		Code:    "cutover_failed",
		Meaning: "The cutover that `serve_from` requests has failed, and is not repeated by itself.",
		Remedy:  "`ramctrl operation list` shows the cause. Remove it, and run `ramctrl migration cutover`.",
		Check:   checkCutovers, Event: state.EventMigration, Reason: state.CodeNotConverged,
	},
}

// forMigrations returns a Check that runs check for each migration. The report is zero if there is no current one, and
// check returns nil if the migration does not have the condition.
func forMigrations(
	check func(state.Migration, state.MigrationReport) *state.Condition,
) func(*state.Record, state.Observed) []state.Condition {
	return func(rec *state.Record, obs state.Observed) (found []state.Condition) {
		for _, m := range rec.Migrations {
			report, _ := obs.MigrationReportOf(rec, m)
			if c := check(m, report); c != nil {
				c.Subject = m.Database
				found = append(found, *c)
			}
		}
		return found
	}
}

func condition(severity state.Severity, message, remedy string) *state.Condition {
	return &state.Condition{Severity: severity, Message: message, Remedy: remedy}
}

func describeMigration(m state.Migration, _ state.MigrationReport) *state.Condition {
	if m.Serving == spec.SideOrigin {
		return condition(state.Info,
			fmt.Sprintf("database %s is being migrated in, and %s still serves it", m.Database, m.Origin.Host),
			"see ramctrl migration status")
	}
	return condition(state.Info,
		fmt.Sprintf("database %s was migrated in from %s", m.Database, m.Origin.Host),
		"remove its origin block when you need no way back")
}

func checkMigrationProblem(m state.Migration, report state.MigrationReport) *state.Condition {
	if report.Problem == "" {
		return nil
	}
	return condition(state.Failure,
		fmt.Sprintf("the migration of database %s is failing: %s", m.Database, report.Problem), "")
}

func checkMigrationStopped(m state.Migration, _ state.MigrationReport) *state.Condition {
	// Reason is set only if the migration has given up. That no longer matters once its block has been removed from the
	// spec.
	if m.Reason == "" || m.Stage == state.MigrationRemove {
		return nil
	}
	return condition(state.Failure, NotFollowing(m), "")
}

func checkCopyProgress(m state.Migration, report state.MigrationReport) *state.Condition {
	isCopying := m.Stage == state.MigrationCopy && report.Result == "" && report.Activity != AwaitsOtherCopy
	if !isCopying || report.SinceProgress < maxCopyStall {
		return nil
	}
	return condition(state.Warning,
		fmt.Sprintf("the copy of database %s has shown no progress for %s while %s", m.Database,
			spec.Duration(report.SinceProgress), report.Activity),
		"look for long transactions and lock waits in pg_stat_activity on both sides")
}

func checkMigrationLag(m state.Migration, report state.MigrationReport) *state.Condition {
	if report.Lag <= maxMigrationLag {
		return nil
	}
	return condition(state.Warning,
		fmt.Sprintf("database %s on the %s lags by %s", m.Database, m.Serving.Other(), report.Lag.Round(time.Second)),
		"one process applies all changes, so wait for a period with fewer writes")
}

func checkMigrationWAL(m state.Migration, report state.MigrationReport) *state.Condition {
	limit := m.Origin.WALLimit()
	if report.RetainedWAL <= limit/2 {
		return nil
	}
	return condition(state.Warning,
		fmt.Sprintf("the migration of database %s retains %s of WAL, and gives up at %s", m.Database,
			report.RetainedWAL.Human(), limit.Human()), "raise max_retained_wal if the disk has room")
}

func checkMigrationSchema(m state.Migration, report state.MigrationReport) *state.Condition {
	if len(report.SchemaChanges) == 0 {
		return nil
	}
	remedy := "make the same change on the other side, and cut over with --accept-schema"
	if m.Serving == spec.SideOrigin {
		remedy = "run ramctrl migration restart " + m.Database + ", or " + remedy
	}
	return condition(state.Warning,
		fmt.Sprintf("the schema of database %s has changed on the %s: %s", m.Database, m.Serving,
			strings.Join(report.SchemaChanges, ", ")), remedy)
}

// checkComparison reports the latest comparison of the two sides, unless there is none, it has passed, or the migration
// no longer replicates. One that could not finish (Problem) is a warning. A difference is an error, and a new copy is
// possible only while the origin serves.
func checkComparison(m state.Migration, _ state.MigrationReport) *state.Condition {
	text := fmt.Sprintf("database %s: %s", m.Database, Describe(m.Comparison))
	switch {
	case m.Comparison.At.IsZero(), m.Comparison.Passed(), NotFollowing(m) != "":
		return nil
	case m.Comparison.Problem != "":
		return condition(state.Warning, text, "run ramctrl migration compare "+m.Database)
	case m.Serving == spec.SideOrigin:
		return condition(state.Failure, text, "remove the cause, and run ramctrl migration restart "+m.Database)
	}
	return condition(state.Failure, text, "correct the rows on the origin, and run ramctrl migration compare "+m.Database)
}

// checkCutovers reports each migration whose spec requests the side that does not serve, although no cutover is
// requested or in progress, which means that it has failed. A migration that is being copied, or no longer replicates,
// is omitted.
func checkCutovers(rec *state.Record, _ state.Observed) (found []state.Condition) {
	for _, m := range rec.Migrations {
		isPending := m.Requested != "" || CutoverOf(rec, m) != nil
		if m.Origin.ServeFrom != m.Serving.Other() || isPending || NotFollowing(m) != "" {
			continue
		}
		message := fmt.Sprintf("the %s still serves database %s, although serve_from is %q", m.Serving, m.Database, m.Origin.ServeFrom)
		remedy := fmt.Sprintf("see ramctrl operation list --kind cutover, and then run ramctrl migration cutover %s --to %s",
			m.Database, m.Origin.ServeFrom)
		found = append(found, state.Condition{Subject: m.Database, Severity: state.Failure, Message: message, Remedy: remedy})
	}
	return found
}
