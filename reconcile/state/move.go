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

// Move is the state of a database that is moved in from an origin; see "Moves" in reconcile/DESIGN.md. It exists from
// the revision that adds the origin block until both sides have been cleaned up after the block's removal.
type Move struct {
	// Database is the name in this cluster.
	Database string `json:"database"`
	// ID is eight hexadecimal digits, which are part of the names of the move's objects on both sides.
	ID string `json:"id"`
	// Origin is the latest block, which the clean-up needs after its removal. Its Database is never empty.
	Origin spec.Origin `json:"origin"`
	Stage  MoveStage   `json:"stage"`
	// Serial increases with each change of Stage. Both sides store the highest one that they have seen, and reject work
	// for a lower one.
	Serial uint64 `json:"serial"`
	// Serving is the only side that may accept applications. The entry that changes it commits a cutover.
	Serving spec.Side `json:"serving"`
	// Requested is the side to which the spec has requested a cutover that has yet to start; empty for none.
	Requested spec.Side `json:"requested,omitempty"`
	// Comparison is the latest comparison since the copy and since the last cutover; zero for none.
	Comparison MoveComparison `json:"comparison,omitzero"`
	// Reason is why the move has given up, in MoveDetach and MoveDetached. It is empty if the spec wants no way back.
	Reason string `json:"reason,omitempty"`
	// Generation is Record.MinGeneration when the copy began. A restore of the cluster raises that.
	Generation uint64 `json:"generation,omitempty"`
}

// DatabaseFenced is the code of a declared database that a move has fenced, other than a move of this cluster that is in
// progress. Its subject is the database.
const DatabaseFenced ConditionCode = "database_fenced"

// MoveStage is the work that the primary does for a Move.
type MoveStage string

const (
	// MoveCopy copies the origin into a new database. It starts again after a failover.
	MoveCopy MoveStage = "copy"
	// MoveFollow replicates from Move.Serving to the other side, which is fenced.
	MoveFollow MoveStage = "follow"
	// MoveCompare is like MoveFollow, and compares all tables.
	MoveCompare MoveStage = "compare"
	// MoveFence fences Move.Serving too, and brings the other side up to date with it.
	MoveFence MoveStage = "fence"
	// MoveOpen removes the fence of Move.Serving. It completes a cutover that was committed, and undoes one that was not.
	MoveOpen MoveStage = "open"
	// MoveDetach drops the slots, publications and subscriptions. MoveDetached follows it.
	MoveDetach   MoveStage = "detach"
	MoveDetached MoveStage = "detached"
	// MoveRemove is like MoveDetach, for a block that was removed. It ends the Move.
	MoveRemove MoveStage = "remove"
)

// Pauses reports whether both sides may be fenced in the stage.
func (s MoveStage) Pauses() bool { return s == MoveFence || s == MoveOpen }

// Stopped reports whether the move has ceased to replicate, although its block is still declared.
func (s MoveStage) Stopped() bool { return s == MoveDetach || s == MoveDetached }

