package state

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// The steps of a migration.
const (
	StepCopy    StepKind = "copy"    // a database is copied from its origin
	StepCutover StepKind = "cutover" // the applications of a migrated database change sides
	StepDetach  StepKind = "detach"  // the objects of a migration are removed from both sides
)

// EventMigration is the kind of the events of migrations.
const EventMigration EventKind = "migration"

// Migration is the state of a database that is migrated in from an origin; see reconcile/feature/migration/DESIGN.md.
// It exists from the revision that adds the origin block until both sides have been cleaned up after the block's
// removal.
type Migration struct {
	// Database is the name in this cluster.
	Database string `json:"database"`
	// ID is eight hexadecimal digits, which are part of the names of the migration's objects on both sides.
	ID string `json:"id"`
	// Origin is the latest block, which the clean-up needs after its removal. Its Database is never empty.
	Origin spec.Origin    `json:"origin"`
	Stage  MigrationStage `json:"stage"`
	// Serial increases with each change of Stage. Both sides store the highest one that they have seen, and reject work
	// for a lower one.
	Serial uint64 `json:"serial"`
	// Serving is the only side that may accept applications. The entry that changes it commits a cutover.
	Serving spec.Side `json:"serving"`
	// HasOwnTypes is MigrationReport.HasOwnTypes of the latest cutover that was committed.
	HasOwnTypes bool `json:"has_own_types,omitempty"`
	// Requested is the side to which the spec has requested a cutover that has yet to start; empty for none.
	Requested spec.Side `json:"requested,omitempty"`
	// Comparison is the latest comparison since the copy and since the last cutover; zero for none.
	Comparison MigrationComparison `json:"comparison,omitzero"`
	// Reason is why the migration has given up, in MigrationDetach and MigrationDetached. It is empty if the spec wants
	// no way back.
	Reason string `json:"reason,omitempty"`
	// Generation is Record.MinGeneration when the copy or the latest detachment began. A restore of the cluster raises that.
	Generation uint64 `json:"generation,omitempty"`
}

// DatabaseGated is the code of a declared database that a migration has gated, other than a migration of this cluster
// that is in progress. Its subject is the database.
const DatabaseGated ConditionCode = "database_gated"

// CopyRestored is the code of a database that is gated as the copy of a migration which has ended, and so cannot open it.
// Its subject is the database.
const CopyRestored ConditionCode = "migration_copy_restored"

// MigrationStage is the work that the primary does for a Migration.
type MigrationStage string

const (
	// MigrationCopy copies the origin into a new database. It starts again after a failover.
	MigrationCopy MigrationStage = "copy"
	// MigrationFollow replicates from Migration.Serving to the other side, which is gated.
	MigrationFollow MigrationStage = "follow"
	// MigrationCompare is like MigrationFollow, and compares all tables.
	MigrationCompare MigrationStage = "compare"
	// MigrationGate gates Migration.Serving too, and brings the other side up to date with it.
	MigrationGate MigrationStage = "gate"
	// MigrationOpen removes the gate of Migration.Serving. It completes a cutover that was committed, and undoes one
	// that was not.
	MigrationOpen MigrationStage = "open"
	// MigrationDetach drops the slots, publications and subscriptions. MigrationDetached follows it.
	MigrationDetach   MigrationStage = "detach"
	MigrationDetached MigrationStage = "detached"
	// MigrationRemove is like MigrationDetach, for a block that was removed. It ends the Migration.
	MigrationRemove MigrationStage = "remove"
)

// Pauses reports whether both sides may be gated in the stage.
func (s MigrationStage) Pauses() bool { return s == MigrationGate || s == MigrationOpen }

// Stopped reports whether the migration has ceased to replicate, although its block is still declared.
func (s MigrationStage) Stopped() bool { return s == MigrationDetach || s == MigrationDetached }

// MigrationComparison is the result of comparing the digests of all tables.
type MigrationComparison struct {
	// At is when the leader recorded it.
	At     time.Time `json:"at,omitzero"`
	Tables int       `json:"tables,omitempty"`
	Rows   int64     `json:"rows,omitempty"`
	// Differences describes the first tables that differ.
	Differences []string `json:"differences,omitempty"`
	// Problem is why the comparison did not finish; empty if it did.
	Problem string `json:"problem,omitempty"`
}

