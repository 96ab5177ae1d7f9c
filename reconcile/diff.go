package reconcile

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/operation/tlsrollout"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Diff compares the desired spec with the cluster and returns the plan that closes the
// gap: the objects that change, and the steps in an order that the safety rules allow.
// It serves two purposes. With a spec that nobody has accepted yet, it previews a change.
// With the spec in force, it decides what the leader does next. The order of the nodes in
// desired and in obs does not change the plan.
func Diff(desired *spec.Cluster, rec *state.Record, obs state.Observed) Plan {
	obs = withCheckedData(rec, obs)
	d := &planner{desired: desired, rec: rec, obs: obs, nodes: spec.NodesByID(desired.Nodes), ids: map[string]bool{}}
	d.hbaFor, d.accepted = desired, desired
	d.missingSlots, d.held, d.hba = map[string][]state.Drift{}, map[string][]string{}, map[state.TLSPhase][]string{}
	for name, v := range obs.Nodes {
		if drift := slotDrift(rec.Assignments[name], v.Report); len(drift) > 0 {
			d.missingSlots[name] = drift
		}
	}
	d.plan = Plan{
		Format: PlanFormat, Cluster: desired.Name,
		Base:     Base{Revision: rec.Revision},
		Revision: rec.Revision,
		Spec:     desired.Digest(),
		Changes:  []Change{}, Steps: []Step{}, Blocked: []Obstacle{}, Warnings: []string{},
	}
	if rec.Spec == nil || rec.Spec != desired && rec.Spec.Digest() != d.plan.Spec {
		d.plan.Changes = append(d.plan.Changes, specChanges(rec.Spec, desired)...)
		d.plan.Revision++
	}
	refused := append(Refusals(rec, desired), d.refusedByHosts()...)
	refused = append(refused, d.refusedRelease()...)
	if d.plan.Revision > rec.Revision {
		refused = append(refused, startRefusals(rec.Spec, desired, obs)...)
	}
	switch {
	case len(refused) > 0:
		d.plan.Blocked = refused
	case desired.ReleaseTo != "": // the warnings are about a cluster that ram goes on managing
		d.planSteps()
	default:
		d.addWarnings()
		d.planSteps()
		d.deferDependents()
		d.markDestructiveChanges()
		d.warnOfOverrides()
	}
	d.plan.Summary = d.summary()
	d.plan.Base.Observed = fingerprint(d.plan, rec, obs)
	d.plan.redact(desired)
	return d.plan
}

// planSteps adds the steps. A failover suspends ordinary planning, and so does an operation in a
// phase that does not permit it.
func (d *planner) planSteps() {
	d.operations = d.activeOperations()
	if d.rec.Failover != nil {
		d.planFailover()
		d.planOperations(func(op activeOperation) bool { return op.kind.NeverSuspended })
		return
	}
	d.includeRemovedPrimary()
	d.planMoves()
	d.primary = d.firstPrimary()
	d.tls = tlsrollout.Choose(d.desired, d.rec, d.obs)
	if slices.ContainsFunc(d.operations, func(op activeOperation) bool { return op.exclusive }) {
		d.planOperations(func(op activeOperation) bool { return op.exclusive || op.kind.NeverSuspended })
		return
	}
	d.planMembers()
	d.planData()
	d.orderSteps()
	d.explainHeldRestarts()
	d.planSync()
	d.planRemovals()
	d.planOperations(func(activeOperation) bool { return true })
	d.planPrune()
}

// includeRemovedPrimary plans for a primary that the spec no longer has as if the spec still had
// it: see keepRemovedPrimary.
func (d *planner) includeRemovedPrimary() {
	extended := keepRemovedPrimary(d.rec, d.desired)
	if extended == d.desired {
		return
	}
	primary := d.rec.Primary
	d.desired, d.nodes = extended, spec.NodesByID(extended.Nodes)
	d.hbaFor = extended
	d.block(state.CodeSwitchoverRequired, primary, "node %s is no longer in the spec, but it is still the primary: it is removed after a switchover (ramctrl switchover)", primary)
}

