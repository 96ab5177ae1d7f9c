package status

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
)

// UpgradeStatus describes a major upgrade that can still be rolled back.
type UpgradeStatus struct {
	// From and To are the major versions.
	From int `json:"from"`
	To   int `json:"to"`
	// Fallback is the standby that stays on From until Deadline at the latest.
	Fallback string    `json:"fallback"`
	Deadline time.Time `json:"deadline"`
	// RestartsWait is set if the cluster is healthy and differs from its spec only by steps that wait for the upgrade to
	// be finalized. Status.Converged is false meanwhile.
	RestartsWait bool `json:"restarts_wait,omitempty"`
}

// upgradeStatus returns nil unless a standby is kept on the old version.
func upgradeStatus(rec *state.Record) *UpgradeStatus {
	deadline := majorupgrade.Deadline(rec)
	if deadline.IsZero() {
		return nil
	}
	u := rec.Upgrade
	return &UpgradeStatus{From: u.From.Version, To: u.To.Version, Fallback: u.Fallback, Deadline: deadline.UTC()}
}

// warnings returns the warning about reduced redundancy, or nil if u is nil.
func (u *UpgradeStatus) warnings() []string {
	if u == nil {
		return nil
	}
	return []string{fmt.Sprintf("reduced redundancy: standby %s stays on PostgreSQL %d until %s, receives no writes and "+
		"cannot be promoted; run ramctrl upgrade finalize to upgrade it now, or ramctrl upgrade rollback to return to it",
		u.Fallback, u.From, u.Deadline.Format(time.RFC3339))}
}

// describeFallback corrects the status of the fallback, which is healthy without replicating. Its WAL positions are
// not comparable with the primary's. u may be nil.
func (u *UpgradeStatus) describeFallback(node *NodeStatus, view state.NodeView) {
	if u == nil || node.Name != u.Fallback {
		return
	}
	node.LagBytes, node.ReplayLagBytes, node.Sync = -1, -1, ""
	if view.Running() && view.Report.Server.Recovery && view.Report.Problem == nil {
		node.Healthy, node.Reason = true, fmt.Sprintf("kept on PostgreSQL %d", u.From)
	}
}
