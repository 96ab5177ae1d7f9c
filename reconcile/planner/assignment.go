package planner

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/operation/tlsrollout"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// assigner computes target assignments. It neither reads nor changes the plan.
type assigner struct {
	*cluster
	preview bool // the spec has not been accepted yet
	// slots lists the physical replication slots, sorted by name: one for each member with data, and those that the
	// spec declares.
	slots []memberSlot
	// absentSlots is the Config.AbsentSlots of all nodes.
	absentSlots []string
	// hbaFor lists the nodes that pg_hba.conf admits. hba caches its lines by TLS phase; they are the same on all
	// nodes.
	hbaFor *spec.Cluster
	hba    map[state.TLSPhase][]string
	tls    tlsrollout.Rollout
}

// targetAssignment returns the assignment that the node will have when the plan is complete. Its serials are still
// those of the current assignment.
func (d *assigner) targetAssignment(n spec.Node) state.Assignment {
	current := d.rec.Assignments[n.Name]
	target := state.Assignment{
		Serial: current.Serial, Node: n.Name, Term: max(d.rec.Term, 1), SystemID: d.rec.SystemID,
		Restart: current.Restart, Task: d.rec.UpgradeTask(),
		Data: state.Data{Generation: current.Data.Generation, MovedFrom: current.Data.MovedFrom},
		Config: state.Config{
			Server:      state.ServerOf(d.desired, n),
			Settings:    d.settingsFor(n),
			Ident:       d.hbaFor.Postgres.Ident,
			DriftPolicy: d.desired.Drift.Policy(),
			TLSCAFile:   tlsrollout.CAFile(d.desired),
		},
	}
	if current.Adoption() != nil {
		// The server existed before ram managed it. It keeps only the transitional arrangements that it still needs.
		target.Data.Origin = adopt.Remaining(d.operationInput(), n, current, d.readyToClone(n.Name))
	}
	d.setTLS(&target, d.tls.Next)
	d.assignSlots(&target, n, current)
	if n.Name == d.primary.Name && d.rec.SystemID != 0 {
		target.Server.DataDir = current.Server.DataDir // only a standby can be cloned to a new path
	}
	if previous := current.Server.DataDir; current.Role() != "" && previous != target.Server.DataDir {
		target.Data.MovedFrom = &previous
	}
	if r := d.obs.Nodes[n.Name].Report; rejectedSettings(r, current) != nil {
		target.Restart = r.WithdrawnRestart(target) // the node skips this restart
	}
	if n.Name == d.primary.Name {
		target.Duty = state.Primary{Branched: current.KeepsOwnHistory()}.Duty()
		finished := d.obs.Nodes[n.Name].Report.HasFinished(current)
		// After a major upgrade, the primary creates the logical slots that pg_upgrade has discarded.
		was := current.Upgrade()
		task := target.Upgrade()
		if was != nil && task != nil && !finished {
			task.Slots = was.Slots // it may not have created them yet
		}
		// Only a decision about the primary, such as a failover, changes its permit to start.
		target.Grant = current.Grant
		target.Data.Source = state.RestoreFrom(current.Restore())
		pgconf.SetSyncSet(target.Settings, d.rec.Sync.Target())
		if target.Adoption() != nil && target.Adoption().SyncStandbys > 0 {
			// Until the first sync set, commits on an adopted primary wait for standbys of any name.
			pgconf.KeepSynchronous(target.Settings, target.Adoption().SyncStandbys)
		}
		return target
	}
	if n.Promotable() {
		// The first commit after a promotion must wait already, so the standby gets its future sync set in advance.
		pgconf.SetSyncSet(target.Settings, failover.AllSyncCandidates(d.topology(), n.Name))
	} else {
		pgconf.SetSyncSet(target.Settings, state.SyncSet{})
	}
	// The flag stays for the term, because a server that has stopped for the rewind no longer shows its divergence.
	rewindAssigned := current.Duty.Follow.Rewind && current.Term == target.Term
	target.Duty = state.Follow{
		Rewind:       rewindAssigned || d.diverged(n.Name),
		FinishReplay: d.mustFinishReplay(n.Name),
	}.Duty()
	d.setUpstream(&target, d.upstreamNow(n))
	if n.Delay != 0 && !d.inSyncSet(n.Name) { // a failover may need the promise of a member, and so its replay
		target.Delay = n.Delay
	}
	_, target.StopReceiver = d.rec.StoppedReplication[n.Name]
	switch {
	case current.Data.Spooled(): // failover.Decide ends a spool
		target.Data.State = state.DataSpooled
		if !target.StopReceiver {
			target.Duty.Follow.Spool = current.Duty.Follow.Spool
		}
	case current.Data.CatchingUp() && !d.caughtUp(n.Name), hasDamagedWAL(d.obs.Nodes[n.Name], current):
		// It may lack commits that it has acknowledged, so a failover must not rely on it (S2).
		target.Data.State = state.DataCatchingUp
	}
	return target
}

