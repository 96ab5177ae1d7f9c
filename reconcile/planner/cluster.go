package planner

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// cluster is the input of one call of Diff. Its methods are the queries that several passes share; none of them reads
// or changes the plan. Only Diff, newBuilder and planSteps change the input.
type cluster struct {
	// written is the spec as passed to Diff. desired is the spec that is planned for now: it keeps the running major
	// version, a removed primary, and addresses that have yet to change.
	written, desired *spec.Cluster
	rec              *state.Record
	obs              state.Observed
	nodes            []spec.Node // of desired, by ID
	// primary is the current primary or, before there is one, the node that is to become
	// the first primary.
	primary spec.Node
	// libraries is the value of Record.Libraries after desired is accepted.
	libraries []string

	// These cache the results of removedNodes and defaultMinimum, and are nil until the first call.
	removed  []string
	defaults *pg.StandbyMinimum

	tree tree
}

func (d *cluster) setDesired(desired *spec.Cluster) {
	if desired != d.desired {
		d.desired = desired
		d.nodes = spec.NodesByID(desired.Nodes)
	}
}

// topology returns the topology of desired.
func (d *cluster) topology() spec.Topology { return d.rec.TopologyOf(d.desired) }

// firstPrimary usually returns the result of primaryNode. During an adoption, while Record.Primary is unset or not in
// the spec, it returns the node whose existing server is a primary.
func (d *cluster) firstPrimary() spec.Node {
	if _, stays := d.desired.Node(d.rec.Primary); stays || !adopt.Pending(d.rec, d.desired) {
		return primaryNode(d.rec, d.desired)
	}
	for _, n := range d.nodes {
		if data := d.obs.Nodes[n.Name].Report.Data; adopt.Covers(d.rec, d.desired, n, data) && !data.Standby {
			return n
		}
	}
	// No node has reported a primary yet. The empty Record makes primaryNode choose as for a new cluster.
	return primaryNode(&state.Record{}, d.desired)
}

// primaryNode returns the current primary. For a cluster that never had one, it returns the node that will be the first
// primary: the one with the highest priority, with ties going to the lowest ID.
func primaryNode(rec *state.Record, desired *spec.Cluster) spec.Node {
	if rec.Primary != "" {
		primary, _ := desired.Node(rec.Primary)
		return primary
	}
	var first spec.Node
	for _, n := range spec.NodesByID(desired.Nodes) {
		if rec.TopologyOf(desired).MayPromote(n) && (first.Name == "" || n.Priority > first.Priority) {
			first = n
		}
	}
	return first
}

func (d *cluster) isMember(node string) bool {
	_, ok := d.rec.Members[node]
	return ok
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
	return d.obs.Nodes[node].Report.HighestSerial() + 1
}

func (d *cluster) major() int { return d.desired.Postgres.Version }

// RemovalTimeout is how long a node that is no longer in the spec must be unreachable before it is removed without
// confirmation that its PostgreSQL has stopped. If the node has never reported to this Raft leader, the time counts
// from the start of the leadership.
const RemovalTimeout = 30 * time.Second

// removedNodes returns the sorted names of the members that are no longer in the spec, including nodes that are in
// Raft's configuration but not in the cluster state.
func (d *cluster) removedNodes() []string {
	if d.removed != nil {
		return d.removed
	}
	wanted := make(map[string]bool, len(d.nodes))
	for _, n := range d.nodes {
		wanted[n.Name] = true
	}
	d.removed = []string{}
	for name := range d.rec.Members {
		if !wanted[name] {
			d.removed = append(d.removed, name)
		}
	}
	for _, m := range d.obs.Raft {
		if !wanted[m.Name] && !d.isMember(m.Name) {
			d.removed = append(d.removed, m.Name)
		}
	}
	slices.Sort(d.removed)
	return d.removed
}

// RemovedNodes returns the sorted names of the nodes that are no longer in the current spec and have yet to leave the
// cluster.
func RemovedNodes(rec *state.Record, obs state.Observed) []string {
	d := &cluster{rec: rec, obs: obs, nodes: rec.Spec.Nodes}
	return d.removedNodes()
}

// canBeDropped reports whether the other nodes no longer need to keep anything for a removed node, such as its
// replication slot. That is the case if it never had data, has stopped PostgreSQL permanently, has data that belongs to
// another cluster or was not adopted, or has been unreachable for RemovalTimeout.
func (d *cluster) canBeDropped(name string) bool {
	view := d.obs.Nodes[name]
	current := d.rec.Assignments[name]
	data := view.Report.Data
	neverHadData := current.Role() == ""
	retired := current.Role() == state.RoleRetired && view.Report.Retired
	// During a major upgrade, the other system identifier belongs to this cluster too.
	ofAnotherCluster := data.State == pg.DirCluster && data.SystemID != d.rec.SystemID && !d.hasOtherSystem(name)
	unmanaged := data.State == pg.DirForeign || ofAnotherCluster || d.notAdopted(name)
	return neverHadData || retired || unmanaged || removalTimedOut(view)
}

// notAdopted reports whether a node has an externally created server, which is left unchanged when the node is removed.
func (d *cluster) notAdopted(name string) bool {
	r := d.obs.Nodes[name].Report
	return r.Data.NotAdopted(r.Server)
}

func removalTimedOut(v state.NodeView) bool { return !v.Reachable && v.SinceReport >= RemovalTimeout }

// protected reports whether destroying backups (if isBackup is set) or data requires the operator's permission. A spec
// that removes a protection is still subject to that protection: the removal takes effect with the next revision.
func (d *cluster) protected(isBackup bool) bool {
	what := spec.ProtectData
	if isBackup {
		what = spec.ProtectBackups
	}
	return d.desired.Protects(what) || d.rec.Spec != nil && d.rec.Spec.Protects(what)
}

// stateInRun returns the state of a step in the current run, or an empty value if the run has no such step.
func stateInRun(rec *state.Record, id string) state.StepState {
	if rec.Run == nil {
		return ""
	}
	if i := rec.Run.Step(id); i >= 0 {
		return rec.Run.Steps[i].State
	}
	return ""
}

// isConfigured reports whether a node has written its assigned configuration and, if its server
// runs, loaded it.
func isConfigured(view state.NodeView, current state.Assignment) bool {
	r := view.Report
	return r.HasWritten(current) && (r.Server.State != pg.ServerRunning || view.HasApplied(current))
}

// nodesByName returns the nodes of a spec, which may be nil.
func nodesByName(c *spec.Cluster) map[string]spec.Node {
	nodes := map[string]spec.Node{}
	if c != nil {
		for _, n := range c.Nodes {
			nodes[n.Name] = n
		}
	}
	return nodes
}

// currentObjects returns the primary's latest report of its objects, unless it predates the revision or the run. The
// objects are the roles, databases and their contents; a run is one execution of a plan. The result is nil if there is
// no such report.
func currentObjects(rec *state.Record, obs state.Observed) *state.ObjectReport {
	r := obs.Nodes[rec.Primary].Report.Objects
	if r == nil || r.Revision != rec.Revision {
		return nil
	}
	if awaitsObjects(rec) && r.Run < rec.Run.ID {
		return nil
	}
	return r
}

// awaitsObjects reports whether the current run has a step for objects that is not done.
func awaitsObjects(rec *state.Record) bool {
	return rec.Run != nil && slices.ContainsFunc(rec.Run.Steps, func(s state.RunStep) bool {
		return s.Kind == state.StepObjects && s.State != state.StepDone
	})
}
