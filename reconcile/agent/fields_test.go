package agent

import (
	"testing"

	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/reconciletest"
)

// TestEveryFieldOfTheHostIsReportedAtOnce finds fields that isSignificant forgets: the leader would hear
// of a change of such a field only with the next regular report.
func TestEveryFieldOfTheHostIsReportedAtOnce(t *testing.T) {
	const (
		moves     = "changes all the time"
		notSent   = "is not part of a report"
		canWait   = "can wait for the next regular report"
		byNumber  = "counts when there is one more or one less"
		withOther = "changes only together with another field that counts"
	)
	reconciletest.CheckFieldList(t, reconciletest.CountingFields(nodeplan.HostState{}, isSignificant), map[string]string{
		"Files":                 notSent,
		"GivenBack":             notSent,
		"HasReplacedCopy":       notSent,
		"Manager":               notSent,
		"ManagerReturns":        notSent,
		"OlderFormat":           notSent,
		"Promoting":             notSent,
		"ReleasePrepared":       notSent,
		"Unarchived":            notSent,
		"Refusal":               "is reported as a problem",
		"Failure":               "is reported as a problem",
		"NoSpace":               "is reported as a problem",
		"KeptDrift":             byNumber,
		"Drift":                 byNumber,
		"PromotedByHand":        "counts when there is something or nothing any more",
		"Server.PID":            withOther,
		"Server.Guarded":        withOther,
		"Server.StartedAt":      withOther,
		"Server.Version":        withOther,
		"Server.Timeline":       withOther,
		"Server.SwitchPoint":    withOther,
		"Server.Settings":       canWait,
		"Server.Defaults":       canWait,
		"Server.LSN":            moves,
		"Server.ReplayLSN":      moves,
		"Server.OldestWAL":      moves,
		"Server.AwaitedWAL":     canWait,
		"Server.Size":           moves,
		"Server.DatabaseSizes":  moves,
		"Server.ReplayPaused":   canWait,
		"Server.ReplayedAt":     moves,
		"Server.Transactions":   canWait,
		"Server.Programs":       canWait,
		"Server.Receiver":       "counts when it appears, disappears, or begins or stops to stream",
		"Server.Senders":        byNumber,
		"Server.Slots":          byNumber,
		"Server.LogicalSlots":   byNumber,
		"Server.PendingRestart": byNumber,
	})
}
