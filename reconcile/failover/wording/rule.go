// Package wording describes the outcome of a failover for operators: the objections of package promotion, the possible
// data loss, and why each node was or was not chosen. No decision depends on it.
package wording

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/promotion"
)

// Objection describes why the node n is not admitted. It returns an empty string for nil.
func Objection(in state.FailoverInput, n state.Candidate, o *promotion.Objection) string {
	old := in.OldPrimary
	switch {
	case o == nil:
		return ""
	case o.Is(promotion.TooFewPromises), o.Is(promotion.RunsWithoutLease) && !in.AcceptLoss:
		return missingPromises(o)
	case o.Is(promotion.RunsWithoutLease):
		return fmt.Sprintf("PostgreSQL on node %[1]s may run without a lease, and too few standbys have disconnected from "+
			"it; start a missing node or node %[1]s, or stop PostgreSQL there and confirm this (ramctrl failover "+
			"--accept-data-loss --old-primary-stopped)", old.Node)
	case o.Is(promotion.LeaseValid):
		return fmt.Sprintf("the lease of node %s must expire, or its PostgreSQL must be confirmed stopped", old.Node)
	// The objections above concern the cluster. Those below concern n, and are irrelevant if it is not eligible.
	case !n.CanBeChosen():
		return "no standby that has disconnected from the old primary can be promoted"
	case o.Is(promotion.DamagedWAL):
		return fmt.Sprintf("the WAL of node %s is damaged after %s", n.Node, n.LSN)
	case o.Is(promotion.BelowWatermark):
		return fmt.Sprintf("standbys had confirmed the WAL up to %s, but that of node %s ends at %s, so the disks of a "+
			"standby may have returned to an earlier state", in.Confirmed, n.Node, n.LSN)
	case o.Is(promotion.MemberAhead):
		ahead, _ := in.Candidate(o.Holder.Node)
		return memberAhead(n, ahead)
	case o.Is(promotion.ExceedsMaxLag) && old.LSN == 0:
		return fmt.Sprintf("the last WAL position of node %s is unknown, so the lag cannot be compared with max_lag", old.Node)
	case o.Is(promotion.ExceedsMaxLag):
		return fmt.Sprintf("node %s, the standby with the most WAL, is %s behind, more than max_lag (%s)", n.Node,
			old.Evidence().Lag(n.End()).Human(), in.MaxLag.Human())
	}
	return fmt.Sprintf("node %s is not known to have every acknowledged write", n.Node)
}

// missingPromises describes a sync set of which too few members have disconnected from the old primary. Of n members
// that confirm commits with k, n - k + 1 must do so.
func missingPromises(o *promotion.Objection) string {
	n := len(o.Set.Members)
	members := strings.Join(o.Set.Members, ", ")
	missing := strings.Join(o.Absent, ", ")
	switch damaged := o.Holder; {
	case damaged.Holder == promotion.Unverified:
		return fmt.Sprintf("another standby must have the WAL up to %s (node %s may have acknowledged it, but %s)",
			damaged.DamagedUpTo, damaged.Node, state.UnprovenWAL)
	case damaged.Node != "":
		return fmt.Sprintf("another standby must have the WAL up to %s (node %s may have acknowledged it, but its WAL is "+
			"damaged after %s)", damaged.DamagedUpTo, damaged.Node, damaged.End.LSN)
	case o.Set.K == 1:
		return fmt.Sprintf("%s must disconnect from the old primary (missing: %s)", members, missing)
	}
	return fmt.Sprintf("at least %d of the standbys %s must disconnect from the old primary (disconnected: %d; missing: %s)",
		n-o.Set.K+1, members, n-len(o.Absent), missing)
}

func memberAhead(n, ahead state.Candidate) string {
	if ahead.Store != nil {
		return fmt.Sprintf("witness %s may have acknowledged writes that node %s lacks, and has not transferred them (it "+
			"has the WAL from %s, and that of node %[2]s ends at %[4]s on timeline %[5]d)",
			ahead.Node, n.Node, ahead.Store.Start, n.LSN, n.Timeline)
	}
	return fmt.Sprintf("node %s may have acknowledged writes that node %s lacks, and node %[1]s cannot be promoted because %[3]s",
		ahead.Node, n.Node, ahead.WhyNeverChosen())
}

// Loss describes the writes of the old primary that n may lack. It returns an empty string if there are none.
func Loss(old state.OldPrimary, n state.Candidate) string {
	switch lag := old.Evidence().Lag(n.End()); {
	case old.LSN == 0:
		return fmt.Sprintf("all writes that node %s has not received", n.Node)
	case lag > 0:
		return fmt.Sprintf("at least the last %s of WAL that node %s wrote", lag.Human(), old.Node)
	case old.ShutDownCleanly:
		return ""
	}
	return fmt.Sprintf("any writes after %s", n.LSN)
}

// ColdStart returns state.Decision.Warning for the result of promotion.TrustedAfterColdStart.
func ColdStart(old string, trusted []string) string {
	if len(trusted) == 0 {
		return ""
	}
	return fmt.Sprintf("ramd had restarted on %s: if a host there was restored from a snapshot, commits may be missing "+
		"that only node %s has; in that case rename the raft directory of node %[2]s and start it with its data, "+
		"so that their WAL is saved",
		strings.Join(trusted, ", "), old)
}
