package state

import (
	"time"
)

// StepKind identifies the action of a step.
type StepKind string

const (
	StepJoin       StepKind = "join"       // a ramd enters the Raft group
	StepVoter      StepKind = "voter"      // a member gains or loses its vote
	StepReaddress  StepKind = "move"       // a member's address changes
	StepInit       StepKind = "init"       // initdb on the first primary
	StepAdopt      StepKind = "adopt"      // an existing server is adopted by a restart in place
	StepRelease    StepKind = "release"    // a server is restarted in place, outside ram's management
	StepClone      StepKind = "clone"      // a data directory is cloned from the upstream
	StepConfigure  StepKind = "configure"  // files are written and loaded
	StepStart      StepKind = "start"      // PostgreSQL is started
	StepRestart    StepKind = "restart"    // PostgreSQL is restarted
	StepFollow     StepKind = "follow"     // a standby streams again
	StepSlots      StepKind = "slots"      // logical slots are created on the primary, or copied to a standby
	StepObjects    StepKind = "objects"    // the spec's roles and databases are applied on the primary
	StepSync       StepKind = "sync"       // synchronous_standby_names changes
	StepRetire     StepKind = "retire"     // PostgreSQL is stopped, and its data moved aside
	StepLeave      StepKind = "leave"      // a member leaves the Raft group
	StepFailover   StepKind = "failover"   // another node becomes the primary
	StepSwitchover StepKind = "switchover" // an operation begins a switchover
	StepPrewarm    StepKind = "prewarm"    // a standby loads the primary's hot blocks
	StepRewind     StepKind = "rewind"     // a previous primary is rewound
	StepRestore    StepKind = "restore"    // a data directory is restored from a backup
	StepUpgrade    StepKind = "upgrade"    // a data directory is converted to another major version
	StepPrune      StepKind = "prune"      // expired backups are deleted
	StepSecrets    StepKind = "secrets"    // tokens and passwords are rotated
)

// ID returns the ID of the step of this kind for a node or another subject, such as "clone/b".
func (k StepKind) ID(subject string) string { return string(k) + "/" + subject }

// RunState is the state of a run.
type RunState string

const (
	RunRunning    RunState = "running"
	RunDone       RunState = "done"
	RunSuperseded RunState = "superseded" // a later run inherited the remaining steps
)

// Trigger is the cause of a run.
type Trigger string

const (
	TriggerApply     Trigger = "apply"
	TriggerWatch     Trigger = "watch"
	TriggerSource    Trigger = "source"
	TriggerRollback  Trigger = "rollback"
	TriggerRestart   Trigger = "restart"
	TriggerReload    Trigger = "reload"
	TriggerReinit    Trigger = "reinit"
	TriggerReconcile Trigger = "reconcile"
	TriggerRotate    Trigger = "secrets rotate"
	TriggerUpgrade   Trigger = "upgrade"
	TriggerRelease   Trigger = "release"
)

// describe returns the reason for the event of a new revision or run. by is the author of the command.
func (t Trigger) describe(by string) string {
	switch t {
	case TriggerApply:
		return "applied by " + by
	case TriggerWatch:
		return "a watched spec file has changed (" + by + ")"
	case TriggerSource:
		return "the Git source has a new commit"
	case TriggerReconcile:
		return "the Raft leader has planned further steps"
	case TriggerRotate:
		return "a rotation of the secrets was requested by " + by
	}
	return "the " + string(t) + " was requested by " + by
}

// Run is one execution of a plan. It is only a history of the steps taken and their reasons: the next step always
// follows from a new plan, never from the run.
type Run struct {
	ID       uint64    `json:"id"`
	Trigger  Trigger   `json:"trigger"`
	By       string    `json:"by"`
	Revision uint64    `json:"revision"`
	State    RunState  `json:"state"`
	Started  time.Time `json:"started"`
	Finished time.Time `json:"finished,omitzero"`
	Steps    []RunStep `json:"steps"`
	// Window is set while all remaining steps wait for a maintenance window.
	Window *WindowWait `json:"window,omitempty"`
}

// StepState is the state of a step in a run.
type StepState string

const (
	StepPending StepState = "pending"
	StepRunning StepState = "running"
	StepDone    StepState = "done"
	// StepDropped steps became unnecessary, or were not completed: see RunStep.Incomplete.
	StepDropped StepState = "dropped"
)

// RunStep is a step as it was when the run began it.
type RunStep struct {
	ID       string    `json:"id"`
	Kind     StepKind  `json:"kind"`
	Node     string    `json:"node,omitempty"`
	Summary  string    `json:"summary"`
	Reason   string    `json:"reason,omitempty"`
	From     string    `json:"from,omitempty"`
	State    StepState `json:"state"`
	Started  time.Time `json:"started,omitzero"`
	Finished time.Time `json:"finished,omitzero"`
	// Incomplete is why a dropped step did not reach its goal. It is empty if the step became unnecessary.
	Incomplete string `json:"incomplete,omitempty"`
	// Added is set if the first plan of the run did not contain the step.
	Added bool `json:"added,omitempty"`
	// Term is the term in which Summary and Reason were written. They may name the primary.
	Term uint64 `json:"term,omitempty"`
}

// Predates reports whether the step was described for an earlier primary than that of a term. A new cluster's run is
// planned for the first term.
func (s RunStep) Predates(term uint64) bool { return max(s.Term, 1) < term }

// Step returns the index of a step in Steps, or -1.
func (r *Run) Step(id string) int {
	for i := range r.Steps {
		if r.Steps[i].ID == id {
			return i
		}
	}
	return -1
}
