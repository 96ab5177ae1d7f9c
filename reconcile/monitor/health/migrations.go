package health

import (
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/feature/migration"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// maxMigrationLag is the lag from which a migration has a warning.
const maxMigrationLag = time.Minute

// migrationRules are about the databases that are migrated in. The subject is the database.
var migrationRules = []rule{
	{
		code: "migration_in_progress", meaning: "Notice: a database has an `origin` block.",
		onCluster: forMigrations(describeMigration),
	},
	{
		code: "migration_failing", meaning: "A [migration](migration.md) cannot reach its origin, or cannot apply its changes.",
		onCluster: forMigrations(checkMigrationProblem), kind: state.EventMigration, delay: retryDelay, endDelay: retryDelay,
	},
	{
		code: "migration_stopped", meaning: "A migration has given up, and has dropped its slots.",
		onCluster: forMigrations(checkMigrationStopped), kind: state.EventMigration,
	},
	{
		code: "migration_lags", meaning: "A migration lags by more than a minute.",
		onCluster: forMigrations(checkMigrationLag), kind: state.EventMigration, delay: longDelay, endDelay: retryDelay,
	},
	{
		code: "migration_retains_wal", meaning: "The slots of a migration retain more than half of `max_retained_wal`.",
		onCluster: forMigrations(checkMigrationWAL), kind: state.EventMigration, delay: shortDelay, endDelay: retryDelay,
	},
	{
		code: "migration_schema_changed", meaning: "The schema of a migrated database has changed, which prevents a cutover.",
		onCluster: forMigrations(checkMigrationSchema), kind: state.EventMigration, delay: retryDelay, endDelay: retryDelay,
	},
	{
		code: "migration_differs", meaning: "The latest comparison of a migrated database has found a difference, or did not finish.",
		onCluster: forMigrations(checkComparison), kind: state.EventMigration,
	},
	{
		code: "cutover_failed", meaning: "The cutover that `serve_from` requests has failed, and is not repeated by itself.",
		onCluster: checkCutovers, kind: state.EventMigration, reason: state.CodeNotConverged,
	},
}

// forMigrations returns a check of the cluster that runs check for each migration. The report is zero if there is no
// current one.
func forMigrations(check func(state.Migration, state.MigrationReport) List) func(*cluster) List {
	return func(c *cluster) (found List) {
		for _, m := range c.rec.Migrations {
			report, _ := c.obs.MigrationReportOf(c.rec, m)
			found = append(found, check(m, report).about(m.Database)...)
		}
		return found
	}
}

func describeMigration(m state.Migration, _ state.MigrationReport) List {
	if m.Serving == spec.SideOrigin {
		return notice(fmt.Sprintf("database %s is being migrated in, and %s still serves it", m.Database, m.Origin.Host),
			"see ramctrl migration status")
	}
	return notice(fmt.Sprintf("database %s was migrated in from %s", m.Database, m.Origin.Host),
		"remove its origin block when you need no way back")
}

func checkMigrationProblem(m state.Migration, report state.MigrationReport) List {
	if report.Problem == "" {
		return nil
	}
	return failure(fmt.Sprintf("the migration of database %s is failing: %s", m.Database, report.Problem), "")
}

func checkMigrationStopped(m state.Migration, _ state.MigrationReport) List {
	// Reason is set only if the migration has given up. That no longer matters once its block has been removed from the
	// spec.
	if m.Reason == "" || m.Stage == state.MigrationRemove {
		return nil
	}
	return failure(migration.NotFollowing(m), "")
}

func checkMigrationLag(m state.Migration, report state.MigrationReport) List {
	if report.Lag <= maxMigrationLag {
		return nil
	}
	return warning(fmt.Sprintf("database %s on the %s lags by %s", m.Database, m.Serving.Other(), report.Lag.Round(time.Second)),
		"one process applies all changes, so wait for a period with fewer writes")
}

func checkMigrationWAL(m state.Migration, report state.MigrationReport) List {
	limit := m.Origin.WALLimit()
	if report.RetainedWAL <= limit/2 {
		return nil
	}
	return warning(fmt.Sprintf("the migration of database %s retains %s of WAL, and gives up at %s", m.Database,
		report.RetainedWAL.Human(), limit.Human()), "raise max_retained_wal if the disk has room")
}

func checkMigrationSchema(m state.Migration, report state.MigrationReport) List {
	if len(report.SchemaChanges) == 0 {
		return nil
	}
	remedy := "make the same change on the other side, and cut over with --accept-schema"
	if m.Serving == spec.SideOrigin {
		remedy = "run ramctrl migration restart " + m.Database + ", or " + remedy
	}
	return warning(fmt.Sprintf("the schema of database %s has changed on the %s: %s", m.Database, m.Serving,
		strings.Join(report.SchemaChanges, ", ")), remedy)
}

// checkComparison reports the latest comparison of the two sides, unless there is none, it has passed, or the migration
// no longer replicates. One that could not finish (Problem) is a warning. A difference is an error, and a new copy is
// possible only while the origin serves.
func checkComparison(m state.Migration, _ state.MigrationReport) List {
	text := fmt.Sprintf("database %s: %s", m.Database, migration.Describe(m.Comparison))
	switch {
	case m.Comparison.At.IsZero(), m.Comparison.Passed(), migration.NotFollowing(m) != "":
		return nil
	case m.Comparison.Problem != "":
		return warning(text, "run ramctrl migration compare "+m.Database)
	case m.Serving == spec.SideOrigin:
		return failure(text, "remove the cause, and run ramctrl migration restart "+m.Database)
	}
	return failure(text, "correct the rows on the origin, and run ramctrl migration compare "+m.Database)
}

// checkCutovers reports each migration whose spec requests the side that does not serve, although no cutover is
// requested or in progress, which means that it has failed. A migration that is being copied, or no longer replicates,
// is omitted.
func checkCutovers(c *cluster) (found List) {
	for _, m := range c.rec.Migrations {
		isPending := m.Requested != "" || migration.CutoverOf(c.rec, m) != nil
		if m.Origin.ServeFrom != m.Serving.Other() || isPending || migration.NotFollowing(m) != "" {
			continue
		}
		message := fmt.Sprintf("the %s still serves database %s, although serve_from is %q", m.Serving, m.Database, m.Origin.ServeFrom)
		remedy := fmt.Sprintf("see ramctrl operation list --kind cutover, and then run ramctrl migration cutover %s --to %s",
			m.Database, m.Origin.ServeFrom)
		found = append(found, failure(message, remedy).about(m.Database)...)
	}
	return found
}
