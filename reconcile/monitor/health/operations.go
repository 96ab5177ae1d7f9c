package health

import (
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
)

const notifyFailing state.ConditionCode = "notify_failing"

// The conditions that a major upgrade leaves to the operator.
const (
	UpgradeNotFinalized state.ConditionCode = "upgrade_not_finalized"
	RepairNeeded        state.ConditionCode = "repair_needed"
)

// operationRules are mostly states that an operator has requested, and must not forget.
var operationRules = []rule{
	{
		code:      "node_reserved",
		meaning:   "Notice: a host may go down, so no other server is restarted.",
		remedy:    "None. If the host is not going to reboot, run `ramctrl nodes reserve NODE --release`.",
		onCluster: checkReservation,
	},
	{
		code:      "paused",
		meaning:   "Notice: the cluster is paused, and does not fail over.",
		remedy:    "Review `ramctrl plan`, and run `ramctrl resume`.",
		onCluster: checkPause, beforeSpec: true,
	},
	{
		code:      "restore_in_progress",
		meaning:   "Notice: a restore is in progress.",
		remedy:    "Await or cancel the operation; `ramctrl operation list` shows it.",
		onCluster: checkRestore,
	},
	{
		code:      UpgradeNotFinalized,
		meaning:   "Notice: a standby stays on the old major version.",
		remedy:    "When you are satisfied with the new version, run `ramctrl upgrade finalize`.",
		onCluster: checkUpgrade,
	},
	{
		code: RepairNeeded,
		meaning: "A major upgrade may have left [indexes or stored values " +
			"wrong](upgrades.md#results-that-differ-between-versions).",
		remedy:    "[Repair the objects, or acknowledge them](upgrades.md#results-that-differ-between-versions).",
		onCluster: checkRepairs,
	},
	{
		code:    notifyFailing,
		meaning: "The receiver of a `notify` block does not accept messages.",
		remedy: "`ramctrl tools notify test` shows the receiver's response. The latest events are delivered once it " +
			"works.",
	},
}

func checkPause(c *cluster) List {
	p := c.rec.Pause
	if p == nil {
		return nil
	}
	text := "paused by " + p.By
	if p.Reason != "" {
		text += " (" + p.Reason + ")"
	}
	return notice(text+": nothing is changed and no failover happens until ramctrl resume", "")
}

func checkReservation(c *cluster) List {
	r := c.rec.Reservation
	if r == nil {
		return nil
	}
	return notice(fmt.Sprintf("%s, as reserved by %s", r, r.By),
		fmt.Sprintf("if it is not going to reboot, run ramctrl nodes reserve %s --release", r.Node))
}

// checkRestore describes a restore that has stopped writes, or prepares its copy while the cluster still serves.
func checkRestore(c *cluster) List {
	const discarded = "writes are accepted, but are discarded when it is committed"
	if offline, stopsWrites := restore.StopsWrites(c.rec); stopsWrites {
		return notice(fmt.Sprintf("THE CLUSTER IS BEING RESTORED to %s on node %s, and accepts no writes until that is done",
			offline.Source.Target, offline.Node), "")
	}
	if p, staged := restore.Uncommitted(c.rec); staged {
		return notice(fmt.Sprintf("A RESTORE to %s IS IN PROGRESS: %s", p.Source.Target, discarded),
			fmt.Sprintf("see ramctrl operation show %d", c.rec.ActiveOperation(restore.Name).ID))
	}
	return nil
}

func checkUpgrade(c *cluster) List {
	deadline := majorupgrade.Deadline(c.rec)
	// There is a deadline only while a standby, the fallback, is kept on the old version for a rollback.
	if deadline.IsZero() {
		return nil
	}
	u := c.rec.Upgrade
	return notice(fmt.Sprintf("reduced redundancy: standby %s stays on PostgreSQL %d until %s, receives no writes and "+
		"cannot be promoted", u.Fallback, u.From.Version, deadline.UTC().Format(time.RFC3339)),
		"run ramctrl upgrade finalize to upgrade it now, or ramctrl upgrade rollback to return to it")
}

// checkRepairs describes the first objects that a major upgrade may have left wrong.
func checkRepairs(c *cluster) List {
	const maxShown = 3
	repairs := c.rec.Repairs
	if len(repairs) == 0 {
		return nil
	}
	var parts []string
	for _, repair := range repairs[:min(len(repairs), maxShown)] {
		parts = append(parts, majorupgrade.DescribeRepair(repair, c.rec, c.obs))
	}
	if more := len(repairs) - maxShown; more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", more))
	}
	return warning("queries may return wrong results after the major upgrade: "+strings.Join(parts, "; "),
		"ramctrl upgrade acknowledge lists the objects that need a manual repair, and can accept them as they are")
}

// OfReceiver returns the condition of a notify block whose deliveries fail. Only the notifier has that state, so Of does
// not return it, and it causes no further message.
func OfReceiver(name string, waiting int, since time.Time, cause string) state.Condition {
	return state.Condition{
		Code: notifyFailing, Subject: name, Severity: state.Warning, Since: since.UTC(),
		Message: fmt.Sprintf("notify %s could not deliver %s: %s", name, state.Count(waiting, "event"), cause),
		Remedy:  "test it with ramctrl tools notify test " + name,
	}
}
