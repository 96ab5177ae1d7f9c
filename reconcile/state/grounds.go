package state

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// The grounds of a GrantPrimary.
const (
	// NoData requires that the cluster has no data yet, and that the node is assigned to create it.
	NoData promotion.Grounds = "no_data"
	// ExistingPrimary requires that the cluster has no data yet, and that the node has the primary of the system that the
	// spec adopts.
	ExistingPrimary promotion.Grounds = "existing_primary"
)

// The grounds of a ResetCluster.
const (
	// StagedCopy commits a restore. It requires that the restore has stopped writes, and that the node has staged its
	// data. All other data becomes unusable. The node stays fenced, so the previous primary need not have stopped yet.
	StagedCopy promotion.Grounds = "staged_copy"
	// RestoredData starts the primary of a committed restore. It requires that the node's data directory has been
	// replaced with the staged copy.
	RestoredData promotion.Grounds = "restored_data"
	// ConvertedData switches to the new system of a major upgrade. It requires that the primary has shut down cleanly, and
	// has converted its own data, which therefore has every acknowledged write (S2).
	ConvertedData promotion.Grounds = "converted_data"
	// UnusedSystem returns to the old system. It requires that the primary is stopped, and that no server of the new
	// system has ever run, so there is no write to lose (S2).
	UnusedSystem promotion.Grounds = "unused_system"
	// FallbackData returns to the old system at an operator's request, and discards the writes on the new one. It requires
	// that the node is the fallback, that it has all WAL of the old system, and that the primary of the new system can
	// acknowledge no more writes (S1).
	FallbackData promotion.Grounds = "fallback_data"
)

// DataEvidence is the part of a node's report on which those grounds depend. The zero DataEvidence proves nothing.
type DataEvidence struct {
	// SystemID and Generation are those of its data directory; zero unless that holds a cluster.
	SystemID   pg.SystemID `json:"system_id,omitempty"`
	Generation uint64      `json:"generation,omitempty"`
	// Primary is set if the data directory is not that of a standby.
	Primary bool `json:"primary,omitempty"`
	// Stopped is set if its server is stopped, and its agent has no action in progress that could start it.
	Stopped bool `json:"stopped,omitempty"`
	// ReplayLSN is how far its server has replayed; zero unless it runs as a standby.
	ReplayLSN pg.LSN `json:"replay_lsn,omitempty"`
	// Staged is the ID of the restore for which it has promoted a staged copy; zero for none.
	Staged uint64 `json:"staged,omitempty"`
	// Upgrade is the state of a major upgrade on its host.
	Upgrade pg.LocalUpgrade `json:"upgrade,omitzero"`
}

// DataEvidenceOf returns the evidence in the latest report of a node.
func DataEvidenceOf(rec *Record, obs Observed, node string) DataEvidence {
	view := obs.Nodes[node]
	report := view.Report
	evidence := DataEvidence{
		Stopped: view.Idle(rec.Assignments[node]) && report.Server.State == pg.ServerStopped,
		Upgrade: report.Upgrade,
	}
	if report.Data.State == pg.DirCluster {
		evidence.SystemID = report.Data.SystemID
		evidence.Generation = report.Data.Generation
		evidence.Primary = !report.Data.Standby
	}
	if view.Running() && report.Server.Recovery {
		evidence.ReplayLSN = report.Server.ReplayLSN
	}
	if staging := report.Staging; staging != nil && staging.State == StagingDone && staging.Branch != (StagedBranch{}) {
		evidence.Staged = staging.ID.Operation
	}
	return evidence
}

// requirement is one condition of some grounds. otherwise states the fact that contradicts it.
type requirement struct {
	met       bool
	otherwise string
}

// admitOnGrounds returns an error for the first requirement that is not met, or if there is none. The error wraps
// ErrStale, because the cluster state may have changed since the step was planned.
func admitOnGrounds(node string, grounds promotion.Grounds, requirements []requirement) error {
	if len(requirements) == 0 {
		return fmt.Errorf("node %s may not become the primary: %q are no grounds for this change", node, grounds)
	}
	for _, r := range requirements {
		if !r.met {
			return fmt.Errorf("%w: node %s may not become the primary on the grounds %q: %s", ErrStale, node, grounds, r.otherwise)
		}
	}
	return nil
}

// grantRequirements returns the requirements of the grounds of change.GrantPrimary, or nil if it has none.
func (r *Record) grantRequirements(change StateChange) []requirement {
	grant := change.GrantPrimary
	assignment := change.assignmentOf(grant.Node)
	hasNoData := requirement{r.SystemID == 0, "the cluster has data"}
	existing := ExistingData(r.Spec)
	switch grant.Grounds {
	case NoData:
		return []requirement{
			hasNoData,
			{existing == nil, "the spec adopts existing servers"},
			{assignment.Role() == RolePrimary, "it is not assigned to create the data"},
		}
	case ExistingPrimary:
		return []requirement{
			hasNoData,
			{existing != nil && grant.Evidence.SystemID == existing.SystemID, "it does not have the system that the spec adopts"},
			{grant.Evidence.Primary, "it has the data of a standby"},
		}
	}
	return nil
}

