package state

import (
	"time"
)

// StepKind says what a step does.
type StepKind string

const (
	StepJoin       StepKind = "join"       // a ramd enters the Raft group
	StepVoter      StepKind = "voter"      // a member gains or loses its vote
	StepMove       StepKind = "move"       // a member's address changes
	StepInit       StepKind = "init"       // initdb on the first primary
	StepAdopt      StepKind = "adopt"      // a server that runs outside of ram is restarted in place
	StepRelease    StepKind = "release"    // a server is restarted in place, and is not ram's any more
	StepClone      StepKind = "clone"      // a data directory is copied from the upstream
	StepConfigure  StepKind = "configure"  // files are written and loaded
	StepStart      StepKind = "start"      // PostgreSQL is started
	StepRestart    StepKind = "restart"    // PostgreSQL is restarted
	StepFollow     StepKind = "follow"     // a standby streams again
	StepSlots      StepKind = "slots"      // the primary gets the logical slots of the spec
	StepObjects    StepKind = "objects"    // the primary gets the roles and databases of the spec
	StepSync       StepKind = "sync"       // synchronous_standby_names changes
	StepRetire     StepKind = "retire"     // PostgreSQL is stopped, its data put aside
	StepLeave      StepKind = "leave"      // a member leaves the Raft group
	StepFailover   StepKind = "failover"   // another node becomes the primary
	StepSwitchover StepKind = "switchover" // an operation begins a switchover
	StepRewind     StepKind = "rewind"     // a former primary's data are made fit to follow
	StepRestore    StepKind = "restore"    // a data directory comes from a backup
	StepPrune      StepKind = "prune"      // backups that have expired are deleted
	StepSecrets    StepKind = "secrets"    // new tokens and passwords take the place of the old ones
)

// ID returns the ID of the step of this kind for a node or another subject, such as "clone/b".
func (k StepKind) ID(subject string) string { return string(k) + "/" + subject }

// RunState is how far a run has come.
type RunState string

const (
	RunRunning    RunState = "running"
	RunDone       RunState = "done"
	RunSuperseded RunState = "superseded" // a later run took over what was left
)

// Trigger is why a run began.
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

// Run is one execution of a plan. It records what was done and why. What is done next always follows
// from a new plan, and never from the run.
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

// StepState is how far a step of a run has come.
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
}

// Step returns the index of a step in Steps, or -1.
func (r *Run) Step(id string) int {
	for i := range r.Steps {
		if r.Steps[i].ID == id {
			return i
		}
	}
	return -1
}