// Passed reports whether the comparison has finished without a difference.
func (c MigrationComparison) Passed() bool {
	return !c.At.IsZero() && c.Problem == "" && len(c.Differences) == 0
}

// Source names the origin in a sentence: "database orders on db.example.com".
func (m Migration) Source() string {
	return fmt.Sprintf("database %s on %s", m.Origin.Database, m.Origin.Host)
}

// Enter returns the change that begins a stage, which may be the current one.
func (m Migration) Enter(stage MigrationStage) *MigrationChange {
	return &MigrationChange{ID: m.ID, From: m.Serial, Stage: stage}
}

// MigrationResult is the outcome of the work for one Migration.Serial. It is empty while that work continues.
type MigrationResult string

const (
	MigrationDone MigrationResult = "done"
	// MigrationFailed means that the work of the stage has failed, and that replication can continue.
	MigrationFailed MigrationResult = "failed"
	// MigrationBroken means that replication cannot continue.
	MigrationBroken MigrationResult = "broken"
)

// MigrationReport is the primary's progress with one Migration.
type MigrationReport struct {
	// ID, Serial and Term identify the work. A report for other values is outdated.
	ID     string `json:"id"`
	Serial uint64 `json:"serial"`
	Term   uint64 `json:"term"`

	Result MigrationResult `json:"result,omitempty"`
	// Reason explains MigrationFailed and MigrationBroken. With MigrationDone in MigrationRemove, it is why the origin
	// was not cleaned up, and Leftovers has the statements that do so.
	Reason    string   `json:"reason,omitempty"`
	Leftovers []string `json:"leftovers,omitempty"`
	// Comparison is set with MigrationDone in MigrationCompare. Its At is zero.
	Comparison MigrationComparison `json:"comparison,omitzero"`
	// HasOwnTypes is set in MigrationGate if the database has types whose OIDs differ between the sides.
	HasOwnTypes bool `json:"has_own_types,omitempty"`
	// Problem is the latest error of work that is retried; empty if the latest attempt succeeded.
	Problem string `json:"problem,omitempty"`

	// Activity describes long work, such as "copying the rows". Done and Total are its estimated progress in bytes.
	Activity string   `json:"activity,omitempty"`
	Done     pg.Bytes `json:"done,omitempty"`
	Total    pg.Bytes `json:"total,omitempty"`
	// SinceProgress is how long those three have been unchanged, in whole minutes.
	SinceProgress time.Duration `json:"since_progress_ns,omitempty"`
	// Lag is the age of the oldest change of Migration.Serving that the other side lacks.
	Lag time.Duration `json:"lag_ns,omitempty"`
	// RetainedWAL is the WAL that the migration's slots retain, on the side that has more.
	RetainedWAL pg.Bytes `json:"retained_wal,omitempty"`
	// SchemaChanges describes the first changes of the schema of Migration.Serving, which are not replicated.
	SchemaChanges []string `json:"schema_changes,omitempty"`
}

