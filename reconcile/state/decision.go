package state

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// FailoverFormat is the version of the JSON form of FailoverInput and Decision.
const FailoverFormat = 1

// FailoverInput is the complete input for choosing a new primary. It is stored with the decision, so that the decision
// can be explained and reproduced later.
type FailoverInput struct {
	Format int `json:"format"`
	// Term is the term that needs a primary.
	Term uint64       `json:"term"`
	Kind FailoverKind `json:"kind"`
	// Target is the node that an operator requested; empty to choose the best candidate.
	Target string `json:"target,omitempty"`
	// Site is the site that takes over; empty unless this is a takeover.
	Site string `json:"site,omitempty"`
	// AcceptLoss is set if an operator accepts that acknowledged writes may be lost.
	AcceptLoss bool `json:"accept_data_loss,omitempty"`
	// OldPrimaryStopped is set if an operator confirms that PostgreSQL is stopped on the old primary.
	OldPrimaryStopped bool `json:"old_primary_stopped,omitempty"`

	Mode          spec.Mode          `json:"mode"`
	OnStandbyLoss spec.OnStandbyLoss `json:"on_standby_loss"`
	MaxLag        pg.Bytes           `json:"max_lag"`
	// SyncSets are the sync sets that apply to the old primary's term.
	SyncSets []SyncSet `json:"sync_sets"`
	// PreviousSyncSets are the sync sets of earlier terms. They no longer apply once a standby has reached the timeline
	// that the old primary created, because the old primary had every write that was acknowledged under those sets.
	PreviousSyncSets []SyncSet `json:"previous_sync_sets,omitempty"`

	// Confirmed is Watermark.Confirmed of the old primary: WAL up to it has been acknowledged. Zero if unknown.
	Confirmed pg.LSN `json:"confirmed,omitempty"`

	// Archive is set if the cluster archives WAL. Transfers is as in Failover.
	Archive   bool            `json:"archive,omitempty"`
	Transfers []EndedTransfer `json:"transfers,omitempty"`

	OldPrimary OldPrimary `json:"old_primary"`
	// WaitedFor is the time since nodes were assigned to disconnect from the old primary. WaitLimit is how long to wait
	// for reachable nodes that have not done so.
	WaitedFor time.Duration `json:"waited_for_ns"`
	WaitLimit time.Duration `json:"wait_limit_ns"`
	// Nodes are the data nodes by ID, then the WAL witnesses. The old primary is among them only if it runs as a
	// standby: it was never promoted, or is about to begin a new timeline (WALBranching).
	Nodes []Candidate `json:"nodes"`
}

// Candidate returns the named node, and whether it is among Nodes.
func (in FailoverInput) Candidate(node string) (Candidate, bool) {
	for i := range in.Nodes {
		if in.Nodes[i].Node == node {
			return in.Nodes[i], true
		}
	}
	return Candidate{}, false
}

// Backlog returns the amount of unreplayed WAL of n that counts in the order of preference.
func (in FailoverInput) Backlog(n Candidate) pg.Bytes {
	if n.Unreplayed <= pg.MB && in.WaitedFor < in.WaitLimit {
		// This amount takes milliseconds to replay. If it counted, the timing of two reports would override the
		// priorities.
		return 0
	}
	return n.Unreplayed
}

