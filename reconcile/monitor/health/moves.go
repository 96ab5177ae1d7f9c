package health

import (
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/operation/move"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// maxMoveLag is the lag from which a move has a warning.
const maxMoveLag = time.Minute

// moveRules are about the databases that are moved in. The subject is the database.
var moveRules = []rule{
	{
		code: "move_in_progress", meaning: "Notice: a database has an `origin` block.",
		onCluster: forMoves(describeMove),
	},
	{
		code: "move_failing", meaning: "A [move](move.md) cannot reach its origin, or cannot apply its changes.",
		onCluster: forMoves(checkMoveProblem), kind: state.EventMove, delay: retryDelay, endDelay: retryDelay,
	},
	{
		code: "move_stopped", meaning: "A move has given up, and has dropped its slots.",
		onCluster: forMoves(checkMoveStopped), kind: state.EventMove,
	},
	{
		code: "move_lags", meaning: "A move lags by more than a minute.",
		onCluster: forMoves(checkMoveLag), kind: state.EventMove, delay: longDelay, endDelay: retryDelay,
	},
	{
		code: "move_retains_wal", meaning: "The slots of a move retain more than half of `max_retained_wal`.",
		onCluster: forMoves(checkMoveWAL), kind: state.EventMove, delay: shortDelay, endDelay: retryDelay,
	},
	{
		code: "move_schema_changed", meaning: "The schema of a moved database has changed, which prevents a cutover.",
		onCluster: forMoves(checkMoveSchema), kind: state.EventMove, delay: retryDelay, endDelay: retryDelay,
	},
	{
		code: "move_differs", meaning: "The latest comparison of a moved database has found a difference, or did not finish.",
		onCluster: forMoves(checkComparison), kind: state.EventMove,
	},
	{
		code: "cutover_failed", meaning: "The cutover that `serve_from` requests has failed, and is not repeated by itself.",
		onCluster: checkCutovers, kind: state.EventMove, reason: state.CodeNotConverged,
	},
}

// forMoves returns a check of the cluster that runs check for each move. The report is zero if there is no current one.
func forMoves(check func(state.Move, state.MoveReport) List) func(*cluster) List {
	return func(c *cluster) (found List) {
		for _, m := range c.rec.Moves {
			report, _ := c.obs.MoveReportOf(c.rec, m)
			found = append(found, check(m, report).about(m.Database)...)
		}
		return found
	}
}

func describeMove(m state.Move, _ state.MoveReport) List {
	if m.Serving == spec.SideOrigin {
		return notice(fmt.Sprintf("database %s is being moved in, and %s still serves it", m.Database, m.Origin.Host),
			"see ramctrl move status")
	}
	return notice(fmt.Sprintf("database %s was moved in from %s", m.Database, m.Origin.Host),
		"remove its origin block when you need no way back")
}

func checkMoveProblem(m state.Move, report state.MoveReport) List {
	if report.Problem == "" {
		return nil
	}
	return failure(fmt.Sprintf("the move of database %s is failing: %s", m.Database, report.Problem), "")
}

func checkMoveStopped(m state.Move, _ state.MoveReport) List {
	// Reason is set only if the move has given up. That no longer matters once its block has been removed from the
	// spec.
	if m.Reason == "" || m.Stage == state.MoveRemove {
		return nil
	}
	return failure(move.NotFollowing(m), "")
}

func checkMoveLag(m state.Move, report state.MoveReport) List {
	if report.Lag <= maxMoveLag {
		return nil
	}
	return warning(fmt.Sprintf("database %s on the %s lags by %s", m.Database, m.Serving.Other(), report.Lag.Round(time.Second)),
		"one process applies all changes, so wait for a period with fewer writes")
}

func checkMoveWAL(m state.Move, report state.MoveReport) List {
	limit := m.Origin.WALLimit()
	if report.RetainedWAL <= limit/2 {
		return nil
	}
	return warning(fmt.Sprintf("the move of database %s retains %s of WAL, and gives up at %s", m.Database,
		report.RetainedWAL.Human(), limit.Human()), "raise max_retained_wal if the disk has room")
}

func checkMoveSchema(m state.Move, report state.MoveReport) List {
	if len(report.SchemaChanges) == 0 {
		return nil
	}
	remedy := "make the same change on the other side, and cut over with --accept-schema"
	if m.Serving == spec.SideOrigin {
		remedy = "run ramctrl move restart " + m.Database + ", or " + remedy
	}
	return warning(fmt.Sprintf("the schema of database %s has changed on the %s: %s", m.Database, m.Serving,
		strings.Join(report.SchemaChanges, ", ")), remedy)
}

// checkComparison reports the latest comparison of the two sides, unless there is none, it has passed, or the move no
// longer replicates. One that could not finish (Problem) is a warning. A difference is an error, and a new copy is
// possible only while the origin serves.
func checkComparison(m state.Move, _ state.MoveReport) List {
	text := fmt.Sprintf("database %s: %s", m.Database, move.Describe(m.Comparison))
	switch {
	case m.Comparison.At.IsZero(), m.Comparison.Passed(), move.NotFollowing(m) != "":
		return nil
	case m.Comparison.Problem != "":
		return warning(text, "run ramctrl move compare "+m.Database)
	case m.Serving == spec.SideOrigin:
		return failure(text, "remove the cause, and run ramctrl move restart "+m.Database)
	}
	return failure(text, "correct the rows on the origin, and run ramctrl move compare "+m.Database)
}

// checkCutovers reports each move whose spec requests the side that does not serve, although no cutover is requested or
// in progress, which means that it has failed. A move that is being copied, or no longer replicates, is omitted.
func checkCutovers(c *cluster) (found List) {
	for _, m := range c.rec.Moves {
		isPending := m.Requested != "" || move.CutoverOf(c.rec, m) != nil
		if m.Origin.ServeFrom != m.Serving.Other() || isPending || move.NotFollowing(m) != "" {
			continue
		}
		message := fmt.Sprintf("the %s still serves database %s, although serve_from is %q", m.Serving, m.Database, m.Origin.ServeFrom)
		remedy := fmt.Sprintf("see ramctrl operation list --kind cutover, and then run ramctrl move cutover %s --to %s",
			m.Database, m.Origin.ServeFrom)
		found = append(found, failure(message, remedy).about(m.Database)...)
	}
	return found
}
