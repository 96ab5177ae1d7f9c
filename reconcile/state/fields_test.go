package state_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// TestEveryFieldOfAnAssignmentIsRolledOut finds fields that Assignment.Equal forgets: the
// planner would never send a change of such a field to the node.
func TestEveryFieldOfAnAssignmentIsRolledOut(t *testing.T) {
	differ := func(a, b state.Assignment) bool { return !a.Equal(b) }
	const decided = "changes only with a decision about the primary, which always sends a new assignment"
	reconciletest.CheckFieldList(t, reconciletest.CountingFields(state.Assignment{}, differ), map[string]string{
		"Serial":           "numbers the assignments, and says nothing about what they ask for",
		"Node":             "is the same in all assignments of a node",
		"Timeline":         decided,
		"PromoteLSN":       decided,
		"StartPermit":      decided,
		"RestartedInPlace": decided,
	})
}

// TestEveryFieldOfAReportWakesTheLeader finds fields that Significant forgets: the leader would
// act on a change of such a field only when it next looks at everything.
func TestEveryFieldOfAReportWakesTheLeader(t *testing.T) {
	const (
		moves    = "changes all the time"
		shown    = "is shown to people, and no decision depends on it"
		together = "changes only together with another field that counts"
	)
	reconciletest.CheckFieldList(t, reconciletest.CountingFields(state.Report{}, state.Significant), map[string]string{
		"Node":                     "is the same in all reports of a node",
		"Ramd":                     together,
		"SincePreviousLeader":      moves,
		"SuperuserRole":            shown,
		"WatchesSpec":              "is the same as long as a ramd runs",
		"FreeSpace":                moves,
		"Pooler.Clients":           moves,
		"Pooler.Waiting":           moves,
		"Pooler.Connections":       moves,
		"Pooler.LongestWait":       moves,
		"Pooler.Server":            shown,
		"Pooler.Version":           shown,
		"ReadPooler.Clients":       moves,
		"ReadPooler.Waiting":       moves,
		"ReadPooler.Connections":   moves,
		"ReadPooler.LongestWait":   moves,
		"ReadPooler.Server":        shown,
		"ReadPooler.Version":       shown,
		"SlowBalancers":            shown,
		"FileSystems":              "counts only when a disk gets full or has room again",
		"UnknownFor":               moves,
		"SinceArchiveFetch":        moves,
		"Remains":                  together,
		"Kept":                     shown,
		"PromotedByHand":           "counts when there is something or nothing any more",
		"Activity.Done":            moves,
		"Activity.Total":           shown,
		"Activity.For":             moves,
		"Problem.Attempts":         moves,
		"Problem.RetryIn":          moves,
		"Job.Phase":                shown,
		"Job.Done":                 moves,
		"Job.Total":                shown,
		"Job.For":                  moves,
		"Job.Error":                together,
		"Job.Result":               together,
		"Archive":                  shown,
		"UnusableBackups":          shown,
		"Server.LSN":               moves,
		"Server.ReplayLSN":         moves,
		"Server.ReplayPaused":      "counts only after seconds without a stream",
		"Server.ReplayedAt":        moves,
		"Server.OldestWAL":         moves,
		"Server.AwaitedWAL":        moves,
		"Server.Size":              moves,
		"Server.DatabaseSizes":     moves,
		"Server.StartedAt":         together,
		"Server.Version":           together,
		"Server.SwitchPoint":       together,
		"Server.Transactions":      shown,
		"Server.Programs":          shown,
		"Server.Senders.SentLSN":   moves,
		"Server.Senders.FlushLSN":  "counts only when it passes SyncEffectiveLSN",
		"Server.Senders.ReplayLSN": moves,
		"Server.Senders.ReplayLag": moves,
		"Server.Senders.SyncState": shown,
		"Server.Slots.Active":      shown,
		"Server.Slots.RestartLSN":  moves,
		"Server.Slots.Synced":      shown,

		"Server.LogicalSlots.Active":     shown,
		"Server.LogicalSlots.RestartLSN": moves,
		"Server.LogicalSlots.Synced":     shown,
	})
}
