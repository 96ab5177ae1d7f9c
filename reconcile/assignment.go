package reconcile

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/operation/tlsrollout"
	"github.com/ramhq/ram/reconcile/pgconf"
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
	a := state.Assignment{
		Serial: current.Serial, Node: n.Name, Term: max(d.rec.Term, 1), SystemID: d.rec.SystemID,
		Restart: current.Restart, Upgrade: d.rec.UpgradeTask(),
		Data: state.Data{Generation: current.Data.Generation, MovedFrom: current.Data.MovedFrom},
		Config: state.Config{
			Server:      state.ServerOf(d.desired, n),
			Settings:    d.settingsFor(n),
			Ident:       d.desired.Postgres.Ident,
			DriftPolicy: d.desired.Drift.Policy(),
			TLSCAFile:   tlsrollout.CAFile(d.desired),
		},
	}
	if current.Adoption != nil {
		a.Adoption = adopt.Remaining(d.operationInput(), n, current, d.readyToClone(n.Name))
	}
	d.setTLS(&a, d.tls.Next)
	d.assignSlots(&a, n, current)
	if n.Name == d.primary.Name && d.rec.SystemID != 0 {
		a.Server.DataDir = current.Server.DataDir // only a standby can be cloned to a new path
	}
	if previous := current.Server.DataDir; current.Role() != "" && previous != a.Server.DataDir {
		a.Data.MovedFrom = &previous
	}
	if r := d.obs.Nodes[n.Name].Report; rejectedSettings(r, current) != nil && r.StartedSerial != 0 {
		a.Restart = min(a.Restart, r.StartedSerial) // the node skips this restart
	}
	if n.Name == d.primary.Name {
		a.Duty = state.Primary{Branched: current.KeepsOwnHistory()}.Duty()
		a.Grant, a.Data.Source = current.Grant, state.RestoreFrom(current.Restore())
		pgconf.SetSyncSet(a.Settings, d.desired, d.rec.Sync.Target())
		if a.Adoption != nil && a.Adoption.SyncStandbys > 0 {
			pgconf.KeepSynchronous(a.Settings, a.Adoption.SyncStandbys)
		}
		return a
	}
	if n.Promotable() {
		pgconf.SetSyncSet(a.Settings, d.desired, failover.AllSyncCandidates(d.desired, n.Name))
	} else {
		pgconf.SetSyncSet(a.Settings, d.desired, state.SyncSet{})
	}
	a.Duty = state.Follow{
		Upstream:     state.UpstreamOf(n.Name, d.primary.Name, d.primary.Host, d.primary.Ports.Postgres),
		Rewind:       current.Duty.Follow.Rewind && current.Term == a.Term || d.diverged(n.Name),
		FinishReplay: d.mustFinishReplay(n.Name),
	}.Duty()
	_, a.StopReceiver = d.rec.StoppedReplication[n.Name]
	a.Data.CatchingUp = current.Data.CatchingUp && !d.caughtUp(n.Name) || hasDamagedWAL(d.obs.Nodes[n.Name], current)
	return a
}

// settingsFor returns the settings of a node, apart from those that depend on its role.
func (d *cluster) settingsFor(n spec.Node) map[string]string { return d.settingsOf(d.desired, n) }

func (d *cluster) settingsOf(c *spec.Cluster, n spec.Node) map[string]string {
	settings := pgconf.SettingsFor(c, n, d.libraries...)
	pgconf.KeepCronDatabase(settings, d.rec.Assignments[d.rec.Primary].Settings, d.libraries)
	pgconf.SetLoginTimeout(settings)
	pgconf.SetForPgraft(settings, c, n)
	return settings
}

// nextAssignment returns the part of the target assignment that the node may have now. The rest is withheld: for
// instance, the primary gets a higher max_connections only after the standbys. A node that is cloned for the first time
// has no earlier settings to keep.
func (d *restartPlanner) nextAssignment(n spec.Node, target state.Assignment) state.Assignment {
	current := d.rec.Assignments[n.Name]
	if d.awaitsSlots(current, target) {
		target.Settings = maps.Clone(target.Settings)
		pgconf.KeepForSlots(target.Settings, current.Settings)
	}
	d.targets.setTLS(&target, d.targets.tls.Now)
	if d.targets.tls.KeepsCA && current.Role() != "" {
		tlsrollout.KeepCA(&target, current)
	}
	next := target
	if n.Name == d.primary.Name {
		if !d.primaryFirst && d.standbysNotReady(target) {
			next.Settings = d.deferRestartSettings(current.Settings, target.Settings)
			next.Server = current.Server
		}
		return next
	}
	next.Settings = maps.Clone(target.Settings)
	if d.primaryFirst && current.Role() == state.RoleStandby {
		next.Settings = d.deferRestartSettings(current.Settings, target.Settings)
		next.Server = current.Server
	}
	d.raiseToMinimums(n, next.Settings)
	next.Duty.Follow.Upstream = state.UpstreamOf(n.Name, d.primary.Name, d.primaryHost(), d.primaryPort(current.Upstream()))
	return next
}

// nextSerial returns the serial of a node's next assignment: the current serial plus one.
//
// A node without an assignment may have been a member before. Its agent, files and server then still show serials from
// that membership. The result exceeds all of those serials, because the agent would ignore an assignment with a lower
// one. For a node with an assignment, the serial in the files is ignored: an interrupted pg_rewind may have left the
// upstream's files there.
func (d *cluster) nextSerial(node string) uint64 {
	if current := d.rec.Assignments[node]; current.Serial > 0 {
		return current.Serial + 1
	}
	r := d.obs.Nodes[node].Report
	return max(r.Serial, r.WrittenSerial, r.LoadedSerial, r.StartedSerial, r.AppliedSerial) + 1
}

