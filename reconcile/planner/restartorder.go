package planner

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// restartPlanner plans restarts and their order, and withholds the settings that depend on that order (see
// nextAssignment). Nodes must be planned in the order in which they restart, and then orderSteps must be called.
type restartPlanner struct {
	*cluster
	out     *builder
	targets *assigner
	// primaryFirst is set when the primary is restarted before the standbys, not after them.
	primaryFirst bool

	standbyRestarts []string            // IDs of the standbys' restart steps, in order
	restartsNow     []string            // IDs of restart steps that begin now; at most one
	laterRestarts   []Step              // restarts of nodes that have to be cloned first
	heldConfigs     []string            // IDs of configure steps that wait for a restart of another node
	held            map[string][]string // IDs of restart steps that wait for a node, by its name
	awaitingReplay  []string            // standbys whose configure step waits only for WAL that they have yet to replay

	// These lists are nil until they are first needed.
	unhealthyNodes  []string // nodes with data that are not healthy, by node ID
	restartingNodes []string // nodes whose requested restart is not complete, by node ID
	notServingNodes []string // see anotherNotServing
}

// delayConfigure records that the configure step of a node waits for the restart of another node or, with
// awaitsReplay, for the replay of that restart's WAL.
func (d *restartPlanner) delayConfigure(node string, awaitsReplay bool) {
	d.heldConfigs = append(d.heldConfigs, state.StepConfigure.ID(node))
	if awaitsReplay {
		d.awaitingReplay = append(d.awaitingReplay, node)
	}
}

// addAfterClones queues the restart of a node that is cloned first. orderSteps adds it to the plan.
func (d *restartPlanner) addAfterClones(s Step) { d.laterRestarts = append(d.laterRestarts, s) }

// scheduleRestart makes a step that stops the server of n wait until the step may begin. ramd stops no server while
// another server is being restarted, is not healthy or rejects new connections, or while another host may go down. Nor
// does it stop a standby while commits would then need another standby that is still catching up.
func (d *restartPlanner) scheduleRestart(n spec.Node, s *Step) {
	if s.change == nil {
		s.After = append(s.After, d.restartsBefore(n, *s)...)
		return
	}
	if !d.obs.Nodes[n.Name].Reachable {
		s.WaitingFor = ramdToRespond(n.Name)
		s.change = nil
		return
	}
	other := d.anotherRestarting(n.Name)
	notServing := ""
	awaitsReservation := false
	// other becomes the node for which the step waits; empty for none.
	switch {
	case n.Name == d.primary.Name && d.lacksOwnAddress(n):
		// No standby can become healthy, or complete its own restart, before this one.
		other = ""
		s.After = append(s.After, d.restartsNow...)
	case n.Name == d.primary.Name, d.healthy(n):
		s.After = append(s.After, d.restartsBefore(n, *s)...)
		other = cmp.Or(other, d.anotherUnhealthy(n.Name))
		notServing = d.anotherNotServing(n.Name)
		awaitsReservation = d.rec.ReservedForOther(n.Name)
	default:
		// The server is unhealthy itself and may need this restart to recover. Waiting for other unhealthy servers
		// could deadlock. So could waiting for another restart, which ends only when that server streams.
		if d.streamRepair(n.Name) != "" {
			other = ""
		}
		s.After = append(s.After, d.restartsNow...)
	}
	if d.rec.OnOldVersion(other) && len(loadableSlots(d.rec.Assignments[n.Name], d.obs.Nodes[n.Name].Report)) > 0 {
		other = "" // until then, a failover would lose the slots
	}
	joining := ""
	if len(s.After) == 0 {
		joining = d.awaitedSyncStandby(n)
	}
	switch {
	case d.rec.OnOldVersion(other):
		// A major upgrade keeps that standby on the old version, where it cannot stream.
		s.WaitingFor = "the major upgrade to be finalized (ramctrl upgrade finalize)"
		s.awaitsFinalize = true
		s.change = nil
	case other != "":
		d.held[other] = append(d.held[other], s.ID)
		s.WaitingFor = fmt.Sprintf("node %s to be healthy, because only one server may be down at a time", other)
		s.change = nil
	case awaitsReservation:
		s.WaitingFor = reservationToEnd(d.rec)
		s.change = nil
	case notServing != "":
		s.WaitingFor = nodeToServe(notServing)
		s.change = nil
	case d.rec.Assignments[joining].HasWALStore():
		s.WaitingFor = fmt.Sprintf("witness %s to confirm commits", joining)
		s.change = nil
	case joining != "":
		s.WaitingFor = state.StandbyToCatchUp(joining)
		s.change = nil
	case n.Name == d.primary.Name && !d.out.isPreview() && d.obs.Postponed.Waits(d.obs.Now): // a new spec is attempted immediately
		// The last attempt to stop the primary was aborted, for example because transactions were still open.
		s.WaitingFor = fmt.Sprintf("the retry at %s, because %s",
			d.obs.Postponed.Until.UTC().Format(time.RFC3339), d.obs.Postponed.Reason)
		s.change = nil
	case len(s.After) > 0, s.elective && d.out.closedWindow() != nil:
		// It does not begin now, so the restart of an unhealthy server need not wait for it.
	default:
		d.restartsNow = append(d.restartsNow, s.ID)
	}
}

