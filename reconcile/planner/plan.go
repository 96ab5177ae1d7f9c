package planner

import (
	"slices"
	"strings"
	"sync"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// PlanFormat is the version of a Plan's JSON form.
const PlanFormat = 1

// Plan is the difference between the spec and the cluster: the objects that change, and the
// ordered steps that make the change. The same input gives the same plan, byte for byte (S10).
// An empty plan means that the cluster has converged to the spec.
type Plan struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"`
	Base    Base   `json:"base"`
	// Revision is the spec's revision after the plan has been applied.
	Revision uint64 `json:"revision"`
	// Spec is the digest of the desired spec. In command and API output, it does not depend on sensitive values.
	Spec    string   `json:"spec"`
	Changes []Change `json:"changes"`
	Steps   []Step   `json:"steps"`
	// Effects lists what the new spec means for clients and for the protection of the data, apart from the steps that
	// roll it out. It is empty for the first spec, and for one that has already been accepted.
	Effects []Effect `json:"effects,omitempty"`
	// Blocked lists the problems that prevent progress, with reasons for the operator.
	Blocked  []Blocker `json:"blocked"`
	Warnings []string  `json:"warnings"`
	// Defects has one line if the running release of PostgreSQL has known defects. It does not depend on the spec, so
	// Diff does not set it, and only the JSON output has it.
	Defects []string `json:"defects,omitempty"`
	// Undeclared lists the paths of roles, databases, and objects in declared databases that exist but have no block.
	Undeclared []string `json:"undeclared,omitempty"`
	// Survival is what the cluster survives with the spec. It is set for the first spec, and for one that changes it.
	Survival survival.Table `json:"survival,omitempty"`
	// Window is the maintenance window for which the deferred steps wait; nil if no step is deferred.
	Window *state.WindowWait `json:"window,omitempty"`
	// LostState lists the state that a planned restart of the primary loses. Diff does not set it, because that
	// requires a query on the primary.
	LostState []dryrun.LostState `json:"lost_state,omitempty"`
	Summary   Summary            `json:"summary"`

	// operationChanges are the state changes that operations make outside of any step. UpdateRun records them.
	operationChanges []state.StateChange
	// reserved are the locks of the phases that operations enter as soon as they are admitted.
	reserved state.Locks
	// displacer is the title of the operation for which verifications must stop, or empty.
	displacer string
	// remarks are those of Warnings that Remark has added.
	remarks []string
	// catalog and skipsHosts are the results of Catalog and SkipsHosts.
	catalog    *state.LoginChange
	skipsHosts bool
}

// Remark adds warnings that are no objection to the spec: they describe the state of the cluster, or only the time at
// which a change takes effect.
func (p *Plan) Remark(texts ...string) {
	p.Warnings = append(p.Warnings, texts...)
	p.remarks = append(p.remarks, texts...)
}

// Objections returns the warnings other than remarks, in a new slice.
func (p Plan) Objections() []string {
	return slices.DeleteFunc(slices.Clone(p.Warnings), func(text string) bool { return slices.Contains(p.remarks, text) })
}

// Catalog returns the primary's present objects, or nil if no host check has read them.
func (p Plan) Catalog() *state.LoginChange { return p.catalog }

// SkipsHosts reports whether the host checks lack a member of the cluster, so that warnings may be missing.
func (p Plan) SkipsHosts() bool { return p.skipsHosts }

// Base identifies the inputs of a plan. If they have changed by the time the plan is applied, the plan is rejected
// (S10).
type Base struct {
	Revision uint64 `json:"revision"`
	// Observed is the digest of the plan's steps and of the condition of each node.
	Observed string `json:"observed"`
	// Lockouts has a digest of each effect that keeps clients from logging in, separated by spaces. These effects depend
	// on the recent clients, which come and go, so they are not part of Observed.
	Lockouts string `json:"lockouts,omitempty"`
}

// Covers reports whether a plan with the base b may still be applied, given the base of a new plan for the same spec.
// The new plan may lock out fewer kinds of client, but no others.
func (b Base) Covers(now Base) bool {
	reviewed := strings.Fields(b.Lockouts)
	isNew := func(digest string) bool { return !slices.Contains(reviewed, digest) }
	isCurrent := b.Revision == now.Revision && b.Observed == now.Observed
	return isCurrent && !slices.ContainsFunc(strings.Fields(now.Lockouts), isNew)
}

// Empty reports whether there is nothing to do.
func (p Plan) Empty() bool { return len(p.Changes) == 0 && len(p.Steps) == 0 }

// Rejected reports whether the plan's spec cannot be accepted.
func (p Plan) Rejected() bool {
	return slices.ContainsFunc(p.Blocked, func(b Blocker) bool { return b.Rejected })
}

