package state

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state/access"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// Command is one change of the cluster state. Exactly one of its pointers is set. Times and random values are part of
// the command, so that Transition depends only on its arguments.
type Command struct {
	At time.Time `json:"at"`
	By string    `json:"by,omitempty"`

	Bootstrap     *Bootstrap     `json:"bootstrap,omitempty"`
	AcceptSpec    *AcceptSpec    `json:"accept_spec,omitempty"`
	DeferSpec     *DeferSpec     `json:"hold_spec,omitempty"`
	UpdateSource  *UpdateSource  `json:"update_source,omitempty"`
	AddMember     *AddMember     `json:"add_member,omitempty"`
	RaiseFormat   *RaiseFormat   `json:"raise_format,omitempty"`
	BeginStep     *BeginStep     `json:"begin_step,omitempty"`
	Progress      *Progress      `json:"progress,omitempty"`
	Pause         *SetPause      `json:"pause,omitempty"`
	RequestAction *RequestAction `json:"request_action,omitempty"`

	BeginFailover    *BeginFailover    `json:"begin_failover,omitempty"`
	CompleteFailover *CompleteFailover `json:"complete_failover,omitempty"`
	Watermark        *Watermark        `json:"watermark,omitempty"`
	ConfirmLease     *ConfirmLease     `json:"confirm_lease,omitempty"`
	MoveEndpoint     *MoveEndpoint     `json:"move_endpoint,omitempty"`

	BeginJob *BeginJob `json:"begin_job,omitempty"`
	EndJob   *EndJob   `json:"end_job,omitempty"`

	RecordSurvey *RecordSurvey `json:"record_survey,omitempty"`

	// EndIsolation confirms that a cluster from a backup may act on the outside; see Record.Isolated.
	EndIsolation bool `json:"end_isolation,omitempty"`
	// AcknowledgeRepairs are the IDs of the elements of Record.Repairs that an operator accepts as they are.
	AcknowledgeRepairs []string `json:"acknowledge_repairs,omitempty"`

	// Operate starts or cancels an operation on request. Unlike BeginStep, it does not depend on a revision, and is
	// accepted while the cluster is paused.
	Operate *StateChange `json:"operate,omitempty"`

	SetReplication *SetReplication `json:"set_replication,omitempty"`
	ResetSlot      *ResetSlot      `json:"reset_slot,omitempty"`
	Reserve        *Reserve        `json:"reserve,omitempty"`
	EndReservation *EndReservation `json:"end_reservation,omitempty"`

	ChangeTokens *access.Change `json:"change_tokens,omitempty"`
	Notified     *SetNotified   `json:"notified,omitempty"`
}

// Bootstrap creates the state of a new cluster.
type Bootstrap struct {
	Cluster   string   `json:"cluster"`
	ClusterID string   `json:"cluster_id"`
	Secrets   Secrets  `json:"secrets"`
	Members   []Member `json:"members"`
}

// RaiseFormat commits a newer format; see SupportedFormat.
type RaiseFormat struct {
	Format int `json:"format"`
	// Members are those that support the format. The command is rejected if the cluster has other members by now.
	Members map[string]Member `json:"members"`
}

// AcceptSpec makes a spec current and begins a run.
type AcceptSpec struct {
	Spec    *spec.Cluster `json:"spec"`
	Source  string        `json:"source,omitempty"`
	Message string        `json:"message,omitempty"`
	// Origin is the commit that the spec was read from. Without it, the spec overrides the Git source.
	Origin *SourceCommit `json:"origin,omitempty"`
	Inputs Inputs        `json:"inputs,omitzero"`
	// Base is the revision for which the spec was planned.
	Base    uint64  `json:"base"`
	Trigger Trigger `json:"trigger"`
	// Immediate exempts the steps of this revision from maintenance windows.
	Immediate bool `json:"immediate,omitempty"`
	// Steps are the steps of the plan that the operator reviewed.
	Steps []RunStep `json:"steps,omitempty"`
}

// DeferSpec holds a changed spec file for an operator's approval. A nil Proposal discards it.
type DeferSpec struct {
	Proposal *ProposedSpec `json:"proposal,omitempty"`
}

// AddMember adds a member, or replaces an earlier incarnation of it.
type AddMember struct {
	Member Member `json:"member"`
	// Format is the newest format that the node's ramd supports. The command is rejected if the cluster has a higher one.
	Format int `json:"format"`
}

// BeginStep begins a step of the plan and applies its changes to the cluster state.
type BeginStep struct {
	Step   string      `json:"step"`
	Change StateChange `json:"change"`
}

