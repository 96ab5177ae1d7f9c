// Package migration decides the stages of a database that is migrated in from an origin, and defines the operation that
// cuts its applications over. The primary does the work of each stage; see DESIGN.md.
//
// A migration replicates a database between an external server, its origin, and the cluster. One side serves the
// applications. The other follows it by logical replication, and is gated. A cutover gates the serving side too,
// waits until the other has all changes, and opens that one. The primary reports the result of each stage; an empty
// result means that the work continues. An empty stage ends the migration. A migration is stopped if its block is still
// declared, but it no longer replicates. To detach is to drop the migration's slots, publications and subscriptions.
package migration

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Advance returns the changes that follow from the primary's reports, for the migrations without a cutover in progress.
func Advance(rec *state.Record, obs state.Observed) (changes []state.StateChange) {
	for _, m := range rec.Migrations {
		if CutoverOf(rec, m) != nil {
			continue
		}
		report, _ := obs.MigrationReportOf(rec, m)
		if change := advance(rec, m, report); change.Migration != nil {
			changes = append(changes, change)
		}
	}
	return changes
}

// advance returns the next change of one migration, or the zero value.
func advance(rec *state.Record, m state.Migration, report state.MigrationReport) state.StateChange {
	_, declared := rec.Spec.MigratedDatabase(m.Database)
	done := report.Result == state.MigrationDone
	switch {
	case m.Stage == state.MigrationRemove && done:
		return state.StateChange{Migration: m.Enter(""), Events: []state.Event{removalEvent(m, report)}}
	case m.Stage == state.MigrationRemove:
	case !declared:
		return state.StateChange{Migration: m.Enter(state.MigrationRemove)}
	case m.Stage == state.MigrationDetach && done:
		return state.StateChange{Migration: m.Enter(state.MigrationDetached)}
	case m.Stage == state.MigrationDetached && m.Generation != rec.MinGeneration:
		// The restore may have brought back the database's gate, its subscription, and outdated sequences.
		return state.StateChange{Migration: detach(m, cmp.Or(m.Reason, wasRestored))}
	case m.Stage.Stopped():
	case breakage(rec, m, report) != "":
		return state.StateChange{Migration: detach(m, breakage(rec, m, report))}
	case m.Stage == state.MigrationCopy && done:
		return state.StateChange{
			Migration: m.Enter(state.MigrationCompare),
			Events:    []state.Event{event("database %s was copied, and follows %s", m.Database, m.Source())},
		}
	case m.Stage == state.MigrationCompare && report.Result != "":
		change := compared(m, report)
		return state.StateChange{
			Migration: change, Events: []state.Event{event("database %s: %s", m.Database, Describe(*change.Comparison))},
		}
	case m.Stage != state.MigrationFollow:
		// The primary is still working on the stage.
	case m.Serving == spec.SideCluster && !m.Origin.Reverses():
		// Nothing is left to replicate, and the slots would only retain WAL.
		return state.StateChange{Migration: detach(m, "")}
	case m.Requested == m.Serving:
		// The side that serve_from requests already serves, so no cutover is needed.
		change := m.Enter(state.MigrationFollow)
		change.EndsRequest = true
		return state.StateChange{Migration: change}
	}
	return state.StateChange{}
}

const wasRestored = "the cluster was restored from a backup"

// breakage returns why the replication of a migration cannot continue, or an empty string.
func breakage(rec *state.Record, m state.Migration, report state.MigrationReport) string {
	switch {
	case report.Result == state.MigrationBroken:
		return report.Reason
	case m.Generation != rec.MinGeneration:
		// Each restore of the cluster raises MinGeneration.
		return wasRestored
	}
	return ""
}

func detach(m state.Migration, reason string) *state.MigrationChange {
	change := m.Enter(state.MigrationDetach)
	change.Reason = reason
	return change
}

// compared returns the change that records the result of MigrationCompare.
func compared(m state.Migration, report state.MigrationReport) *state.MigrationChange {
	comparison := report.Comparison
	if report.Result != state.MigrationDone {
		comparison = state.MigrationComparison{Problem: report.Reason}
	}
	change := m.Enter(state.MigrationFollow)
	change.Comparison = &comparison
	return change
}

// Describe returns the result of a comparison as a clause.
func Describe(c state.MigrationComparison) string {
	switch {
	case c.Problem != "":
		return "the comparison did not finish: " + c.Problem
	case len(c.Differences) > 0:
		return "the two sides differ: " + strings.Join(c.Differences, "; ")
	}
	return fmt.Sprintf("both sides are equal, in %s with %s", state.Count(c.Tables, "table"), state.Count(int(c.Rows), "row"))
}