// Locate prefixes each rejection of a spec block with the block's file and line. positions maps Blocker.Object to that
// prefix, and may be nil.
func (p *Plan) Locate(positions map[string]string) {
	for i, b := range p.Blocked {
		if at := positions[b.Object]; at != "" {
			p.Blocked[i].Reason = at + ": " + b.Reason
		}
	}
}

// Destroyed returns descriptions of everything that the plan's changes and steps destroy.
func (p Plan) Destroyed() (list []string) {
	for _, c := range p.Changes {
		list = append(list, c.Destroys)
	}
	for _, s := range p.Steps {
		list = append(list, s.Destroys)
	}
	return slices.DeleteFunc(list, func(text string) bool { return text == "" })
}

// Has reports whether the plan has an effect with an impact, other than a cleared one.
func (p Plan) Has(impact spec.Impact) bool {
	return slices.ContainsFunc(p.Effects, func(e Effect) bool { return e.Impact == impact && !e.Cleared })
}

// Restarts reports whether a step restarts the server of a node.
func (p Plan) Restarts(node string) bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Kind == state.StepRestart && s.Node == node })
}

// redact removes the sensitive values of a spec from texts that can quote them: the findings of host checks, and lines
// of pg_hba.conf. Texts from reports are redacted by the node that sends them.
func (p *Plan) redact(c *spec.Cluster) {
	redactor := sync.OnceValue(func() *spec.Redactor { return spec.NewRedactor(c.Values()) }) // most plans have no such text
	for i, text := range p.Warnings {
		p.Warnings[i] = redactor().Redact(text)
	}
	for i, text := range p.remarks {
		p.remarks[i] = redactor().Redact(text)
	}
	for i, o := range p.Blocked {
		p.Blocked[i].Reason = redactor().Redact(o.Reason)
	}
	for _, s := range p.Steps {
		for i, text := range s.Details {
			s.Details[i] = redactor().Redact(text)
		}
	}
}

// Action is what happens to an object or an attribute.
type Action string

const (
	ActionCreate  Action = "create"
	ActionUpdate  Action = "update"
	ActionDestroy Action = "destroy"
)

// Change is one object of the spec, or one node, that changes.
type Change struct {
	Action Action `json:"action"`
	// Object names the object, such as "cluster", "postgres", "replication", "node b" or "backup nightly".
	Object string `json:"object"`
	// Drift is set if the node was changed manually and the spec is unchanged.
	Drift      bool        `json:"drift,omitempty"`
	Attributes []Attribute `json:"attributes"`
	// Destroys describes what this change destroys, unless a step of the plan does. It is empty otherwise.
	Destroys string `json:"destroys,omitempty"`
}

// Attribute is one value that changes. Old is empty when the value is created, New when it is
// removed.
type Attribute struct {
	Action Action `json:"action"`
	Name   string `json:"name"`
	Old    string `json:"old,omitempty"`
	New    string `json:"new,omitempty"`
	// Sensitive is set if Old or New may hold a secret, and is masked for that reason.
	Sensitive bool `json:"sensitive,omitempty"`
	// Forces is "restart" or "reload" when PostgreSQL needs that to apply the change.
	Forces string `json:"forces,omitempty"`
	// Derived is set for a parameter whose value follows from a resources block. That value is New, or Old if the
	// parameter is removed.
	Derived bool `json:"derived,omitempty"`
}

// Effect is one harmful consequence of accepting a spec.
type Effect struct {
	Impact spec.Impact `json:"impact"`
	// Object is the object whose change has the effect, named as in Change.Object.
	Object string `json:"object"`
	// Text completes the sentence "The spec ...", as in "locks out app from 10.0.3.7 on orders". Approvals and
	// Base.Observed are bound to it, so it never contains a value that changes over time, such as a count.
	Text string `json:"text"`
	// Detail is a remark that may change over time, such as "14 sessions now". Nothing is bound to it.
	Detail string `json:"detail,omitempty"`
	// Cleared is set if the effect is a possible lockout, and a live plan has found that it affects no recently seen
	// client, or if the effect only admits clients. Such an effect is shown, but needs no approval.
	Cleared bool `json:"cleared,omitempty"`
	// Kind is for decisions on the leader, and is not encoded.
	Kind state.EffectKind `json:"-"`
}