// StateChange holds the changes that one step makes to the cluster state.
type StateChange struct {
	// Revision is the revision for which the step was planned.
	Revision uint64 `json:"revision"`
	// Assignments replace the assignments of some nodes. Each Serial must be one higher than the one it replaces. A
	// node's first assignment may have any Serial, because its agent may have state from an earlier cluster.
	Assignments []Assignment `json:"assignments,omitempty"`
	// Reverts lists the manual changes that the assignment reverts, for Record.Reverted. It requires exactly one
	// assignment.
	Reverts []Drift `json:"reverts,omitempty"`
	// GrantPrimary names the primary of the next term.
	GrantPrimary *GrantPrimary `json:"grant_primary,omitempty"`
	// SystemID records the system identifier of the new cluster, and SourceRepository the repository from which its data
	// was restored, if any.
	SystemID         pg.SystemID `json:"system_id,omitempty"`
	SourceRepository string      `json:"source_repository,omitempty"`
	// Sync is the next sync set.
	Sync *SyncSet `json:"sync,omitempty"`
	// ActivateSync makes the newest sync set the only one that applies.
	ActivateSync *ActivateSync `json:"activate_sync,omitempty"`
	// Voter and Nonvoter change a member's voting status in Raft. RemoveMember removes a member from Raft and from the
	// cluster state.
	Voter        string `json:"voter,omitempty"`
	Nonvoter     string `json:"nonvoter,omitempty"`
	RemoveMember string `json:"remove_member,omitempty"`
	// Unreachable is set if the member in RemoveMember has not learned of its removal.
	Unreachable bool `json:"unreachable,omitempty"`
	// ReaddressMember changes the address of a member.
	ReaddressMember *ReaddressMember `json:"move_member,omitempty"`
	// Leftovers describes the files that a removed member leaves on its host, and how to delete them.
	Leftovers string `json:"leftovers,omitempty"`
	// BeginJob begins a backup job.
	BeginJob *BeginJob `json:"begin_job,omitempty"`
	// Events are added to the event log.
	Events []Event `json:"events,omitempty"`

	// Operation starts, advances or finishes an operation together with the other changes.
	Operation *OperationUpdate `json:"operation,omitempty"`
	// BeginRun begins a run, unless one is in progress.
	BeginRun Trigger `json:"begin_run,omitempty"`
	// RequestRestart adds restarts of nodes to Record.Requests. Operation must identify an operation that has already
	// started. When that operation ends, the restarts that have not begun are withdrawn.
	RequestRestart []string `json:"request_restart,omitempty"`
	// BeginFailover begins a switchover or a failover.
	BeginFailover *BeginFailover `json:"begin_failover,omitempty"`
	// Reset begins a new term in which the cluster's data is replaced, as in a restore. Restored records a completed
	// restore, and the point at which the cluster left its old timeline.
	Reset    *ResetCluster `json:"reset,omitempty"`
	Restored *Restored     `json:"restored,omitempty"`
	// ReserveTimeline raises Record.Timeline for a staged restore; zero for none.
	ReserveTimeline pg.Timeline `json:"reserve_timeline,omitempty"`
	// Upgrade changes the major upgrade. It is applied before Reset.
	Upgrade *SetUpgrade `json:"upgrade,omitempty"`
	// NextSecrets begins a rotation of the secrets.
	NextSecrets *Secrets `json:"next_secrets,omitempty"`
	// SecretsVersion is the version of the secrets that all nodes have loaded during a rotation. It advances the
	// rotation to its next phase.
	SecretsVersion uint64 `json:"secrets_version,omitempty"`
}

// AllAssignments returns every assignment that the change issues.
func (c StateChange) AllAssignments() []Assignment {
	if c.BeginFailover == nil {
		return c.Assignments
	}
	return slices.Concat(c.BeginFailover.Assignments, c.Assignments)
}

// ReaddressMember changes the address of a member's ramd.
type ReaddressMember struct {
	Node string      `json:"node"`
	To   RamdAddress `json:"to"`
}

// GrantPrimary makes Node the primary of Term, in a cluster that has no data yet.
type GrantPrimary struct {
	Node string `json:"node"`
	Term uint64 `json:"term"`
	// Grounds are NoData or ExistingPrimary, and Evidence concerns Node.
	Grounds  promotion.Grounds `json:"grounds"`
	Evidence DataEvidence      `json:"evidence,omitzero"`
}

// ActivateSync retires all sync sets but Set, which must be the newest. It is rejected unless Evidence proves that no
// acknowledged write depends on another.
type ActivateSync struct {
	Set      SyncSet              `json:"set"`
	Evidence promotion.Activation `json:"evidence"`
}