// OldPrimary describes the primary of the previous term.
type OldPrimary struct {
	Node string `json:"node"`
	Zone string `json:"zone,omitempty"`
	// Reachable is set if the node's agent responds.
	Reachable bool `json:"reachable,omitempty"`
	// Dead is set if the agent has received the new term and confirmed that no server process remains. DataIntact is
	// set if the data directory can then be started again.
	Dead       bool `json:"dead"`
	DataIntact bool `json:"data_intact"`
	// WAL is the result of comparing the node's WAL with that of the other nodes, and with the watermark.
	WAL WALCheck `json:"wal,omitzero"`
	// LeaseExpired is set if the node's lease has certainly expired.
	LeaseExpired bool `json:"lease_expired"`
	// Timeline is the timeline that the node began as the primary; zero if it began none.
	Timeline pg.Timeline `json:"timeline,omitempty"`
	// SwitchPoint is where that timeline branched off from its parent; zero if unknown.
	SwitchPoint pg.LSN `json:"switch_point,omitempty"`
	// LSN is the node's last known WAL position; zero if unknown.
	LSN pg.LSN `json:"lsn,omitempty"`
	// ShutDownCleanly is set if the server was shut down cleanly. LSN is then where the last record of its WAL begins,
	// on EndTimeline.
	ShutDownCleanly bool        `json:"shut_down_cleanly,omitempty"`
	EndTimeline     pg.Timeline `json:"end_timeline,omitempty"`
	// PromotionNotStarted is set if the node was chosen as the primary, but its promotion was never started.
	// FailoverInput.SyncSets and Timeline are then those of the preceding term.
	PromotionNotStarted bool `json:"promotion_not_started,omitempty"`
	// Inherited is the WAL with which the node was chosen as the primary; zero if unknown.
	Inherited Inheritance `json:"inherited,omitzero" since:"9"`
	// RestartedBefore is set if the node was also restarted as the primary at the beginning of its own term.
	RestartedBefore bool `json:"restarted_before,omitempty"`
	// RejectedLogins is Failover.RejectedLogins. It has no effect on the choice.
	RejectedLogins bool `json:"rejected_logins,omitempty" since:"9"`
}

// Inheritance is the WAL with which a standby was chosen as the primary. That WAL has every write of earlier terms that
// must be kept. The zero Inheritance proves nothing.
type Inheritance struct {
	// Predecessor is the primary that the standby has replaced.
	Predecessor string `json:"predecessor"`
	// End is the end of that WAL.
	End Position `json:"end"`
	// Shutdown is where the predecessor's shutdown checkpoint begins, if that WAL includes it; otherwise zero. The
	// predecessor has then not diverged.
	Shutdown pg.LSN `json:"shutdown,omitempty"`
	// PredecessorBranches is set while the predecessor is in DutyBranch, and so may be a standby that has diverged.
	PredecessorBranches bool `json:"predecessor_branches,omitempty"`
}

// Restartable reports whether the old primary's server can be started again, on its own timeline or on a new one.
func (p OldPrimary) Restartable() bool { return p.Dead && p.DataIntact && p.WAL.State.mayContinue() }

// EndsWithin reports whether the old primary has shut down cleanly, and n has its last WAL record. The last processes
// of the old server may still be running, but they write no WAL.
func (p OldPrimary) EndsWithin(n Candidate) bool {
	if !p.ShutDownCleanly {
		return false
	}
	if p.EndTimeline != 0 && n.Timeline != p.EndTimeline {
		return false // positions on different timelines cannot be compared
	}
	// p.LSN is where the last record begins, so WAL that ends exactly there lacks the record.
	return n.LSN > p.LSN
}

// WALCheck is the result of checking whether a stopped primary still has all the WAL that it wrote.
type WALCheck struct {
	State WALState `json:"state,omitempty"`
	// End is the end of the primary's WAL; zero if unknown.
	End Position `json:"end,omitzero"`
	// Missing is set in WALBranching if the primary could lack an acknowledged write. It names the nodes whose
	// positions would show whether the primary does.
	Missing []string `json:"missing,omitempty"`
	// Reason explains any state but WALUnchecked and WALComplete.
	Reason string `json:"reason,omitempty"`
}

// WALState determines whether a stopped primary may be started again.
type WALState string

const (
	// WALUnchecked means that the primary's WAL has not been compared, as while the primary runs or is unreachable.
	// This state permits nothing.
	WALUnchecked WALState = ""
	// WALComplete permits the primary to continue its timeline.
	WALComplete WALState = "complete"
	// WALPending means that a position which the check needs will be reported shortly.
	WALPending WALState = "pending"
	// WALAcknowledged means that the primary's host has restarted and the primary has every acknowledged write, but
	// that some node is not available for the comparison. The primary may continue only on a new timeline, so that any
	// further WAL on that node counts as diverged.
	WALAcknowledged WALState = "acknowledged"
	// WALUnproven is like WALAcknowledged, but the unavailable nodes could have acknowledged writes that the primary
	// lacks.
	WALUnproven WALState = "unproven"
	// WALBehind means that the primary has lost WAL. It continues only as a last resort, on a new timeline.
	WALBehind WALState = "behind"
	// WALDisputed means that another node has WAL at positions which the primary wrote in a run that ram did not observe.
	// The primary has lost that WAL if its host had returned to a snapshot, so only an operator can let it continue. The
	// state follows from Report.UnwatchedRun, and so does not occur before format 9.
	WALDisputed WALState = "disputed"
	// WALBranching means that the primary is being started as a standby, in order to begin a new timeline.
	WALBranching WALState = "branching"
)