// awaitedSyncStandby returns a standby that must catch up before the healthy standby n may stop, or an empty string.
// The returned standby streams but cannot confirm commits yet, and commits would block without it while n is down. A
// standby that has just been cloned, upgraded or restarted confirms commits only once it is in the sync set and its WAL
// sender has left the catchup state. A standby that lags, and a WAL witness that is down, are awaited too.
//
// See https://www.postgresql.org/docs/current/warm-standby.html#SYNCHRONOUS-REPLICATION-HA.
func (d *restartPlanner) awaitedSyncStandby(n spec.Node) (awaited string) {
	set := d.rec.Sync.Target()
	senders := d.obs.Nodes[d.primary.Name].Report.Server.Senders
	if !slices.Contains(set.Members, n.Name) || !d.healthy(n) {
		return ""
	}
	confirming := 0
	for _, name := range d.fullSyncSet().Members {
		caughtUp := func(s pg.WALSender) bool { return s.Application == pg.ApplicationName(name) && s.State == "streaming" }
		switch {
		case d.rec.Assignments[name].HasWALStore() && !d.obs.Nodes[name].Reachable:
			awaited = cmp.Or(awaited, name)
		case name == n.Name || !d.canJoinSyncSet(name):
			// It neither confirms commits while n is down, nor is about to.
		case !slices.Contains(set.Members, name), !slices.ContainsFunc(senders, caughtUp), d.obs.Lags(d.rec, name):
			awaited = cmp.Or(awaited, name)
		default:
			confirming++
		}
		if confirming >= set.K {
			return ""
		}
	}
	return awaited
}

// restartsBefore returns the IDs of the restart steps that directly precede step s of node n. Standbys restart one at a
// time, and the primary restarts before or after all of them. A step that is not elective does not wait for restarts
// that are deferred to a maintenance window.
func (d *restartPlanner) restartsBefore(n spec.Node, s Step) []string {
	relevant := func(ids ...string) []string {
		return slices.DeleteFunc(d.out.planned(ids...), func(id string) bool { return !s.elective && d.out.isDeferred(id) })
	}
	standbys := relevant(d.standbyRestarts...)
	switch {
	case n.Name == d.primary.Name:
		return standbys
	case len(standbys) > 0:
		return standbys[len(standbys)-1:]
	}
	return relevant(state.StepRestart.ID(d.primary.Name))
}

// healthy reports whether, as of its last report, a node is a running primary, or a streaming standby whose data is not
// about to be replaced by a clone.
func (d *restartPlanner) healthy(n spec.Node) bool {
	view := d.obs.Nodes[n.Name]
	current := d.rec.Assignments[n.Name]
	if !view.Running() || view.Report.Server.ReplayStuck() || d.receiverHangs(n.Name) {
		return false
	}
	if n.Name == d.primary.Name {
		return true
	}
	// A clone is requested by assigning a higher generation than that of the data directory.
	awaitsClone := view.Report.Data.Generation < current.Data.Generation
	return view.Follows(current) && !awaitsClone
}