func (d *cluster) major() int { return d.desired.Postgres.Version }

// caughtUp reports whether a standby is streaming and has all WAL that it may have acknowledged before this stream
// began. The primary's latest position alone is a moving target: under constant writes a standby may never be seen to
// reach it.
func (d *cluster) caughtUp(node string) bool {
	view, target := d.obs.Nodes[node], d.obs.Nodes[d.primary.Name].Report.Server.LSN
	if view.CatchUpLSN != 0 && view.Report.Serial == d.rec.Assignments[node].Serial {
		target = min(target, view.CatchUpLSN)
	}
	return d.primaryTakesWrites() && d.streamsOnTimeline(node) && view.Report.Server.LSN >= target
}

// diverged reports whether a standby has WAL of an older timeline from beyond the point where
// the primary's timeline branched off. The primary does not have that WAL, so the standby must be
// rewound.
func (d *cluster) diverged(node string) bool {
	view, current := d.obs.Nodes[node], d.rec.Assignments[node]
	up, s := d.obs.Nodes[d.primary.Name].Report.Server, view.Report.Server
	if !d.primaryTakesWrites() || !view.Running() || current.StopReceiver || !s.Recovery || s.Timeline == 0 ||
		s.Timeline >= up.Timeline || s.Receiver.Streaming() {
		return false
	}
	// If the standby is more than one timeline behind, the end of its timeline is unknown here. pg_rewind finds it.
	unknown := s.Timeline+1 < up.Timeline && view.HasApplied(current) && view.Report.Serial == current.Serial &&
		!d.canCatchUpFromArchive(view)
	return s.LSN > up.SwitchPoint || unknown
}

// primaryPort returns the port on which the primary accepts connections now. A standby that switched to a new port too
// early would stop streaming, which would block the primary's restart on that port: a restart requires all standbys to
// be healthy. Until the primary has reported its port, standbys keep the port that they use now.
func (d *restartPlanner) primaryPort(followed *state.Upstream) int {
	current := d.rec.Assignments[d.primary.Name]
	port, err := strconv.Atoi(d.obs.Nodes[d.primary.Name].Report.Server.Settings[pgconf.PortSetting])
	switch {
	case err == nil:
		return port
	case followed != nil && followed.Node == d.primary.Name:
		return followed.Port
	case current.Role() == state.RolePrimary:
		return current.Server.Port
	}
	return d.primary.Ports.Postgres
}

// primaryHost returns the address on which the primary accepts connections now. After a change of address, that is the
// old one until the server is restarted.
func (d *restartPlanner) primaryHost() string {
	if listens := d.obs.Nodes[d.primary.Name].Report.Server.Settings[pgconf.ListenSetting]; listens != "" {
		return pgconf.ReachableAt(listens, d.primary.Host)
	}
	if current := d.rec.Assignments[d.primary.Name]; current.Role() == state.RolePrimary {
		return current.Server.Host
	}
	return d.primary.Host
}

// memberSlot is the replication slot of a node or, if node is empty, of an external consumer.
type memberSlot struct{ node, slot string }

// collectSlots sets slots and absentSlots.
func (d *assigner) collectSlots() {
	for _, n := range d.nodes {
		if !n.Witness && d.isMember(n.Name) {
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
		case d.staysAbsent(s.Name):
			d.absentSlots = append(d.absentSlots, s.Name)
		default:
			d.slots = append(d.slots, memberSlot{"", s.Name})
		}
	}
	slices.SortFunc(d.slots, func(a, b memberSlot) int { return strings.Compare(a.slot, b.slot) })
}

// slotsFor returns the replication slots of a node. Every promotable node has a slot for each other member with data.
// If the current assignment has the same slots, as is usual, its slice is returned to avoid an allocation.
func (d *assigner) slotsFor(n spec.Node) []string {
	if !n.Promotable() && n.Name != d.primary.Name {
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
	a.Slots, a.DropUndeclaredSlots = d.slotsFor(n), d.desired.Replication.DropUndeclaredSlots
	for _, s := range d.desired.Slots {
		if s.Logical() {
			a.LogicalSlots = append(a.LogicalSlots, s)
		}
	}
	a.AbsentSlots = d.absentSlots
	a.DropSlots = d.noLongerDeclared(*a, current)
}

// noLongerDeclared returns the slots that the spec no longer declares and that may still exist on the node.
func (d *assigner) noLongerDeclared(a, current state.Assignment) []string {
	var logical, names []string
	for _, s := range current.LogicalSlots {
		logical = append(logical, s.Name)
	}
	beforeAdoption := adopt.PreviousSlots(d.desired, d.rec, d.obs, d.primary.Name, current.Node)
	for _, list := range [][]string{current.Slots, logical, d.slotsToDrop(current), beforeAdoption} {
		for _, name := range list {
			if !strings.HasPrefix(name, pg.SlotPrefix) && !a.Declares(name) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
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

// awaitsSlots reports whether a node's lower wal_level must be withheld until all logical slots have been dropped.
func (d *cluster) awaitsSlots(current, target state.Assignment) bool {
	if !pgconf.LowersWALLevel(current.Settings, target.Settings) {
		return false
	}
	for _, view := range d.obs.Nodes {
		if len(view.Report.Server.LogicalSlots) > 0 {
			return true
		}
	}
	return false
}
