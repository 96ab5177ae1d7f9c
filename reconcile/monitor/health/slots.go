package health

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

var slotRules = []rule{
	{
		code:      "slot_lost",
		meaning:   "The consumer of a logical slot has missed changes, or cannot continue.",
		remedy:    "[Reset the slot](../slots.md#when-a-slot-is-lost), and have the consumer copy the data again.",
		onCluster: checkLostSlots, reason: state.CodeSlotLost, kind: state.EventSlot,
	},
	{
		code:    "slot_not_copied",
		meaning: "A standby has no copy of a logical slot, or cannot advance its copies.",
		remedy: "`ramctrl plan` shows what the copy waits for. Repair the standby's replication, or raise " +
			"`max_replication_slots`.",
		onCluster: checkSlotCopies, delay: 10 * time.Minute, planned: plannedTransition,
	},
	{
		code:    "slot_unused",
		meaning: "A slot that is neither declared nor in use retains WAL on a standby.",
		remedy:  "[Drop or declare the slot](messages.md#and-no-client-uses-it).",
		onNode:  checkUnusedSlots, delay: longDelay, uncertain: isNotRunning,
	},
}

func checkLostSlots(c *cluster) (found List) {
	for _, s := range c.rec.Slots {
		found = append(found, failure(s.Problem(), "").about(s.Name)...)
	}
	return found
}

// checkSlotCopies reports the standbys that lack a usable copy of a logical slot, or cannot advance their copies.
// Without a copy, a consumer loses its position in a failover. An empty message yields no condition.
func checkSlotCopies(c *cluster) (found List) {
	for _, name := range CopyHolders(c.rec, c.obs) {
		r := c.obs.Nodes[name].Report
		message := ""
		if missing := c.rec.Slots.Lasting().MissingOn(r.Server); len(missing) > 0 {
			message = "it has no copy of " + state.DescribeSlots(missing) + " yet, which a failover to it would lose"
		} else if r.SlotCopies.Problem != "" {
			message = "it retains more and more WAL: " + r.SlotCopies.Problem
		}
		found = append(found, warning(message, "see ramctrl plan").on(name)...)
		if missing := c.rec.Slots.MissingOn(r.Server); message == "" && len(missing) > 0 {
			message = "it gets a copy of " + state.DescribeSlots(missing) + " only after a minute; until then a failover would lose it"
			found = append(found, notice(message, "declare the slot to have it copied at once").on(name)...)
		}
	}
	return found
}

// CopyHolders returns the running standbys that should have copies of the logical slots.
func CopyHolders(rec *state.Record, obs state.Observed) (nodes []string) {
	if len(rec.Slots) == 0 || rec.Releasing() {
		return nil
	}
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		view := obs.Nodes[n.Name]
		runsAsStandby := n.Name != rec.Primary && view.Running() && view.Report.Server.Recovery
		// Only a node that can become the primary needs them. One that a major upgrade has left on the old version
		// cannot.
		if runsAsStandby && n.Promotable() && !rec.OnOldVersion(n.Name) {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

// checkUnusedSlots reports the inactive, undeclared slots of a standby. Typically a client created them while the node
// was the primary, and has since moved to the new primary. On a primary such slots are normal: their client may just be
// restarting.
func checkUnusedSlots(n node) (found List) {
	if !n.view.Running() || !n.view.Report.Server.Recovery {
		return nil
	}
	for _, slot := range n.rec.Assignments[n.name].UndeclaredSlots(n.view.Report.Server) {
		if slot.Active || slot.HeldBytes == 0 {
			continue
		}
		message := fmt.Sprintf("%s slot %s holds %s of WAL, which keeps growing, and no client uses it",
			slot.Kind, slot.Name, slot.HeldBytes.Human())
		remedy := fmt.Sprintf(`on a host, drop it with ramctrl connect psql --node %s `+
			`-- -c "SELECT pg_drop_replication_slot('%s')", or declare it with a slot block in the spec`, n.name, slot.Name)
		found = append(found, warning(message, remedy).about(slot.Name)...)
	}
	return found
}
