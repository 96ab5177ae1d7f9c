package reconcile

import (
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/operation/tlsrollout"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Diff compares the desired spec with the cluster and returns the plan that reconciles them: the objects that change,
// and the steps in an order that the safety rules allow. With a spec that has not been accepted yet, the plan is a
// preview. With the current spec, it determines the leader's next actions. The plan does not depend on the order of the
// nodes in desired or obs.
func Diff(desired *spec.Cluster, rec *state.Record, obs state.Observed) Plan {
	obs = withCheckedData(rec, obs)
	c := &cluster{
		desired: desired, written: desired, rec: rec, obs: obs, nodes: spec.NodesByID(desired.Nodes), libraries: rec.Libraries,
	}
	out := newBuilder(c)
	review := &reviewer{cluster: c, out: out}
	rejected := append(Rejections(rec, desired), review.hostRejections()...)
	rejected = slices.Concat(rejected, review.releaseRejections(), out.refusedObjects())
	c.setDesired(rec.RunningSpec(desired))
	if out.isPreview() {
		rejected = append(rejected, startRejections(rec.Spec, c.desired, obs)...)
	}
	switch {
	case len(rejected) > 0 && rejected[0].Code == state.CodeWrongCluster:
		// The differences between two unrelated clusters would only bury the error.
		out.plan.Changes, out.plan.Blocked = []Change{}, rejected[:1]
	case len(rejected) > 0:
		out.plan.Blocked = rejected
	case desired.ReleaseTo != "": // the warnings apply only to a cluster that ram continues to manage
		planSteps(c, out)
	default:
		review.addWarnings()
		planSteps(c, out)
		out.blockHaltedUpgrade()
		out.deferDependents()
		review.markDestructiveChanges()
		review.warnOfOverrides()
		review.warnOfIncompatibleHosts()
	}
	out.plan.Summary = out.summary()
	out.plan.Base.Observed = fingerprint(out.plan, rec, obs)
	out.plan.redact(desired)
	return out.plan
}

// planSteps runs the passes that add steps. Ordinary planning is suspended during a failover, and during some phases of
// operations.
func planSteps(c *cluster, out *builder) {
	targets := &assigner{cluster: c, preview: out.isPreview(), hbaFor: c.desired, hba: map[state.TLSPhase][]string{}}
	operations := &operationPlanner{cluster: c, out: out, targets: targets, pending: c.activeOperations()}
	if c.rec.Failover != nil {
		out.planFailover()
		operations.planOperations(func(op activeOperation) bool { return op.kind.NeverSuspended })
		return
	}

	// The remaining passes use the current primary and the current addresses, even if the spec has replaced them.
	if extended := keepRemovedPrimary(c.rec, c.desired); extended != c.desired {
		c.setDesired(extended)
		out.block(state.CodeSwitchoverRequired, c.rec.Primary, "node %s is no longer in the spec, but it is still the "+
			"primary: it is removed after a switchover (ramctrl switchover)", c.rec.Primary)
	}
	members := &memberPlanner{cluster: c, out: out, targets: targets}
	reached, admitted := members.planMoves()
	c.setDesired(reached)
	c.primary = c.firstPrimary()
	targets.hbaFor, targets.tls = admitted, tlsrollout.Choose(c.desired, c.rec, c.obs)

	if slices.ContainsFunc(operations.pending, func(op activeOperation) bool { return op.exclusive }) {
		operations.planOperations(func(op activeOperation) bool { return op.exclusive || op.kind.NeverSuspended })
		return
	}
	members.planMembers()
	targets.collectSlots()
	restarts := &restartPlanner{
		cluster: c, out: out, targets: targets, primaryFirst: c.onlyLowersMinimums(), held: map[string][]string{},
	}
	servers := &serverPlanner{cluster: c, out: out, targets: targets, restarts: restarts}
	data := &dataPlanner{
		cluster: c, out: out, targets: targets, restarts: restarts, servers: servers, operations: operations,
	}
	data.planData()
	restarts.orderSteps()
	restarts.explainHeldRestarts()
	(&syncPlanner{cluster: c, out: out}).planSync()
	out.planObjects()
	members.planRemovals()
	operations.planOperations(func(activeOperation) bool { return true })
	out.planPrune()
}

// cluster is the input of one call of Diff. Its methods are the queries that several passes share; none of them reads
// or changes the plan. Only planSteps changes the input.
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
}

func (d *cluster) setDesired(desired *spec.Cluster) {
	if desired != d.desired {
		d.desired, d.nodes = desired, spec.NodesByID(desired.Nodes)
	}
}

// inProgress is the reason of a step that an agent is already executing.
const inProgress = "in progress"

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
		if n.Promotable() && (first.Name == "" || n.Priority > first.Priority) {
			first = n
		}
	}
	return first
}

func (d *cluster) isMember(node string) bool {
	_, ok := d.rec.Members[node]
	return ok
}
