package planner

import (
	"slices"

	"github.com/ramhq/ram/reconcile/operation/release"
	"github.com/ramhq/ram/reconcile/operation/tlsrollout"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Diff compares the desired spec with the cluster and returns the plan that reconciles them: the objects that change,
// and the steps in an order that the safety rules allow. With a spec that has not been accepted yet, the plan is a
// preview. With the current spec, it determines the leader's next actions. The plan does not depend on the order of the
// nodes in desired or obs.
func Diff(desired *spec.Cluster, rec *state.Record, obs state.Observed) Plan {
	// Host checks, if there are any, show the data directories at the paths of the desired spec.
	obs = withCheckedData(rec, obs)
	c := &cluster{
		desired: desired, written: desired, rec: rec, obs: obs, nodes: spec.NodesByID(desired.Nodes), libraries: rec.Libraries,
	}
	out := newBuilder(c)
	review := &reviewer{cluster: c, out: out}
	rejected := append(Rejections(rec, desired), review.hostRejections()...)
	rejected = slices.Concat(rejected, formatRejections(rec, desired, obs), review.releaseRejections(), out.refusedObjects())
	rejected = append(rejected, review.backlogRejections()...)
	// Steps are planned for the major version that runs. Only the upgrade itself uses the version in the spec.
	c.setDesired(rec.RunningSpec(desired))
	if out.isPreview() {
		rejected = append(rejected, startRejections(rec.Spec, c.desired, obs)...)
	}
	switch {
	case len(rejected) > 0 && rejected[0].Code == state.CodeWrongCluster:
		// The differences between two unrelated clusters would only bury the error.
		out.plan.Changes = []Change{}
		out.plan.Blocked = rejected[:1]
	case len(rejected) > 0:
		out.plan.Blocked = rejected
	case desired.ReleaseTo != "": // the other warnings apply only to a cluster that ram continues to manage
		review.addDeclaredEffects()
		review.warnOfDestinations()
		planSteps(c, out)
		review.checkClients()
	default:
		review.addDeclaredEffects()
		review.warnOfPooler()
		review.addWarnings()
		review.warnOfKeptValues()
		planSteps(c, out)
		out.blockHaltedUpgrade()
		out.blockOnPools()
		out.deferDependents()
		review.markDestructiveChanges()
		review.warnOfOverrides()
		review.warnOfIncompatibleHosts()
		review.warnOfUnadmittedRoles()
		review.warnOfMisspelledDatabases()
		review.checkClients()
	}
	out.plan.Summary = out.summary()
	out.plan.Base.Observed = fingerprint(out.plan, rec, obs)
	out.plan.Base.Lockouts = lockoutDigests(out.plan)
	out.plan.redact(desired)
	return out.plan
}

// planSteps runs the passes that add steps. Ordinary planning is suspended during a failover, and during some phases of
// operations.
func planSteps(c *cluster, out *builder) {
	targets := &assigner{
		cluster: c, preview: out.isPreview(), hbaFor: c.rec.WithPreviousNames(c.desired), hba: map[state.TLSPhase][]string{},
	}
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
	// reached has the nodes' current addresses, and admitted also their new ones, for pg_hba.conf.
	reached, admitted := members.planNewAddresses()
	c.setDesired(reached)
	c.primary = c.firstPrimary()
	targets.hbaFor = c.rec.WithPreviousNames(admitted)
	targets.tls = tlsrollout.Choose(c.desired, c.rec, c.obs)

	if slices.ContainsFunc(operations.pending, func(op activeOperation) bool { return op.exclusive }) {
		// An operation is in a phase that suspends ordinary planning.
		operations.planOperations(func(op activeOperation) bool { return op.exclusive || op.kind.NeverSuspended })
		return
	}
	// The order matters, because builder.planned finds only the steps that earlier passes have added.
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
	restarts.explainDelayedRestarts()
	restarts.explainNotServing()
	(&witnessPlanner{cluster: c, out: out}).planWitnesses()
	(&syncPlanner{cluster: c, out: out}).planSync()
	out.planObjects()
	out.planSlotCopies()
	members.planRemovals()
	operations.planOperations(func(activeOperation) bool { return true })
	out.planPrune()
}

// releaseRejections rejects a new spec that releases the servers from ram's management when that is not possible, and
// any new spec once a server has been assigned its release. It plans the current spec, because a cluster must have
// converged before it is released.
func (d *reviewer) releaseRejections() []Blocker {
	if !d.out.isPreview() {
		return nil
	}
	in := (&assigner{cluster: d.cluster, preview: true}).operationInput()
	in.Primary = primaryNode(d.rec, d.desired)
	reason := release.Rejection(in, func(current *spec.Cluster) (blocker, step string) {
		rec := *d.rec
		obs := d.obs
		rec.Spec = current
		obs.HostChecks = nil
		plan := Diff(current, &rec, obs)
		if len(plan.Blocked) > 0 {
			blocker = plan.Blocked[0].Reason
		}
		if len(plan.Steps) > 0 {
			step = plan.Steps[0].Summary
		}
		return blocker, step
	})
	if reason == "" {
		return nil
	}
	return []Blocker{{Code: state.CodeOperationBlocked, Rejected: true, Reason: reason}}
}
