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

// describeFallback corrects the status of the fallback, which is healthy without replicating. Its WAL positions are
// not comparable with the primary's. u may be nil.
func (u *UpgradeStatus) describeFallback(node *NodeStatus) {
	if u == nil || node.Name != u.Fallback {
		return
	}
	node.LagBytes = -1
	node.ReplayLagBytes = -1
	node.Sync = ""
	if node.Healthy {
		node.Reason = fmt.Sprintf("kept on PostgreSQL %d", u.From)
	}
}