// MigrationCheck is the result of checking the origin of one database for a plan.
type MigrationCheck struct {
	Database string `json:"database"`
	// Size is that of the origin; zero if it is not known.
	Size pg.Bytes `json:"size,omitempty"`
	// Changes describes everything that the migration creates or changes on the origin.
	Changes []string `json:"changes,omitempty"`
	// Blockers reject the spec, and Warnings do not. Each ends with its remedy.
	Blockers []string `json:"blockers,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// MigrationChange changes a Migration. It is rejected unless the migration still has the serial From.
type MigrationChange struct {
	ID   string `json:"id"`
	From uint64 `json:"from"`
	// Stage is the next stage. If it is empty, the migration ends, which requires MigrationRemove.
	Stage MigrationStage `json:"stage,omitempty"`
	// Commit exchanges the sides. It requires that MigrationOpen follows MigrationGate, and Drained.
	Commit bool `json:"commit,omitempty"`
	// Drained is the report with which the primary has completed MigrationGate.
	Drained *MigrationReport `json:"drained,omitempty"`
	// Comparison replaces Migration.Comparison unless it is nil.
	Comparison *MigrationComparison `json:"comparison,omitempty"`
	// Reason is Migration.Reason for MigrationDetach.
	Reason string `json:"reason,omitempty"`
	// EndsRequest clears Migration.Requested.
	EndsRequest bool `json:"ends_request,omitempty"`
}

// MigrationOf returns the migration of a database, and whether there is one.
func (r *Record) MigrationOf(database string) (Migration, bool) {
	return findLast(r.Migrations, func(m Migration) bool { return m.Database == database })
}

// MigrationReportOf returns the primary's report about the current stage of a migration, and whether there is one.
func (o Observed) MigrationReportOf(rec *Record, m Migration) (MigrationReport, bool) {
	view := o.Nodes[rec.Primary]
	if !view.Reachable {
		return MigrationReport{}, false
	}
	return findLast(view.Report.Migrations, func(r MigrationReport) bool { return r.isAbout(rec, m) })
}

// isAbout reports whether the report is about the current stage of a migration.
func (r MigrationReport) isAbout(rec *Record, m Migration) bool {
	return r.ID == m.ID && r.Serial == m.Serial && r.Term == rec.Term
}

// step returns the kind of step whose work the report shows to be in progress. It is empty if the work has ended or
// fails, and in the stages that have no long work.
func (r MigrationReport) step(rec *Record) StepKind {
	m, isCurrent := findLast(rec.Migrations, func(m Migration) bool { return r.isAbout(rec, m) })
	switch {
	case !isCurrent, r.Result != "", r.Problem != "":
		return ""
	case m.Stage == MigrationCopy:
		return StepCopy
	case m.Stage == MigrationCompare, m.Stage == MigrationGate:
		return StepCutover
	}
	return ""
}

// MigrationRejection returns why the migrations of the cluster do not permit a spec, or an empty string.
func (r *Record) MigrationRejection(next *spec.Cluster) string {
	for _, m := range r.Migrations {
		_, wasDeclared := r.Spec.MigratedDatabase(m.Database)
		db, isDeclared := next.MigratedDatabase(m.Database)
		drops := func(d spec.Database) bool { return d.Name == m.Database && d.Ensure == spec.Absent }
		renames := func(d spec.Database) bool { return d.RenamedFrom == m.Database }
		switch {
		case isDeclared && !wasDeclared:
			// The migration outlasts its origin block until both sides have been cleaned up.
			return fmt.Sprintf("the previous migration of database %s is still being removed: see ramctrl migration status", m.Database)
		case slices.ContainsFunc(next.Databases, drops), slices.ContainsFunc(next.Databases, renames):
			return fmt.Sprintf("database %s cannot be dropped or renamed during its migration: first remove only its origin "+
				"block, and apply", m.Database)
		case next.Postgres.Version != r.Spec.Postgres.Version, next.ReleaseTo != "":
			return fmt.Sprintf("the cluster cannot be upgraded or released during the migration of database %s: first remove "+
				"its origin block, and apply", m.Database)
		case !isDeclared:
			// The block is removed, so the remaining cases, which compare its attributes, do not apply.
		case cmp.Or(db.Origin.Database, db.Name) != m.Origin.Database, db.Origin.User != m.Origin.User:
			return fmt.Sprintf("the origin of database %s cannot change its database or user, which have the objects of "+
				"the migration: remove the origin block, apply, then add it again", m.Database)
		case db.Origin.Reverses() && !m.Origin.Reverses() && m.Serving == spec.SideCluster:
			return fmt.Sprintf("reverse cannot be turned on for database %s, because the origin has missed the writes "+
				"since the cutover: keep reverse = false", m.Database)
		}
	}
	startsUpgrade := r.Upgrade != nil || r.UpgradeFor(next) != nil
	if startsUpgrade && len(next.MigratedDatabases()) > 0 {
		return "a database cannot be migrated in during a major upgrade: add its origin block when the upgrade is finalized"
	}
	return ""
}

// MigrationsWith returns Migrations as they are after a spec has been accepted as a revision.
func (r *Record) MigrationsWith(next *spec.Cluster, revision uint64) []Migration {
	migrations := slices.Clone(r.Migrations)
	for _, db := range next.MigratedDatabases() {
		origin := *db.Origin
		origin.Database = cmp.Or(origin.Database, db.Name)
		i := slices.IndexFunc(migrations, func(m Migration) bool { return m.Database == db.Name })
		if i < 0 {
			digest := sha256.Sum256(fmt.Append(nil, r.ClusterID, revision, db.Name))
			i = len(migrations)
			migrations = append(migrations, Migration{
				Database: db.Name, ID: fmt.Sprintf("%x", digest[:4]), Stage: MigrationCopy, Serial: 1,
				Serving: spec.SideOrigin, Generation: r.MinGeneration,
			})
		}
		// Only a change requests a cutover. One that has failed is not repeated by an unrelated revision.
		if origin.ServeFrom != migrations[i].Origin.ServeFrom {
			migrations[i].Requested = origin.ServeFrom
		}
		migrations[i].Origin = origin
	}
	return migrations
}

// changeMigration applies a change, which may be nil.
func (r *Record) changeMigration(at time.Time, c *MigrationChange) error {
	if c == nil {
		return nil
	}
	i := slices.IndexFunc(r.Migrations, func(m Migration) bool { return m.ID == c.ID })
	if i < 0 || r.Migrations[i].Serial != c.From {
		return fmt.Errorf("%w: migration %s is no longer at serial %d", ErrStale, c.ID, c.From)
	}
	m := r.Migrations[i]
	if err := r.checkMigrationChange(m, *c); err != nil {
		return fmt.Errorf("the migration of database %s cannot go from stage %q to %q: %w", m.Database, m.Stage, c.Stage, err)
	}
	r.Migrations = slices.Clone(r.Migrations) // the previous Record shares the list
	if c.Stage == "" {
		r.Migrations = slices.Delete(r.Migrations, i, i+1)
		return nil
	}

	m.Stage = c.Stage
	m.Serial++
	if c.Commit {
		m.Serving = m.Serving.Other()
		m.HasOwnTypes = c.Drained.HasOwnTypes
		m.Comparison = MigrationComparison{}
	}
	if c.Comparison != nil {
		m.Comparison = *c.Comparison
		m.Comparison.At = at
	}
	if c.EndsRequest {
		m.Requested = ""
	}
	switch c.Stage {
	case MigrationCopy:
		m.Comparison = MigrationComparison{}
		m.Reason = ""
		m.Generation = r.MinGeneration
	case MigrationDetach:
		m.Reason = c.Reason
		m.Generation = r.MinGeneration
	}
	r.Migrations[i] = m
	return nil
}

// checkMigrationChange enforces that only one side of a migration is ever open, and that it has every write.
func (r *Record) checkMigrationChange(m Migration, c MigrationChange) error {
	isRemoval := c.Stage == MigrationRemove && m.Stage == MigrationOpen // the removal opens the side too
	switch {
	case c.Stage == "" && m.Stage != MigrationRemove:
		return fmt.Errorf("only the stage %q ends a migration", MigrationRemove)
	case m.Stage == MigrationGate && c.Stage != MigrationOpen:
		return fmt.Errorf("the %s would stay gated", m.Serving)
	case m.Stage == MigrationOpen && c.Stage != MigrationFollow && !isRemoval:
		return fmt.Errorf("the %s may still be gated", m.Serving)
	case c.Stage == MigrationCopy && m.Serving != spec.SideOrigin:
		return fmt.Errorf("a new copy would discard the writes to the %s", m.Serving)
	case c.Stage == MigrationGate && (m.Stage != MigrationFollow || !m.Comparison.Passed()):
		return fmt.Errorf("a cutover from the %s requires a passed comparison", m.Serving)
	case !c.Commit:
		return nil
	}
	// A commit exchanges the sides, so the side that has served must be closed, and the other must have all its writes.
	drained := c.Drained
	// The report of an earlier attempt proves nothing, because the side was opened again after it.
	ofThisAttempt := drained != nil && drained.ID == m.ID && drained.Serial == m.Serial
	isDrained := ofThisAttempt && drained.Result == MigrationDone
	if m.Stage != MigrationGate || !isDrained {
		return fmt.Errorf("the %s is not known to be gated and drained", m.Serving)
	}
	if drained.Term != r.Term {
		return fmt.Errorf("%w: it was drained by the primary of term %d", ErrStale, drained.Term)
	}
	return nil
}
