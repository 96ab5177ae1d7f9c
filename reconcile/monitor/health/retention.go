package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// checkHorizon reports the oldest holder on each server. If that is a standby's feedback, the same condition of that
// standby names the session or slot behind it.
func checkHorizon(c *spec.Cluster, r state.Report) List {
	h := r.Diagnostics.Horizon
	// The horizon is the object that holds the oldest transaction ID. A young one is normal.
	if h == nil || !h.Old() {
		return nil
	}
	extent := fmt.Sprintf("%d transactions", h.Age)
	if h.Age >= 2e6 {
		extent = fmt.Sprintf("%d million transactions", h.Age/1e6)
	}
	if h.HeldFor >= time.Minute {
		extent += " and at least " + spec.Duration(h.HeldFor.Truncate(time.Minute)).String()
	}
	return warning(fmt.Sprintf("tables grow, because VACUUM has been held back for %s by %s", extent,
		describeHolder(c, r, *h)), "")
}

// describeHolder describes the holder of a server's horizon, and the action that removes it.
func describeHolder(c *spec.Cluster, r state.Report, h pg.Horizon) string {
	switch h.Kind {
	case pg.HorizonSession:
		return fmt.Sprintf("the session with PID %s in database %s (end its transaction, or terminate it with "+
			"pg_terminate_backend)", h.Name, h.Database)
	case pg.HorizonPrepared:
		return fmt.Sprintf("prepared transaction %q in database %s (commit it or roll it back)", h.Name, h.Database)
	case pg.HorizonFeedback:
		return fmt.Sprintf("replication connection %q (end its oldest query, or disconnect it)", h.Name)
	}
	// The remaining kinds are slots.
	slot, slots := pg.Slot{Name: h.Name}, slices.Concat(r.Server.Slots, r.Server.LogicalSlots)
	if i := slices.IndexFunc(slots, func(s pg.Slot) bool { return s.Name == h.Name }); i >= 0 {
		slot = slots[i]
	}
	holder, remedy := describeSlot(c, r, slot)
	// An active slot with hot_standby_feedback only passes on the horizon of a standby, so the remedy lies there.
	switch node := nodeOfSlot(c, slot.Name); {
	case h.Kind != pg.HorizonSlotFeedback || !slot.Active:
	case node != "":
		remedy = "see the same warning of node " + node + " for the cause"
	default:
		remedy = "end the oldest query on the standby that uses it"
	}
	if held := r.Server.HeldBy(slot); held > 0 {
		holder += ", and retains " + held.Human() + " of WAL"
	}
	return fmt.Sprintf("%s (%s)", holder, remedy)
}

// describeSlot describes a slot and its user, and returns the action that makes the slot advance. pg.ConflictSlot is
// PostgreSQL's own, and SQL cannot drop it. An inactive logical slot on a standby may be the copy that ram keeps for a
// failover.
func describeSlot(c *spec.Cluster, r state.Report, s pg.Slot) (holder, remedy string) {
	holder = "replication slot " + s.Name
	switch node := nodeOfSlot(c, s.Name); {
	case s.Name == pg.ConflictSlot && r.Server.Recovery:
		return holder + ", which is left from a time as the primary", "run ramctrl nodes restart " + r.Node
	case s.Name == pg.ConflictSlot:
		return holder + ", which serves the subscriptions with retain_dead_tuples",
			"enable or repair them, or turn that option off"
	case s.Plugin != "" && !s.Active && r.Server.Recovery:
		return holder + ", which may be a copy of the primary's", "start its consumer, or drop it on the primary"
	case node != "" && s.Active:
		return holder + ", which node " + node + " uses", "check why that node lags"
	case node != "":
		return holder + ", which waits for node " + node, "bring that node back, or remove it from the spec"
	case s.Active:
		return holder + ", which is in use", "check why its consumer lags"
	case slices.ContainsFunc(c.Slots, func(declared spec.Slot) bool { return declared.Name == s.Name }):
		return holder + ", which is not in use", "start its consumer, or remove the slot from the spec"
	}
	drop := fmt.Sprintf(`ramctrl connect psql --node %s -- -c "SELECT pg_drop_replication_slot('%s')"`, r.Node, s.Name)
	return holder + ", which is not in use", "start its consumer, or drop it with " + drop
}

// nodeOfSlot returns the node for which ram has created a slot, or an empty string.
func nodeOfSlot(c *spec.Cluster, slot string) string {
	for _, n := range c.Nodes {
		if pg.SlotName(n.Name) == slot {
			return n.Name
		}
	}
	return ""
}

// A slot is reported when it retains a tenth of the file system of pg_wal, within these limits. The lower one is the
// default of max_wal_size.
const minRetainedWAL, maxRetainedWAL pg.Bytes = 1 << 30, 16 << 30

// checkRetainedWAL reports the slots of a primary. The slots that standbys keep for a failover retain the same WAL, and
// checkUnusedSlots covers their other slots.
func checkRetainedWAL(c *spec.Cluster, r state.Report) List {
	limit := maxRetainedWAL
	for _, f := range r.FileSystems {
		if slices.Contains(f.Contents, state.UseWAL) {
			limit = min(max(f.Size/10, minRetainedWAL), maxRetainedWAL)
		}
	}
	slots := slices.DeleteFunc(slices.Concat(r.Server.Slots, r.Server.LogicalSlots), func(s pg.Slot) bool {
		return r.Server.HeldBy(s) < limit
	})
	slices.SortStableFunc(slots, func(a, b pg.Slot) int { return cmp.Compare(a.RestartLSN, b.RestartLSN) })
	var parts []string
	for _, s := range slots[:min(len(slots), 3)] {
		holder, remedy := describeSlot(c, r, s)
		parts = append(parts, fmt.Sprintf("%s of WAL are retained by %s (%s)", r.Server.HeldBy(s).Human(), holder, remedy))
	}
	return warning(strings.Join(parts, "; "), "")
}

// WALHolder is a replication slot or the archive, which keeps a server from removing WAL.
type WALHolder struct {
	// Kind is "slot" or "archive".
	Kind   string
	Holder string
	Bytes  pg.Bytes
	// Remedy is empty if no action is known.
	Remedy string
}

// WALHolders returns the holders of at least one WAL segment on a node, largest first.
func WALHolders(c *spec.Cluster, r state.Report) []WALHolder {
	var holders []WALHolder
	for _, s := range slices.Concat(r.Server.Slots, r.Server.LogicalSlots) {
		holder, remedy := describeSlot(c, r, s)
		if node := nodeOfSlot(c, s.Name); node != "" && r.Server.Recovery && !s.Active {
			// A standby has a slot for every other node, which follows that node's position. It need not be down.
			holder = "replication slot " + s.Name + ", which node " + node + " would use after a failover"
			remedy = ""
		}
		holders = append(holders, WALHolder{Kind: "slot", Holder: holder, Bytes: r.Server.HeldBy(s), Remedy: remedy})
	}
	if a := r.Archive; a != nil {
		h := WALHolder{Kind: "archive", Holder: "the archive, which has not stored it yet", Bytes: a.Bytes}
		if a.Failure != "" {
			h.Remedy = "repair the archive: " + a.Failure
		}
		holders = append(holders, h)
	}
	holders = slices.DeleteFunc(holders, func(h WALHolder) bool { return h.Bytes < max(r.Data.SegmentSize, 1) })
	slices.SortStableFunc(holders, func(a, b WALHolder) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return holders
}