// Step is one step of a plan, such as cloning a standby or restarting a server.
type Step struct {
	// ID is stable across plans for the same purpose: "clone/b".
	ID      string         `json:"id"`
	Kind    state.StepKind `json:"kind"`
	Node    string         `json:"node,omitempty"`
	Summary string         `json:"summary"`
	Reason  string         `json:"reason"`
	// From is the source of a clone or restore: a node or a repository. Bytes is the size of the source, or zero if
	// unknown.
	From  string   `json:"from,omitempty"`
	Bytes pg.Bytes `json:"bytes,omitempty"`
	// Interrupts describes the step's effect on clients. It is empty if there is none.
	Interrupts string `json:"interrupts,omitempty"`
	// Disruption is the class of the step's effect on clients.
	Disruption state.Disruption `json:"disruption,omitempty"`
	// Deferred is set if the step waits for Plan.Window, or comes after a step that does.
	Deferred bool `json:"deferred,omitempty"`
	// Destroys describes the data that the step destroys. It is empty if there is none.
	Destroys string `json:"destroys,omitempty"`
	// Details are additional notes for the operator.
	Details []string `json:"details,omitempty"`
	// SQL are the statements of a step for roles, databases or logical slots, in order.
	SQL []state.ObjectChange `json:"sql,omitempty"`
	// After lists the IDs of the steps that must complete first.
	After []string `json:"after,omitempty"`
	// WaitingFor is any other condition that the step waits for. It completes the sentence "The step waits for ...".
	WaitingFor string `json:"waiting_for,omitempty"`

	change *state.StateChange
	// effect determines Interrupts and Disruption.
	effect operation.Effect
	// awaitsFinalize is set for a restart while a standby is kept on the old version.
	awaitsFinalize bool
	// elective is set if maintenance windows apply to the step. Such a step rolls out a change; it is not a repair, an
	// operator's request or a step in progress.
	elective bool
}

// Change returns the change to the cluster state with which the leader begins the step or records its completion. It
// returns nil if the leader has nothing to do, because an agent is executing the step or the step is waiting.
func (s Step) Change() *state.StateChange { return s.change }

func (s Step) interruptsWrites() bool { return s.effect.Disruption() == state.DisruptsWrites }

// Blocker is a problem that blocks a plan. Reason includes the operator's next action.
type Blocker struct {
	Code   state.Code `json:"code"`
	Node   string     `json:"node,omitempty"`
	Reason string     `json:"reason"`
	// Object is the role, database, or object in a database that causes a rejection, named as in Change.Object. It is
	// empty for other blockers.
	Object string `json:"object,omitempty"`
	// Rejected is set if the spec is rejected because of this problem.
	Rejected bool `json:"rejected,omitempty"`
	// AwaitsApply is set if the node's data directory is not created until an operator applies a spec. Its path is
	// occupied by other files, whose removal must not start a new server.
	AwaitsApply bool `json:"awaits_apply,omitempty"`
	// StartFails is set if PostgreSQL on the node does not start with the settings of the spec, or rejects them at a
	// reload.
	StartFails bool `json:"start_fails,omitempty"`
	// Repeats is the problem of Node that Reason only restates, and that health checks therefore list once. It is zero
	// for other blockers.
	Repeats NodeProblem `json:"-"`
}

// NodeProblem is a condition of a node that blocks a plan.
type NodeProblem struct {
	Code state.ConditionCode
	// Message does not name the node.
	Message string
}

// blocker returns the blocker that restates the problem.
func (p NodeProblem) blocker(code state.Code, node string) Blocker {
	return Blocker{
		Code: code, Node: node, Reason: "node " + node + ": " + p.Message, Repeats: p,
		StartFails: p.Code == state.SettingsRejected,
	}
}

// Summary has the totals of a plan.
type Summary struct {
	Create   int      `json:"create"`
	Update   int      `json:"update"`
	Destroy  int      `json:"destroy"`
	Steps    int      `json:"steps"`
	Clones   int      `json:"clones"`
	Bytes    pg.Bytes `json:"bytes"`
	Restarts int      `json:"restarts"`
	// WritesInterrupted is set if any step interrupts writes.
	WritesInterrupted bool `json:"writes_interrupted"`
	// Destructive is set when the operator has to allow the plan with --allow-destroy.
	Destructive bool `json:"destructive"`
	// OutsideWindow is set if an effect interrupts clients and no maintenance window is open. The operator then has to
	// allow the plan with --now. An offline plan treats every window as closed.
	OutsideWindow bool `json:"outside_window,omitempty"`
}

// inProgress is the reason of a step that an agent is already executing.
const inProgress = "in progress"

// AwaitsWindow reports whether the plan has steps and all of them wait for Plan.Window, directly or through other
// steps. The cluster is then idle, and not stuck.
func (p Plan) AwaitsWindow() bool {
	return p.Window != nil && !slices.ContainsFunc(p.Steps, func(s Step) bool { return !s.Deferred })
}

// AwaitsFinalize reports whether a restart waits for the major upgrade to be finalized, and no other step can proceed.
// Each other step then waits for the finalization, for another step or for a maintenance window. The cluster is idle,
// and not stuck.
func (p Plan) AwaitsFinalize() bool {
	awaitsFinalize := func(s Step) bool { return s.awaitsFinalize }
	canProceed := func(s Step) bool { return !s.awaitsFinalize && !s.Deferred && len(s.After) == 0 }
	return slices.ContainsFunc(p.Steps, awaitsFinalize) && !slices.ContainsFunc(p.Steps, canProceed)
}