// anotherUnhealthy returns the name of an unhealthy node other than the given one, or an empty string. It omits the
// nodes for which a restart of the given node need not wait.
func (d *restartPlanner) anotherUnhealthy(node string) string {
	if d.unhealthyNodes == nil {
		d.unhealthyNodes = []string{}
		for _, n := range d.nodes {
			_, assigned := d.rec.Assignments[n.Name]
			hasServer := assigned && n.HasData()
			if hasServer && !d.healthy(n) && !d.firstCloneFails(n) {
				d.unhealthyNodes = append(d.unhealthyNodes, n.Name)
			}
		}
	}
	return d.firstToAwait(d.unhealthyNodes, node)
}

// firstCloneFails reports whether a node's first clone is failing. Nothing depends on such a node, so restarts do
// not wait for it.
func (d *restartPlanner) firstCloneFails(n spec.Node) bool {
	view := d.obs.Nodes[n.Name]
	failsWithoutData := view.Reachable && view.Report.Problem != nil && view.Report.Data.State == pg.DirAbsent
	return failsWithoutData && !d.inSyncSet(n.Name)
}

// anotherRestarting returns a node other than the given one whose requested restart is not complete, or an empty
// string.
func (d *restartPlanner) anotherRestarting(node string) string {
	if d.restartingNodes == nil {
		d.restartingNodes = []string{}
		for _, n := range d.nodes {
			view := d.obs.Nodes[n.Name]
			current := d.rec.Assignments[n.Name]
			if view.Report.AwaitsRestart(current) || d.restartInProgress(n, view, current) {
				d.restartingNodes = append(d.restartingNodes, n.Name)
			}
		}
	}
	return d.firstToAwait(d.restartingNodes, node)
}

// firstToAwait returns the first of names for which a restart of the given node has to wait, or an empty string. It
// skips lost standbys that the cluster can do without.
func (d *restartPlanner) firstToAwait(names []string, node string) string {
	for _, name := range names {
		if name != node && !d.restartsWithout(node, name) {
			return name
		}
	}
	return ""
}

// orderSteps adds the restarts of nodes that are cloned first, and the dependencies on steps that were planned later. A
// restart waits for clones in progress, because the restart might stop the server that they copy from, unless it lets a
// standby stream again. A configure step in heldConfigs waits for the restart on which it depends.
func (d *restartPlanner) orderSteps() {
	var copies []string
	for _, s := range d.out.plan.Steps {
		if s.Kind == state.StepClone && len(s.After) == 0 && s.WaitingFor == "" {
			copies = append(copies, s.ID)
		}
	}
	restart := state.StepRestart.ID(d.primary.Name)
	for _, s := range d.laterRestarts {
		s.After = append(s.After, d.out.planned(restart)...)
		d.out.addStep(s)
	}
	for i := range d.out.plan.Steps {
		s := &d.out.plan.Steps[i]
		switch {
		case s.Kind == state.StepRestart && s.change != nil && d.streamRepair(s.Node) == "":
			s.After = append(s.After, copies...)
		case slices.Contains(d.heldConfigs, s.ID) && s.WaitingFor == "":
			before := fmt.Sprintf("node %s to apply this change first", d.primary.Name)
			s.After = d.out.planned(restart)
			if s.Node == d.primary.Name {
				s.After = d.out.planned(d.standbyRestarts...)
				before = "the standbys to apply this change first"
			}
			if len(s.After) == 0 {
				s.WaitingFor = before
			}
		}
	}
}

// reservationToEnd is the Step.WaitingFor of a step that would stop a healthy server while another host may go down.
func reservationToEnd(rec *state.Record) string {
	return fmt.Sprintf("the reservation of node %s to end, because its host may go down", rec.ReservedNode())
}