// memberSlot is the replication slot of a node or, if node is empty, of an external consumer.
type memberSlot struct{ node, slot string }

// collectSlots sets slots and absentSlots. A removed node keeps its slot until it has stopped or is given up.
func (d *assigner) collectSlots() {
	for _, n := range d.nodes {
		if n.StoresWAL() && d.isMember(n.Name) && !d.slotFillsDisk(n.Name) {
			d.slots = append(d.slots, memberSlot{n.Name, pg.SlotName(n.Name)})
		}
	}
	for _, name := range d.removedNodes() {
		if !d.canBeDropped(name) {
			d.slots = append(d.slots, memberSlot{name, pg.SlotName(name)})
		}
	}
	for _, s := range d.desired.Slots {
		switch {
		case s.Logical():
			// assignSlots handles these.
		case d.staysAbsent(s.Name):
			// It was dropped manually, and the drift policy keeps that change.
			d.absentSlots = append(d.absentSlots, s.Name)
		default:
			d.slots = append(d.slots, memberSlot{"", s.Name})
		}
	}
	slices.SortFunc(d.slots, func(a, b memberSlot) int { return strings.Compare(a.slot, b.slot) })
}

// slotFillsDisk reports whether the unused slot of a node in a passive site endangers the active site: it retains more
// WAL than is free on a nearly full disk for WAL. The slot is then dropped, and created again at the current
// position. The node later catches up from the archive, or is cloned.
func (d *assigner) slotFillsDisk(node string) bool {
	if !d.rec.Passive(node) {
		return false
	}
	primary := d.obs.Nodes[d.primary.Name].Report.Server
	slot, found := slotOf(primary, node)
	if !found || slot.Active || slot.RestartLSN == 0 {
		return false
	}
	tooSmall := func(f state.FileSystem) bool {
		return slices.Contains(f.Contents, state.UseWAL) && !f.HasRoom() && f.Free < slot.RestartLSN.Behind(primary.LSN)
	}
	return slices.ContainsFunc(d.desired.SiteNodes(d.primary.Site), func(n spec.Node) bool {
		return slices.ContainsFunc(d.obs.Nodes[n.Name].Report.FileSystems, tooSmall)
	})
}

// slotsFor returns the replication slots of a node. Every possible upstream has one for each other member with data.
// If the current assignment has the same slots, as is usual, its slice is returned to avoid an allocation.
func (d *assigner) slotsFor(n spec.Node) []string {
	if !d.topology().KeepsSlots(n, d.primary.Name) {
		return nil
	}
	current := d.rec.Assignments[n.Name].Slots
	i := 0
	for _, s := range d.slots {
		if s.node == n.Name {
			continue
		}
		if i >= len(current) || current[i] != s.slot {
			return d.slotsExcept(n.Name)
		}
		i++
	}
	return current[:i:i]
}

func (d *assigner) slotsExcept(node string) []string {
	names := make([]string, 0, len(d.slots))
	for _, s := range d.slots {
		if s.node != node {
			names = append(names, s.slot)
		}
	}
	return names
}

// assignSlots adds the replication slots to a target assignment: those for the other nodes, and those that the spec
// declares for external consumers.
func (d *assigner) assignSlots(a *state.Assignment, n spec.Node, current state.Assignment) {
	a.Slots = d.slotsFor(n)
	a.DropUndeclaredSlots = d.desired.Replication.DropUndeclaredSlots
	for _, s := range d.desired.Slots {
		if s.Logical() {
			a.LogicalSlots = append(a.LogicalSlots, s)
		}
	}
	a.AbsentSlots = d.absentSlots
	switch {
	case n.Name == d.primary.Name:
		a.ProtectedSlots = d.rec.Slots.Protected()
	case n.Promotable():
		// A protected slot is a logical slot that must survive a failover, so every possible primary has a copy.
		a.ProtectedSlots = d.rec.Slots.Lasting().Protected()
	}
	a.DropSlots = slices.Concat(d.noLongerDeclared(*a, current), d.logicalSlotsToDrop(*a, current))
	slices.Sort(a.DropSlots)
	a.DropSlots = slices.Compact(a.DropSlots)
}

// logicalSlotsToDrop returns the logical slots that a node drops because of their state in the cluster. The primary
// drops those that were discarded, and unusable ones that are being reset. A standby drops its copies of the slots that
// its target assignment a no longer protects. Names with pg.SlotPrefix belong to ram's own slots.
func (d *assigner) logicalSlotsToDrop(a, current state.Assignment) (names []string) {
	server := d.obs.Nodes[a.Node].Report.Server
	if a.Node == d.primary.Name {
		return d.rec.Slots.ToDrop(server)
	}
	for _, s := range current.ProtectedSlots {
		names = append(names, s.Name)
	}
	for _, s := range d.rec.Slots { // a previous primary has slots that it was not assigned
		if _, found := server.LogicalSlot(s.Name); found && s.State != state.SlotProtected {
			names = append(names, s.Name)
		}
	}
	return slices.DeleteFunc(append(names, d.slotsToDrop(current)...), func(name string) bool {
		return a.Protects(name) || slices.Contains(a.Slots, name) || strings.HasPrefix(name, pg.SlotPrefix)
	})
}

