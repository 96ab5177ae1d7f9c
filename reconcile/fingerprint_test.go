package reconcile_test

import (
	"maps"
	"testing"

	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAPlanIsStaleWhenWhatItDependsOnHasMovedOn(t *testing.T) {
	w := reconciletest.SettledWorld(t, "a b c")
	digest := func(text string) string {
		return reconcile.Diff(w.Record.Spec, w.Record, reconciletest.Observe(t, w, text)).Base.Observed
	}
	before := digest("")
	for _, moved := range []string{
		"b silent", "b silent 1m", "b unheard", "b stopped", "b hung", "c absent", "c foreign", "c other-system", "b idle",
		"b outlived", "b branched", "a runs max_connections=50", "a runs port=1", "b pending work_mem", "b drift work_mem",
		"b problem no space", "b unwritten", "b unsettled", "a slot-lost b", "a slot-dropped b", "b retired",
	} {
		if digest(moved) == before {
			t.Errorf("%s: the plan would still be applied", moved)
		}
	}
	for _, same := range []string{"a lsn 9/0", "b lsn 8/0"} {
		if digest(same) != before {
			t.Errorf("%s: the plan would be refused", same)
		}
	}
	if digest("b problem one") != digest("b problem two") {
		t.Error("the words of a problem make a plan stale")
	}
	w.Rounds(3)
	if digest("") != before {
		t.Error("time alone makes a plan stale")
	}
	// The leader's own report is not sent to it; another leader gets it in JSON.
	obs := reconciletest.Observe(t, w, "")
	v := obs.Nodes["a"]
	v.Report.Server.PendingRestart, v.Report.Drift = []string{}, []state.Drift{}
	obs.Nodes["a"] = v
	if reconcile.Diff(w.Record.Spec, w.Record, obs).Base.Observed != before {
		t.Error("another leader makes a plan stale")
	}
}

// TestAPlanIsStaleWhenAnyFieldOfAReportChanges finds fields that planInputs forgets: a plan
// that was made before a change of such a field would still be applied.
func TestAPlanIsStaleWhenAnyFieldOfAReportChanges(t *testing.T) {
	w := reconciletest.SettledWorld(t, "a b c")
	obs := w.Observed()
	counts := map[string]bool{}
	for _, node := range []string{"a", "b"} { // the primary and a standby
		digest := func(v state.NodeView) string {
			changed := obs
			changed.Nodes = maps.Clone(obs.Nodes)
			changed.Nodes[node] = v
			return reconcile.Diff(w.Record.Spec, w.Record, changed).Base.Observed
		}
		differ := func(before, after state.NodeView) bool { return digest(before) != digest(after) }
		for path, count := range reconciletest.CountingFields(obs.Nodes[node], differ) {
			counts[path] = counts[path] || count
		}
	}
	const (
		unread    = "Diff does not read it"
		concluded = "counts only when it changes what Diff concludes from it"
	)
	reconciletest.CheckFieldList(t, counts, map[string]string{
		"SinceReport":                      concluded,
		"NotSentWALFor":                    concluded,
		"Report.Server.Crashes":            unread,
		"Report.Server.CrashRecoveryFor":   unread,
		"Report.UnknownFor":                unread,
		"Report.WatchesSpec":               unread,
		"Report.KeptDrift.Path":            unread,
		"Report.KeptDrift.Where":           unread,
		"Report.KeptDrift.Have":            unread,
		"Report.KeptDrift.Want":            unread,
		"Report.Node":                      unread,
		"Report.Pooler.Clients":            unread,
		"Report.Pooler.Connections":        unread,
		"Report.Pooler.Held":               unread,
		"Report.Pooler.LongestWait":        unread,
		"Report.Pooler.Port":               unread,
		"Report.Pooler.Problem":            unread,
		"Report.Pooler.Server":             unread,
		"Report.Pooler.Version":            unread,
		"Report.Pooler.Waiting":            unread,
		"Report.PoolerHook.Held":           unread,
		"Report.PoolerHook.Problem":        unread,
		"Report.SlowBalancers":             unread,
		"Report.ReadPooler.Clients":        unread,
		"Report.ReadPooler.Connections":    unread,
		"Report.ReadPooler.Held":           unread,
		"Report.ReadPooler.LongestWait":    unread,
		"Report.ReadPooler.Port":           unread,
		"Report.ReadPooler.Problem":        unread,
		"Report.ReadPooler.Server":         unread,
		"Report.ReadPooler.Version":        unread,
		"Report.ReadPooler.Waiting":        unread,
		"Report.TLSVerified":               "counts only while the other nodes wait for it",
		"Report.Incarnation":               unread,
		"Report.CertificateProblem":        unread,
		"Report.KeyID":                     unread,
		"Report.PreviousKeyID":             unread,
		"Report.Certificates.NotAfter":     unread,
		"Report.Certificates.Expired":      unread,
		"Report.Certificates.File":         unread,
		"Report.Certificates.Use":          unread,
		"Report.Ramd":                      unread,
		"Report.SincePreviousLeader":       unread,
		"Report.SecretsVersion":            "counts only while the secrets are being replaced",
		"Report.RecordFormat":              unread,
		"Report.SuperuserRole":             unread,
		"Report.Serial":                    concluded,
		"Report.StartedSerial":             concluded,
		"Report.UsedStartPermit":           unread,
		"Report.SyncEffectiveLSN":          concluded,
		"Report.SinceArchiveFetch":         concluded,
		"Report.UnresponsiveFor":           unread,
		"Report.SpecFileProblem":           unread,
		"Report.Activity":                  "agents report what they are doing, and a plan stays valid meanwhile",
		"Report.Problem.Text":              "may count attempts",
		"Report.Rejected.Reason":           "is only shown",
		"Report.Problem.Attempts":          unread,
		"Report.Problem.RetryIn":           unread,
		"Report.Job":                       unread,
		"Report.Remains":                   "is only told",
		"Report.Kept":                      unread,
		"Report.PromotedByHand":            "only whether there is something",
		"Report.Archive":                   unread,
		"Report.UnusableBackups":           unread,
		"Report.FreeSpace":                 unread,
		"Report.FileSystems":               unread,
		"Report.Data.Version":              unread,
		"Report.Data.Timeline":             unread,
		"Report.Data.Checkpoint":           unread,
		"Report.Data.ControlState":         "says only whether a stopped server has to be rewound, which its agent does by itself",
		"Report.Data.Standby":              unread,
		"Report.Data.BackupLabel":          "as ControlState",
		"Report.Data.RewoundForTerm":       "as ControlState",
		"Report.Data.NextWAL":              concluded,
		"Report.Server.PID":                unread,
		"Report.Server.Guarded":            unread,
		"Report.Server.Programs.Installed": unread,
		"Report.Server.Programs.Replaced":  unread,
		"Report.Server.Programs.Running":   unread,
		"Report.Server.KillingOrphans":     unread,
		"Report.Server.SwitchPoint":        concluded,
		"Report.Server.LSN":                concluded,
		"Report.Server.AllWALRead":         concluded,
		"Report.Server.ReplayLSN":          concluded,
		"Report.Server.ReplayPaused":       concluded,
		"Report.Server.ReplayPending":      concluded,
		"Report.Server.ReplayedAt":         unread,
		"Report.Server.OldestWAL":          concluded,
		"Report.Server.AwaitedWAL":         concluded,
		"Report.Server.Size":               "is shown as the size of a clone",
		"Report.Server.DatabaseSizes":      unread,
		"Report.Server.StartedAt":          unread,
		"Report.Server.Version":            unread,
		"Report.Server.Transactions":       unread,
		"Report.Server.Receiver.Slot":      unread,
		"Report.Server.Senders":            concluded,
		"Report.Server.LogicalSlots":       "can only refuse a spec, which apply finds out again",
		"Report.Server.Slots.Active":       unread,
		"Report.Server.Slots.Synced":       unread,
		"Report.Server.Slots.RestartLSN":   unread,
		"Report.Server.Slots.WALStatus":    concluded,
	})
}