// resetRequirements returns the requirements of the grounds of change.Reset, or nil if it has none.
func (r *Record) resetRequirements(change StateChange) []requirement {
	switch change.Reset.Grounds {
	case StagedCopy, RestoredData:
		return r.restoreRequirements(change)
	case ConvertedData, UnusedSystem, FallbackData:
		return r.upgradeRequirements(change)
	}
	return nil
}

// restoreRequirements is resetRequirements for StagedCopy and RestoredData. Record.MinGeneration is the lowest version
// number of a data directory that is still usable, so raising it discards the present data.
func (r *Record) restoreRequirements(change StateChange) []requirement {
	reset := change.Reset
	restore := r.ActiveOperation(RestoreOperation)
	// The phases that stop writes are those that exclude failovers.
	if restore == nil || !restore.Phase.Locks.Excludes(ToFailOver) {
		return []requirement{{false, "no restore has stopped writes"}}
	}
	// A restore can be canceled until its commit.
	committed := !restore.Phase.Cancel
	if reset.Grounds == StagedCopy {
		return []requirement{
			{!committed, "the restore is already committed"},
			{reset.Evidence.Staged == restore.ID, "it has not staged the data of this restore"},
			{reset.MinGeneration > r.MinGeneration, "the present data would remain usable"},
			{change.assignmentOf(reset.Primary).Fenced(), "it could start before the previous primary has stopped"},
		}
	}
	hasRestoredData := reset.Evidence.SystemID != 0 && reset.Evidence.Generation >= r.MinGeneration
	return []requirement{
		{committed && reset.Primary == r.Primary, "the restore is not committed to this node"},
		{hasRestoredData, "its data is from before the restore"},
		{reset.MinGeneration == r.MinGeneration, "the commit has determined which data is usable"},
	}
}

// upgradeRequirements is resetRequirements for ConvertedData, UnusedSystem and FallbackData. The old and the new system
// are the cluster before and after pg_upgrade, and Record.Upgraded reports that it has switched to the new one.
func (r *Record) upgradeRequirements(change StateChange) []requirement {
	reset := change.Reset
	upgrade := r.Upgrade
	// An upgrade holds LockServers while writes are stopped.
	if upgrade == nil || change.Upgrade == nil || r.LockedBy(LockServers) == nil {
		return []requirement{{false, "no major upgrade has stopped writes"}}
	}
	evidence := reset.Evidence
	target := change.Upgrade.Switch
	converted := evidence.Upgrade.Attempt == upgrade.Attempt && evidence.Upgrade.Progress == pg.UpgradeConverted
	isPrimary := requirement{reset.Primary == r.Primary, "it is not the primary"}
	returns := requirement{r.Upgraded() && target == upgrade.From.ID, "the cluster does not return to the old system"}
	switch reset.Grounds {
	case ConvertedData:
		return []requirement{
			{!r.Upgraded() && target != upgrade.From.ID, "the cluster does not switch to the new system"},
			isPrimary,
			{upgrade.Checkpoint != 0, "it has not shut down cleanly"},
			{converted && evidence.SystemID != 0 && evidence.SystemID == target, "it has not converted its data"},
		}
	case UnusedSystem:
		return []requirement{
			returns,
			isPrimary,
			{converted && !evidence.Upgrade.Started, "the new system may have accepted writes"},
			{evidence.Stopped, "its server may still start"},
		}
	}
	// Upgrade.Checkpoint is where the last record of the old system begins.
	hasAllOldWAL := evidence.SystemID == upgrade.From.ID && evidence.ReplayLSN > upgrade.Checkpoint
	return []requirement{
		returns,
		{reset.Primary == upgrade.Fallback, "it is not the fallback"},
		{hasAllOldWAL, "it lacks WAL of the old system"},
		{r.Failover != nil && reset.Fence != nil && reset.Fence.Objection(r) == nil, "the previous primary may still commit"},
	}
}

// FenceEvidence are the observations that show whether a primary whose writes are discarded can still acknowledge any.
type FenceEvidence struct {
	// Input is that of the failover which has revoked the primary's role.
	Input FailoverInput `json:"input"`
	// ConfirmedStopped is set if an operator confirms that the primary's server is stopped.
	ConfirmedStopped bool `json:"confirmed_stopped,omitempty"`
}

// Objection returns nil if the old primary can acknowledge no more writes (S1); see promotion.Case.Fence. A failover must
// be in progress.
func (f FenceEvidence) Objection(r *Record) *promotion.Objection {
	rule := f.Input.WithTerms(r).Case()
	rule.AcceptLoss = true // the request to discard the writes is that consent
	rule.OldPrimaryStopped = rule.OldPrimaryStopped || f.ConfirmedStopped
	return rule.Fence()
}

// assignmentOf returns the assignment that the change issues to a node, or the zero Assignment.
func (c StateChange) assignmentOf(node string) Assignment {
	i := slices.IndexFunc(c.Assignments, func(a Assignment) bool { return a.Node == node })
	if i < 0 {
		return Assignment{}
	}
	return c.Assignments[i]
}