// MoveComparison is the result of comparing the digests of all tables.
type MoveComparison struct {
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
func (c MoveComparison) Passed() bool {
	return !c.At.IsZero() && c.Problem == "" && len(c.Differences) == 0
}

// Source names the origin in a sentence: "database orders on db.example.com".
func (m Move) Source() string {
	return fmt.Sprintf("database %s on %s", m.Origin.Database, m.Origin.Host)
}

// Enter returns the change that begins a stage, which may be the current one.
func (m Move) Enter(stage MoveStage) *MoveChange {
	return &MoveChange{ID: m.ID, From: m.Serial, Stage: stage}
}

// MoveResult is the outcome of the work for one Move.Serial. It is empty while that work continues.
type MoveResult string

const (
	MoveDone MoveResult = "done"
	// MoveFailed means that the work of the stage has failed, and that replication can continue.
	MoveFailed MoveResult = "failed"
	// MoveBroken means that replication cannot continue.
	MoveBroken MoveResult = "broken"
)

// MoveReport is the primary's progress with one Move.
type MoveReport struct {
	// ID, Serial and Term identify the work. A report for other values is outdated.
	ID     string `json:"id"`
	Serial uint64 `json:"serial"`
	Term   uint64 `json:"term"`

	Result MoveResult `json:"result,omitempty"`
	// Reason explains MoveFailed and MoveBroken. With MoveDone in MoveRemove, it is why the origin was not cleaned up,
	// and Leftovers has the statements that do so.
	Reason    string   `json:"reason,omitempty"`
	Leftovers []string `json:"leftovers,omitempty"`
	// Comparison is set with MoveDone in MoveCompare. Its At is zero.
	Comparison MoveComparison `json:"comparison,omitzero"`
	// Problem is the latest error of work that is retried; empty if the latest attempt succeeded.
	Problem string `json:"problem,omitempty"`

	// Activity describes long work, such as "dumping the origin". Done and Total are its estimated progress in bytes.
	Activity string   `json:"activity,omitempty"`
	Done     pg.Bytes `json:"done,omitempty"`
	Total    pg.Bytes `json:"total,omitempty"`
	// Lag is the age of the oldest change of Move.Serving that the other side lacks.
	Lag time.Duration `json:"lag_ns,omitempty"`
	// RetainedWAL is the WAL that the move's slots retain, on the side that has more.
	RetainedWAL pg.Bytes `json:"retained_wal,omitempty"`
	// SchemaChanges describes the first changes of the schema of Move.Serving, which are not replicated.
	SchemaChanges []string `json:"schema_changes,omitempty"`
}

// MoveCheck is the result of checking the origin of one database for a plan.
type MoveCheck struct {
	Database string `json:"database"`
	// Size is that of the origin; zero if it is not known.
	Size pg.Bytes `json:"size,omitempty"`
	// Changes describes everything that the move creates or changes on the origin.
	Changes []string `json:"changes,omitempty"`
	// Blockers reject the spec, and Warnings do not. Each ends with its remedy.
	Blockers []string `json:"blockers,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// MoveChange changes a Move. It is rejected unless the move still has the serial From.
type MoveChange struct {
	ID   string `json:"id"`
	From uint64 `json:"from"`
	// Stage is the next stage. If it is empty, the move ends, which requires MoveRemove.
	Stage MoveStage `json:"stage,omitempty"`
	// Commit exchanges the sides. It requires that MoveOpen follows MoveFence, and Drained.
	Commit bool `json:"commit,omitempty"`
	// Drained is the report with which the primary has completed MoveFence.
	Drained *MoveReport `json:"drained,omitempty"`
	// Comparison replaces Move.Comparison unless it is nil.
	Comparison *MoveComparison `json:"comparison,omitempty"`
	// Reason is Move.Reason for MoveDetach.
	Reason string `json:"reason,omitempty"`
	// EndsRequest clears Move.Requested.
	EndsRequest bool `json:"ends_request,omitempty"`
}

// MoveOf returns the move of a database, and whether there is one.
func (r *Record) MoveOf(database string) (Move, bool) {
	return findLast(r.Moves, func(m Move) bool { return m.Database == database })
}

// MoveReportOf returns the primary's report about the current stage of a move, and whether there is one.
func (o Observed) MoveReportOf(rec *Record, m Move) (MoveReport, bool) {
	view := o.Nodes[rec.Primary]
	isCurrent := func(r MoveReport) bool { return r.ID == m.ID && r.Serial == m.Serial && r.Term == rec.Term }
	if !view.Reachable {
		return MoveReport{}, false
	}
	return findLast(view.Report.Moves, isCurrent)
}

// MoveRejection returns why the moves of the cluster do not permit a spec, or an empty string.
func (r *Record) MoveRejection(next *spec.Cluster) string {
	for _, m := range r.Moves {
		_, wasDeclared := r.Spec.MovedDatabase(m.Database)
		db, isDeclared := next.MovedDatabase(m.Database)
		drops := func(d spec.Database) bool { return d.Name == m.Database && d.Ensure == spec.Absent }
		renames := func(d spec.Database) bool { return d.RenamedFrom == m.Database }
		switch {
		case isDeclared && !wasDeclared:
			// The move outlasts its origin block until both sides have been cleaned up.
			return fmt.Sprintf("the previous move of database %s is still being removed: see ramctrl move status", m.Database)
		case slices.ContainsFunc(next.Databases, drops), slices.ContainsFunc(next.Databases, renames):
			return fmt.Sprintf("database %s cannot be dropped or renamed during its move: first remove only its origin "+
				"block, and apply", m.Database)
		case next.Postgres.Version != r.Spec.Postgres.Version, next.ReleaseTo != "":
			return fmt.Sprintf("the cluster cannot be upgraded or released during the move of database %s: first remove "+
				"its origin block, and apply", m.Database)
		case !isDeclared:
			// The block is removed, so the remaining cases, which compare its attributes, do not apply.
		case cmp.Or(db.Origin.Database, db.Name) != m.Origin.Database, db.Origin.User != m.Origin.User:
			return fmt.Sprintf("the origin of database %s cannot change its database or user, which have the objects of "+
				"the move: remove the origin block, apply, then add it again", m.Database)
		case db.Origin.Reverses() && !m.Origin.Reverses() && m.Serving == spec.SideCluster:
			return fmt.Sprintf("reverse cannot be turned on for database %s, because the origin has missed the writes "+
				"since the cutover: keep reverse = false", m.Database)
		}
	}
	startsUpgrade := r.Upgrade != nil || r.UpgradeFor(next) != nil
	if startsUpgrade && len(next.MovedDatabases()) > 0 {
		return "a database cannot be moved in during a major upgrade: add its origin block when the upgrade is finalized"
	}
	return ""
}

// MovesWith returns Moves as they are after a spec has been accepted as a revision.
func (r *Record) MovesWith(next *spec.Cluster, revision uint64) []Move {
	moves := slices.Clone(r.Moves)
	for _, db := range next.MovedDatabases() {
		origin := *db.Origin
		origin.Database = cmp.Or(origin.Database, db.Name)
		i := slices.IndexFunc(moves, func(m Move) bool { return m.Database == db.Name })
		if i < 0 {
			digest := sha256.Sum256(fmt.Append(nil, r.ClusterID, revision, db.Name))
			i = len(moves)
			moves = append(moves, Move{
				Database: db.Name, ID: fmt.Sprintf("%x", digest[:4]), Stage: MoveCopy, Serial: 1,
				Serving: spec.SideOrigin, Generation: r.MinGeneration,
			})
		}
		// Only a change requests a cutover. One that has failed is not repeated by an unrelated revision.
		if origin.ServeFrom != moves[i].Origin.ServeFrom {
			moves[i].Requested = origin.ServeFrom
		}
		moves[i].Origin = origin
	}
	return moves
}

// changeMove applies a change, which may be nil.
func (r *Record) changeMove(at time.Time, c *MoveChange) error {
	if c == nil {
		return nil
	}
	i := slices.IndexFunc(r.Moves, func(m Move) bool { return m.ID == c.ID })
	if i < 0 || r.Moves[i].Serial != c.From {
		return fmt.Errorf("%w: move %s is no longer at serial %d", ErrStale, c.ID, c.From)
	}
	m := r.Moves[i]
	if err := r.checkMoveChange(m, *c); err != nil {
		return fmt.Errorf("the move of database %s cannot go from stage %q to %q: %w", m.Database, m.Stage, c.Stage, err)
	}
	r.Moves = slices.Clone(r.Moves) // the previous Record shares the list
	if c.Stage == "" {
		r.Moves = slices.Delete(r.Moves, i, i+1)
		return nil
	}

	m.Stage = c.Stage
	m.Serial++
	if c.Commit {
		m.Serving = m.Serving.Other()
		m.Comparison = MoveComparison{}
	}
	if c.Comparison != nil {
		m.Comparison = *c.Comparison
		m.Comparison.At = at
	}
	if c.EndsRequest {
		m.Requested = ""
	}
	switch c.Stage {
	case MoveCopy:
		m.Comparison = MoveComparison{}
		m.Reason = ""
		m.Generation = r.MinGeneration
	case MoveDetach:
		m.Reason = c.Reason
	}
	r.Moves[i] = m
	return nil
}

// checkMoveChange enforces that only one side of a move is ever open, and that it has every write.
func (r *Record) checkMoveChange(m Move, c MoveChange) error {
	isRemoval := c.Stage == MoveRemove && m.Stage == MoveOpen // the removal opens the side too
	switch {
	case c.Stage == "" && m.Stage != MoveRemove:
		return fmt.Errorf("only the stage %q ends a move", MoveRemove)
	case m.Stage == MoveFence && c.Stage != MoveOpen:
		return fmt.Errorf("the %s would stay fenced", m.Serving)
	case m.Stage == MoveOpen && c.Stage != MoveFollow && !isRemoval:
		return fmt.Errorf("the %s may still be fenced", m.Serving)
	case c.Stage == MoveCopy && m.Serving != spec.SideOrigin:
		return fmt.Errorf("a new copy would discard the writes to the %s", m.Serving)
	case c.Stage == MoveFence && (m.Stage != MoveFollow || !m.Comparison.Passed()):
		return fmt.Errorf("a cutover from the %s requires a passed comparison", m.Serving)
	case !c.Commit:
		return nil
	}
	// A commit exchanges the sides, so the side that has served must be closed, and the other must have all its writes.
	drained := c.Drained
	// The report of an earlier attempt proves nothing, because the side was opened again after it.
	ofThisAttempt := drained != nil && drained.ID == m.ID && drained.Serial == m.Serial
	isDrained := ofThisAttempt && drained.Result == MoveDone
	if m.Stage != MoveFence || !isDrained {
		return fmt.Errorf("the %s is not known to be fenced and drained", m.Serving)
	}
	if drained.Term != r.Term {
		return fmt.Errorf("%w: it was drained by the primary of term %d", ErrStale, drained.Term)
	}
	return nil
}