// mayContinue reports whether the WAL was checked, and no loss was found.
func (s WALState) mayContinue() bool { return s != WALUnchecked && !s.ShowsRollback() }

// ShowsRollback reports whether there is evidence, certain or not, that the primary has lost WAL.
func (s WALState) ShowsRollback() bool { return s == WALBehind || s == WALDisputed }

// Candidate is a node that may become the primary, or whose promise may count toward a quorum.
type Candidate struct {
	Node     string `json:"node"`
	Zone     string `json:"zone,omitempty"`
	Priority int    `json:"priority"`
	// Passive is set for a node in a passive site. Its Priority is zero, unless an operator has requested it or it may
	// have confirmed commits.
	Passive bool `json:"passive,omitempty"`
	// Store is set for a WAL witness. Its promise counts, but it is never chosen.
	Store *pg.StoredWAL `json:"store,omitempty"`
	// Spooled is set while the node has yet to replay the WAL in its spool.
	Spooled bool `json:"spooled,omitempty"`
	// Removed is set for a node that is no longer in the spec. Its promise counts, but it is chosen
	// only if it may have writes that the others lack.
	Removed bool `json:"removed,omitempty"`
	// Reachable is set if the node's ramd responds and its server is running or starting. A failover waits for the
	// promise of such a node.
	Reachable bool `json:"reachable"`
	// Promised is set if, in this term, the node has disconnected from every earlier primary and reported the end of
	// its WAL. Timeline and LSN are then that end.
	Promised bool        `json:"promised"`
	Timeline pg.Timeline `json:"timeline,omitempty"`
	LSN      pg.LSN      `json:"lsn,omitempty"`
	// Unreplayed is how much of its WAL the node has yet to replay. A node is chosen only when this amount is zero.
	Unreplayed pg.Bytes `json:"unreplayed_bytes,omitempty"`
	// Replay is set if the node's WAL replay is stuck, or was stuck before the restart that is in progress.
	Replay ReplayState `json:"replay,omitempty"`
	// DamagedUpTo is set if the node's WAL is damaged. LSN is then the end of the intact part, and the node may have
	// acknowledged writes up to DamagedUpTo.
	DamagedUpTo pg.LSN `json:"damaged_up_to,omitempty"`
	// NeedsRewind is set for a stopped server that has run as a primary, or may have. Such a node counts as having
	// promised, because it can no longer acknowledge writes, but it cannot be chosen.
	NeedsRewind bool `json:"needs_rewind,omitempty"`
	// IntactOldPrimary is set if NeedsRewind is set and an operator could continue with the node's data.
	IntactOldPrimary bool `json:"intact_old_primary,omitempty"`
	// ManualPromotion is set if NeedsRewind is set and the node has writes from a manual promotion.
	ManualPromotion bool `json:"manual_promotion,omitempty"`
	// ReceivedUpTo is set if NeedsRewind is set and a server without a grant may have written the node's WAL (S11). As a
	// standby, it may have acknowledged writes up to this position.
	ReceivedUpTo pg.LSN `json:"received_up_to,omitempty" since:"9"`
	// CatchingUp is set if the node's data was restored from a backup or had damaged WAL, and has not caught up. The
	// node may lack writes that it acknowledged before, so its promise does not count for a sync set.
	CatchingUp bool `json:"catching_up,omitempty"`
	// Unfit is the node's entry in Record.Unfit; empty if the node is fit. Another node is preferred.
	Unfit string `json:"unfit,omitempty"`
	// MissingSlots are the logical slots of which the node has no usable copy. Another node is preferred.
	MissingSlots []string `json:"missing_slots,omitempty"`
	// ColdStart is set if the node has not streamed since its ramd started. If its disks have returned to an earlier
	// state, the node may lack writes that it acknowledged.
	ColdStart bool `json:"cold_start,omitempty"`
	// Unready describes a requirement for a primary that the node fails, such as a port that other nodes can connect
	// to; empty for none. Another node is preferred.
	Unready string `json:"unready,omitempty"`
	// Unchecked describes such a requirement whose check has no result yet. A result takes only moments, so the node's
	// priority takes precedence.
	Unchecked string `json:"unchecked,omitempty"`
	// StorageFault is the evidence that the node's storage or data is damaged; empty for none. Another node is
	// preferred.
	StorageFault string `json:"storage_fault,omitempty"`
	// SuspectedFault is evidence of such damage that appears only in the server's log. Any database user can forge a
	// log message, so the node's priority takes precedence.
	SuspectedFault string `json:"suspected_fault,omitempty"`
	// LowDiskSpace is set if a disk of the node is almost full. Another node is preferred.
	LowDiskSpace bool `json:"low_disk_space,omitempty"`
	// NotPromisedReason is the reason why the node has not promised.
	NotPromisedReason string `json:"not_promised_reason,omitempty"`
}

