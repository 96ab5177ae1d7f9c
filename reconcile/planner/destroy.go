package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// markDestructiveChanges sets Change.Destroys where accepting the spec destroys something that no step shows.
//
// Approval is checked once, when the spec is accepted, but the leader plans further steps later. The need for approval
// must therefore not depend on the steps that are possible now: no steps are planned for a blocked node, or during a
// failover or restore.
func (d *reviewer) markDestructiveChanges() {
	if d.rec.Spec == nil {
		return
	}
	stepsDeferred := !d.rec.Admits(state.ToPlan)
	for i := range d.out.plan.Changes {
		c := &d.out.plan.Changes[i]
		kind, name, _ := strings.Cut(c.Object, " ")
		removed := c.Action == ActionDestroy
		enablesSlotDrops := d.desired.Replication.DropUndeclaredSlots && !d.rec.Spec.Replication.DropUndeclaredSlots
		switch {
		case kind == "slot" && removed && d.hasServers():
			c.Destroys = fmt.Sprintf("replication slot %s, whose consumer loses its position", name)
		case kind == "replication" && d.hasServers() && enablesSlotDrops:
			c.Destroys = "the inactive replication slots on standbys that no slot block declares"
		case kind == "node" && removed && stepsDeferred:
			// Otherwise the step that retires the node shows it.
			if hasData := d.rec.Assignments[name].Data.Generation > 0; hasData {
				c.Destroys = dataOfNode(name)
			}
		case kind == "backup" && !removed:
			b := d.desired.Backups[slices.IndexFunc(d.desired.Backups, func(b spec.Backup) bool { return b.Name == name })]
			_, withoutStep, _ := d.splitPruning(b)
			if stepsDeferred {
				withoutStep = d.pruning(b)
			}
			c.Destroys = cmp.Or(d.destroyedBackups(b, withoutStep), c.Destroys)
		}
	}
	d.markMovedRetention()
}

// markMovedRetention marks changes that apply an existing retention rule to a location whose content is unknown. The
// catalog of that location is read only after the spec is accepted, and the backups that have expired there are then
// deleted.
func (d *reviewer) markMovedRetention() {
	for _, b := range d.desired.Backups {
		i := slices.IndexFunc(d.rec.Spec.Backups, func(old spec.Backup) bool { return old.Name == b.Name })
		if _, known := d.catalog(b.Repository); known || i < 0 || d.rec.SystemID == 0 {
			continue
		}
		object := "backup " + b.Name
		previous := d.rec.Spec.Backups[i].Repository
		if state.RepositoryURL(d.rec.Spec, previous) == state.RepositoryURL(d.desired, b.Repository) {
			continue
		}
		if previous == b.Repository {
			// The backup block is unchanged in this respect, and the repository has a new URL.
			object = "repository " + b.Repository
		}
		// The location differs, so the plan has a change of that object.
		j := slices.IndexFunc(d.out.plan.Changes, func(c Change) bool { return c.Object == object })
		c := &d.out.plan.Changes[j]
		if c.Destroys != "" {
			c.Destroys += "; "
		}
		c.Destroys += fmt.Sprintf("any older backups of %s that the new location already holds (%s)", b.Name, describeKeep(b.Keep))
	}
}

// hasServers reports whether ram manages any server, so that replication slots may exist.
func (d *reviewer) hasServers() bool { return d.rec.SystemID != 0 || d.rec.Primary != "" }

// warnOfArchiveGap warns of a gap in the archived WAL, which a rollback cannot undo.
func (d *reviewer) warnOfArchiveGap(before *spec.Cluster) {
	if d.rec.SystemID == 0 {
		return
	}
	stillGetsWAL := func(repository string) bool {
		archive := d.desired.Archive
		return archive != nil && (archive.Repository == repository || slices.Contains(archive.CopyTo, repository))
	}
	if before.Archive != nil && !stillGetsWAL(before.Archive.Repository) {
		d.out.warn("repository %s gets no more WAL: "+
			"its backups can never be recovered to a later time, even if archiving is resumed", before.Archive.Repository)
	}
}

// dataOfNode describes what the removal of a node destroys. An approval is bound to this text, so it is the same
// whichever step removes the node, and however long the node has been unreachable.
func dataOfNode(name string) string {
	return fmt.Sprintf("the data on node %s (the renamed directory stays on the host)", name)
}