// planner holds the input of one call of Diff and the plan as far as it is made. Its
// methods named plan... add steps to the plan.
type planner struct {
	desired *spec.Cluster
	rec     *state.Record
	obs     state.Observed
	nodes   []spec.Node // of desired, by ID
	plan    Plan
	ids     map[string]bool // IDs of the plan's steps

	// accepted is desired as it was passed to Diff. window is valid once windowKnown is set; see closedWindow.
	accepted    *spec.Cluster
	window      *state.WindowWait
	windowKnown bool
	operations  []activeOperation

	// primary is the current primary or, before there is one, the node that is to become
	// the first primary.
	primary spec.Node
	// slots has the replication slot of every member with data, and the physical ones that the spec
	// declares, sorted by slot name.
	slots []memberSlot
	// absentSlots is the Assignment.AbsentSlots of all nodes.
	absentSlots []string
	// hbaFor has the nodes that pg_hba.conf lets in. hba has its lines for each phase of TLS, made when they are first
	// needed. They are the same on all nodes.
	hbaFor *spec.Cluster
	hba    map[state.TLSPhase][]string
	tls    tlsrollout.Rollout
	// missingSlots has, by node, the slots that were dropped there or that PostgreSQL
	// has marked as lost.
	missingSlots map[string][]state.Drift
	// primaryFirst is set when the primary is restarted before the standbys, not after them.
	primaryFirst bool

	cloneSteps      []string            // IDs of clone steps, in order
	standbyRestarts []string            // IDs of the standbys' restart steps, in order
	restartsNow     []string            // IDs of restart steps that begin now; at most one
	laterRestarts   []Step              // restarts of nodes that have to be cloned first
	heldConfigs     []string            // IDs of configure steps that wait for a restart of another node
	held            map[string][]string // IDs of restart steps that wait for a node, by its name
	awaitingReplay  []string            // standbys whose configure step waits only for WAL that they have yet to replay
	voterChanges    []string            // IDs of steps that change Raft's voters now

	// The following lists are made when they are first needed, and are nil until then.
	removed         []string // members that the spec no longer has, sorted by name
	unhealthyNodes  []string // nodes with data that are not healthy, by node ID
	restartingNodes []string // nodes that were told to restart and are not back, by node ID
	// defaults are PostgreSQL's defaults of the HotStandbyMinimums.
	defaults *pg.StandbyMinimum
}

// inProgress is the reason of a step at which an agent is working already.
const inProgress = "in progress"

// memberSlot is the replication slot through which a node streams, or one of another program, without a node.
type memberSlot struct{ node, slot string }

// firstPrimary is primaryNode, except during an adoption that has no primary in the spec yet: then it is the node
// whose existing server is a primary.
func (d *planner) firstPrimary() spec.Node {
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

// primaryNode returns the current primary. For a cluster that never had one, it returns the
// node that is to become the first: the one with the highest priority, and of several the
// one with the lowest ID.
func primaryNode(rec *state.Record, desired *spec.Cluster) spec.Node {
	if rec.Primary != "" {
		holder, _ := desired.Node(rec.Primary)
		return holder
	}
	var first spec.Node
	for _, n := range spec.NodesByID(desired.Nodes) {
		if n.Promotable() && (first.Name == "" || n.Priority > first.Priority) {
			first = n
		}
	}
	return first
}

func (d *planner) block(code state.Code, node, format string, args ...any) {
	d.plan.Blocked = append(d.plan.Blocked, Obstacle{Code: code, Node: node, Reason: fmt.Sprintf(format, args...)})
}

func (d *planner) addStep(s Step) {
	classify(&s)
	d.gate(&s)
	if s.change != nil {
		s.change.Revision = d.rec.Revision
	}
	switch s.Kind {
	case state.StepRestart, state.StepAdopt, state.StepRelease:
		s.Details = append(s.Details, d.endedTransaction(s.Node)...)
	}
	d.plan.Steps = append(d.plan.Steps, s)
	d.ids[s.ID] = true
}

// planned returns those of ids that are steps of the plan. Step.After is made with it, so
// that it never names a step that is already done.
func (d *planner) planned(ids ...string) []string {
	var found []string
	for _, id := range ids {
		if d.ids[id] {
			found = append(found, id)
		}
	}
	return found
}

func (d *planner) isMember(node string) bool {
	_, ok := d.rec.Members[node]
	return ok
}

func (d *planner) summary() Summary {
	s := Summary{Steps: len(d.plan.Steps)}
	for _, c := range d.plan.Changes {
		switch c.Action {
		case ActionCreate:
			s.Create++
		case ActionUpdate:
			s.Update++
		case ActionDestroy:
			s.Destroy++
		}
		isBackup := strings.HasPrefix(c.Object, "backup ") || strings.HasPrefix(c.Object, "repository ")
		s.Destructive = s.Destructive || c.Destroys != "" && d.protected(isBackup)
	}
	for _, step := range d.plan.Steps {
		switch step.Kind {
		case state.StepClone:
			s.Clones++
			s.Bytes += step.Bytes
		case state.StepRestart, state.StepAdopt, state.StepRelease:
			s.Restarts++
		}
		s.WritesInterrupted = s.WritesInterrupted || step.Interrupts != ""
		s.Destructive = s.Destructive || step.Destroys != "" && d.protected(step.Kind == state.StepPrune)
	}
	return s
}