func event(format string, args ...any) state.Event {
	return state.Event{Kind: state.EventMigration, Severity: state.Info, Message: fmt.Sprintf(format, args...)}
}

func removalEvent(m state.Migration, report state.MigrationReport) state.Event {
	if len(report.Leftovers) == 0 {
		return event("the migration of database %s has ended", m.Database)
	}
	e := event("the migration of database %s has ended, but the origin was not cleaned up, and may retain WAL without limit", m.Database)
	e.Severity = state.Warning
	e.Reason = fmt.Sprintf("%s; run these statements in %s as %s: %s",
		report.Reason, m.Source(), m.Origin.User, strings.Join(report.Leftovers, " "))
	return e
}

// find returns the migration that an operator's request names. It returns an error if there is none, if it is being
// removed, or if a cutover is in progress for it. It also returns an error while the cluster is paused.
func find(rec *state.Record, database string) (state.Migration, error) {
	m, found := rec.MigrationOf(database)
	if _, declared := rec.Spec.MigratedDatabase(database); !found || !declared {
		return m, fmt.Errorf("database %s has no origin block: see ramctrl migration status", database)
	}
	if op := CutoverOf(rec, m); op != nil {
		return m, op.Conflict()
	}
	return m, rec.Admit(state.ToChange)
}

// NotFollowing returns why the two sides of a migration cannot be compared or exchanged, or an empty string.
func NotFollowing(m state.Migration) string {
	switch {
	case m.Stage == state.MigrationFollow, m.Stage == state.MigrationCompare, m.Stage.Pauses():
		return ""
	case m.Stage == state.MigrationCopy:
		return fmt.Sprintf("database %s is still being copied: see ramctrl migration status", m.Database)
	case m.Serving == spec.SideOrigin:
		return fmt.Sprintf("database %s no longer follows its origin, because %s: run ramctrl migration restart %[1]s", m.Database, m.Reason)
	case m.Reason == "":
		return fmt.Sprintf("the origin of database %s lacks the writes since the cutover, because the block has "+
			"reverse = false: remove the block", m.Database)
	}
	return fmt.Sprintf("the origin no longer follows database %s, because %s: there is no way back, so remove the origin block",
		m.Database, m.Reason)
}

// Compare returns the change that begins a comparison. It returns an error unless the migration replicates.
func Compare(rec *state.Record, database string) (state.StateChange, error) {
	m, err := find(rec, database)
	if err != nil {
		return state.StateChange{}, err
	}
	if reason := NotFollowing(m); reason != "" {
		return state.StateChange{}, errors.New(reason)
	}
	return state.StateChange{Migration: m.Enter(state.MigrationCompare)}, nil
}

// Restart returns the change that discards the copy and makes a new one. It returns an error unless the origin serves.
func Restart(rec *state.Record, database, by string) (state.StateChange, error) {
	m, err := find(rec, database)
	if err != nil {
		return state.StateChange{}, err
	}
	if m.Serving != spec.SideOrigin {
		return state.StateChange{}, fmt.Errorf("the cluster serves database %s, and a new copy would discard its writes", database)
	}
	e := event("database %s is copied again", database)
	e.Reason = "requested by " + by
	return state.StateChange{Migration: m.Enter(state.MigrationCopy), Events: []state.Event{e}, BeginRun: state.TriggerReconcile}, nil
}

// StepOutcome reports whether a step of a migration has succeeded, or why it has failed. Both are zero while neither is
// known, and for any other step.
func StepOutcome(s state.RunStep, rec *state.Record, obs state.Observed) (succeeded bool, failure string) {
	database := strings.TrimPrefix(s.ID, s.Kind.ID(""))
	m, exists := rec.MigrationOf(database)
	switch s.Kind {
	case state.StepDetach:
		if report, _ := obs.MigrationReportOf(rec, m); exists && len(report.Leftovers) > 0 {
			return false, "the origin was not cleaned up: " + removalEvent(m, report).Reason
		}
		return !exists, ""
	case state.StepCopy:
		if !exists || m.Stage == state.MigrationRemove {
			return false, "the origin block was removed"
		}
		if m.Stage.Stopped() {
			return false, NotFollowing(m)
		}
		return m.Stage != state.MigrationCopy, ""
	case state.StepCutover:
		isRequested := m.Requested != "" && m.Requested != m.Serving
		if isRequested && m.Stage.Stopped() {
			return false, NotFollowing(m)
		}
		if isRequested {
			return false, "" // it has yet to start
		}
		for _, op := range slices.Backward(rec.Operations) {
			if op.Kind != Name || paramsOf(op).Database != database {
				continue
			}
			if op.InProgress() || op.Outcome == state.OutcomeDone {
				return !op.InProgress(), ""
			}
			return false, op.Message
		}
	}
	return false, ""
}