// noLongerDeclared returns the slots that the spec no longer declares and that may still exist on the node. It compares
// the target assignment a with the current one, and includes the slots that standbys used before their adoption.
func (d *assigner) noLongerDeclared(a, current state.Assignment) []string {
	var logical, names []string
	for _, s := range current.LogicalSlots {
		logical = append(logical, s.Name)
	}
	beforeAdoption := adopt.PreviousSlots(d.desired, d.rec, d.obs, d.primary.Name, current.Node)
	// Once the primary has dropped a slot, a client may create another with that name.
	earlier := slices.DeleteFunc(slices.Clone(d.slotsToDrop(current)), func(name string) bool {
		s, known := d.rec.Slots.Named(name)
		if !known {
			return false
		}
		return !s.Declared || d.obs.Nodes[current.Node].HasApplied(current)
	})
	for _, list := range [][]string{current.Slots, logical, earlier, beforeAdoption} {
		for _, name := range list {
			if !strings.HasPrefix(name, pg.SlotPrefix) && !a.Declares(name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// slotsToDrop returns the DropSlots of an assignment that may still exist.
func (d *assigner) slotsToDrop(current state.Assignment) []string {
	view := d.obs.Nodes[current.Node]
	if !view.HasApplied(current) {
		return current.DropSlots
	}
	s := view.Report.Server
	return slices.DeleteFunc(slices.Clone(current.DropSlots), func(name string) bool {
		return !slices.ContainsFunc(slices.Concat(s.Slots, s.LogicalSlots), func(have pg.Slot) bool { return have.Name == name })
	})
}

// setTLS sets the TLS phase of an assignment and the matching lines of pg_hba.conf.
func (d *assigner) setTLS(a *state.Assignment, phase state.TLSPhase) {
	if d.hba[phase] == nil {
		poolers := d.rec.PoolerAdmission
		if d.preview {
			poolers = state.PoolerAdmissionFor(d.hbaFor)
		}
		lines := pgconf.HBAFor(d.hbaFor, phase, poolers)
		if d.hasPlainDefaults() {
			lines = append(lines, pgconf.PlainHBA()...)
		}
		d.hba[phase] = state.Intern(lines, d.rec.Assignments[d.rec.Primary].HBA)
	}
	a.TLS = phase
	a.HBA = d.hba[phase]
}

// differsInTLS reports whether next differs from target only in what the TLS rollout withholds: its next phase, and the
// certificates of a new CA.
func (d *assigner) differsInTLS(next, target state.Assignment) bool {
	d.setTLS(&target, d.tls.Now)
	if d.tls.KeepsCA {
		tlsrollout.KeepCA(&target, next)
	}
	return next.Equal(target)
}

// mustFinishReplay returns Follow.FinishReplay for a standby. PostgreSQL connects to its upstream only after it has
// replayed its local WAL, so a standby whose replay is paused, delayed, blocked or stuck never reconnects. ram does
// not intervene as long as other standbys confirm the commits.
func (d *assigner) mustFinishReplay(name string) bool {
	view := d.obs.Nodes[name]
	current := d.rec.Assignments[name]
	if current.Data.Spooled() {
		return current.Duty.Follow.FinishReplay // the spool implies it
	}
	_, stopped := d.rec.StoppedReplication[name]
	replays := view.Reachable && view.Report.Server.Replaying()
	if stopped || !replays || !d.isPromotable(name) {
		return false
	}
	// Once it is set, the flag stays until the replay has ended.
	return current.FinishesReplay() || d.commitsAreStuck()
}

func (d *assigner) isPromotable(name string) bool {
	if d.rec.Spec == nil {
		return false
	}
	n, inSpec := d.rec.Spec.Node(name)
	return inSpec && d.rec.Topology().MayPromote(n)
}

// operationInput returns the input of an operation, without Operation and Busy.
func (d *assigner) operationInput() operation.Input {
	return operation.Input{
		Spec: d.desired, Written: d.written, Record: d.rec, Observed: d.obs, Preview: d.preview, Primary: d.primary,
		Planner: operation.Planner{
			TargetAssignment: d.targetAssignment, NextSerial: d.nextSerial, StreamLost: d.streamLost,
			StandbyLost: d.standbyLost, Settings: d.settingsOf, SettingValue: d.settingValue,
		},
	}
}