// Progress records changes in the state of steps, and other events. If Run is zero, no run is changed.
type Progress struct {
	Run uint64 `json:"run,omitempty"`
	// BeginRun begins a new run if none is in progress.
	BeginRun Trigger `json:"begin_run,omitempty"`
	// AddSteps are new steps. One that the run has already only replaces the description.
	AddSteps []RunStep `json:"add_steps,omitempty"`
	Started  []string  `json:"started,omitempty"`
	Done     []string  `json:"done,omitempty"`
	Dropped  []string  `json:"dropped,omitempty"`
	Finish   bool      `json:"finish,omitempty"`
	Events   []Event   `json:"events,omitempty"`
	// Alerts are added to Record.Alerts, or replace those with the same ID. One whose event has the severity Info is
	// removed instead. Each event is logged, unless it already has a number.
	Alerts Alerts `json:"alerts,omitempty"`
	// Incomplete holds RunStep.Incomplete, by step ID, for the dropped steps that were still needed.
	Incomplete map[string]string `json:"incomplete,omitempty"`
	// Operations are the state changes that operations make outside any step.
	Operations []StateChange `json:"operations,omitempty"`
	// AwaitApply are nodes to add to Record.AwaitingApply.
	AwaitApply []string `json:"await_apply,omitempty"`
	// RamdVersions holds new values of Member.Ramd, by node.
	RamdVersions map[string]string `json:"ramd_versions,omitempty"`
	// DrainedArchives are the revisions of the elements to remove from Record.EndedArchives.
	DrainedArchives []uint64 `json:"drained_archives,omitempty"`
	// DoneRepairs are the IDs of the elements to remove from Record.Repairs.
	DoneRepairs []string `json:"done_repairs,omitempty"`
	// Unfit replaces Record.Unfit; nil if unchanged.
	Unfit *UnfitNodes `json:"unfit,omitempty"`
	// PasswordFiles replaces Record.PasswordFiles; nil if unchanged.
	PasswordFiles *PasswordFiles `json:"password_files,omitempty"`
	// Slots changes Record.Slots; nil if unchanged.
	Slots *SlotChange `json:"slots,omitempty"`
	// Window sets Run.Window, and Resumed clears it.
	Window  *WindowWait `json:"window,omitempty"`
	Resumed bool        `json:"resumed,omitempty"`
	// Objects is the primary's progress in applying the declared SQL objects; nil if unchanged.
	Objects *ObjectProgress `json:"objects,omitempty"`
	// RolledOut is a revision whose rollout is complete. If that revision is still current, Record.Rollout is cleared.
	RolledOut uint64 `json:"rolled_out,omitempty"`
}

// SetPause pauses or resumes the cluster.
type SetPause struct {
	Paused bool   `json:"paused"`
	Reason string `json:"reason,omitempty"`
	// Failover begins atomically with the end of the pause; nil for none.
	Failover *BeginFailover `json:"failover,omitempty"`
}

// SetReplication stops the replication to a standby, or starts it again.
type SetReplication struct {
	Node    string `json:"node"`
	Stopped bool   `json:"stopped"`
}

// RequestAction is an operator's request to restart, reload or reinitialize nodes.
type RequestAction struct {
	Trigger Trigger `json:"trigger"`
	// Nodes are listed in the order in which they are processed.
	Nodes []string `json:"nodes"`
	// Restore is the backup from which nodes are reinitialized; nil clones the primary.
	Restore *RestoreSource `json:"restore,omitempty"`
	// FullCopy is set if a reinit must not reuse blocks of the old data directory.
	FullCopy bool      `json:"full_copy,omitempty"`
	Steps    []RunStep `json:"steps,omitempty"`
}

// Empty reports whether the progress changes nothing.
func (p Progress) Empty() bool {
	beginsOrEndsRun := p.BeginRun != "" || p.Finish
	stepChanges := len(p.AddSteps) + len(p.Started) + len(p.Done) + len(p.Dropped)
	otherItems := len(p.Events) + len(p.Alerts) + len(p.AwaitApply) + len(p.RamdVersions) + len(p.DrainedArchives) +
		len(p.Operations) + len(p.DoneRepairs)
	recordsObservation := p.Objects != nil || p.Unfit != nil || p.Slots != nil || p.PasswordFiles != nil
	changesRollout := p.Window != nil || p.Resumed || p.RolledOut != 0
	changesRun := beginsOrEndsRun || stepChanges > 0 || changesRollout
	return !changesRun && !recordsObservation && otherItems == 0
}