// ReplayState is the state of a candidate whose WAL replay has been stuck. The zero value means that replay works.
type ReplayState string

const (
	// ReplayRestarting means that the server is about to be restarted, or has yet to replay its WAL after the restart.
	ReplayRestarting ReplayState = "restarting"
	// ReplayStuckAgain means that the restart has not helped.
	ReplayStuckAgain ReplayState = "stuck_again"
)

// Promotable reports whether this failover may promote the node, regardless of the state of its data.
func (n Candidate) Promotable() bool { return n.Priority > 0 }

// CanBeChosen reports whether the node may become the primary at all.
func (n Candidate) CanBeChosen() bool {
	return n.Promotable() && !n.NeedsRewind && n.Replay != ReplayStuckAgain
}

// Damaged reports whether the node cannot replay all WAL that it has received.
func (n Candidate) Damaged() bool { return n.DamagedUpTo != 0 }

// WhyNeverChosen returns the reason why a standby for which CanBeChosen is false is not chosen.
func (n Candidate) WhyNeverChosen() string {
	switch {
	case n.Store != nil:
		return "it is a witness"
	case n.Removed:
		return "it is no longer in the spec"
	case n.Promotable():
		return "its WAL replay is stuck even after a restart (see its server log)"
	case n.Passive:
		return "it is in a passive site"
	}
	return "its priority is 0"
}

// IsBystander reports whether the node is in a passive site and not eligible. No failover waits for it.
func (n Candidate) IsBystander() bool { return n.Passive && !n.Promotable() }

// End returns the end of the node's intact WAL.
func (n Candidate) End() Position { return Position{Timeline: n.Timeline, LSN: n.LSN} }

// IsAheadOf reports whether n has a higher timeline than other or, on the same one, a higher LSN.
func (n Candidate) IsAheadOf(other Candidate) bool { return n.End().After(other.End()) }

// Decision is the result of choosing a primary.
type Decision struct {
	Format int    `json:"format"`
	Term   uint64 `json:"term"`
	// Chosen is the new primary; empty if none can be chosen yet.
	Chosen string `json:"chosen,omitempty"`
	// Grounds are those on which promotion.Verify admits Chosen.
	Grounds promotion.Grounds `json:"grounds,omitempty"`
	// PromoteDiverged is a previous primary that should take part in the failover without being rewound. It is set if
	// no standby can be chosen, and either that node has the WAL that the standbys lack, or an operator has accepted
	// the loss.
	PromoteDiverged string `json:"promote_diverged,omitempty"`
	// Transfer is set if a standby must fetch WAL first.
	Transfer Transfer `json:"transfer,omitzero"`
	// AwaitReplay is the standby that will be chosen if it can replay the rest of its WAL.
	AwaitReplay string `json:"await_replay,omitempty"`
	Reason      string `json:"reason"`
	// PossibleLoss describes the acknowledged writes that may be lost; empty for none.
	PossibleLoss string `json:"possible_loss,omitempty"`
	// Warning describes a loss that no evidence shows or excludes, and the operator's next action; empty for none.
	Warning string `json:"warning,omitempty"`
	// Nodes explains the outcome for each node.
	Nodes []NodeDecision `json:"nodes"`
}

// NodeDecision explains why a node was or was not chosen.
type NodeDecision struct {
	Node   string `json:"node"`
	Chosen bool   `json:"chosen,omitempty"`
	Reason string `json:"reason"`
}
