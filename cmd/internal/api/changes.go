package api

import (
	"time"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// PendingKind is the origin of a change that is not applied.
type PendingKind string

// The values of PendingKind. The empty kind means that nothing is pending.
const (
	// PendingCommit is the head commit of the Git source.
	PendingCommit PendingKind = "commit"
	// PendingFile is an edit of a watched spec file.
	PendingFile PendingKind = "file"
	// PendingSteps are steps for the current spec, or for the first one, that no run executes.
	PendingSteps PendingKind = "spec"
)

// PendingChange is the next change of the cluster, and the reasons why it is not applied.
type PendingChange struct {
	// Kind is "commit" for the head of the Git source, "file" for an edit of a watched spec file, and "spec" for steps
	// of the current spec that no run executes. It is empty if nothing is pending.
	Kind PendingKind `json:"kind"`
	// Title is the state of the change in a few words, such as "Awaiting approval".
	Title string `json:"title,omitempty"`
	Tone  Tone   `json:"tone,omitempty"`
	// Commit is set for the kind "commit", and By for the kind "file".
	Commit state.Commit `json:"commit,omitzero"`
	By     string       `json:"by,omitempty"`
	// Reasons are the reasons why the change waits.
	Reasons []string `json:"reasons"`
	// Plan is omitted if the commit has no valid spec, or if this leader has not fetched it yet. Summary has its totals.
	Plan    *planner.Plan `json:"plan,omitempty"`
	Summary string        `json:"summary,omitempty"`
	// Caveat explains why Plan may differ from the one that an admin sees; empty if it does not.
	Caveat string `json:"caveat,omitempty"`
	// Approval is the request that approves this commit with these reasons, and nothing else. It is omitted unless the
	// commit awaits approval, Plan is set, and the token has the role admin.
	Approval *ApproveCommitRequest `json:"approval,omitempty"`
	// Command is the ramctrl command that lets the change proceed; empty if there is none.
	Command string `json:"command,omitempty"`
}

// Rollout is the progress of a run.
type Rollout struct {
	Run      uint64         `json:"run"`
	Revision uint64         `json:"revision"`
	Trigger  state.Trigger  `json:"trigger"`
	By       string         `json:"by"`
	State    state.RunState `json:"state"`
	Started  time.Time      `json:"started"`
	Finished time.Time      `json:"finished,omitzero"`
	Elapsed  time.Duration  `json:"elapsed_ns"`
	Steps    []RolloutStep  `json:"steps"`
	// Problems are the failures of nodes, the blockers, and the steps that were not completed.
	Problems []string `json:"problems"`
}

// RolloutStep is one step of a Rollout.
type RolloutStep struct {
	ID   string `json:"id"`
	Text string `json:"text"`
	// State is "pending", "running", "done", "skipped" for a step that became unnecessary, or "failed" for one that was
	// needed but not completed.
	State string `json:"state"`
	// Note is the condition for which the step waits, or the reason why it failed or was added.
	Note    string        `json:"note,omitempty"`
	Elapsed time.Duration `json:"elapsed_ns"`
}
