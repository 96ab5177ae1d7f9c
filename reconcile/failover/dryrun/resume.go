package dryrun

import (
	"errors"
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
)

// Resume returns the command that ends a pause. If a standby was promoted manually and has commits that the primary
// lacks, the operator must name the node to continue with; otherwise keep may be empty. The error then lists the
// choices.
//
// Naming the promoted node begins a failover in the same command, so that a stopped primary is not started in between.
// oldPrimaryStopped is as in Consent; a repeated request can add it to that failover.
func Resume(rec *state.Record, obs state.Observed, keep string, oldPrimaryStopped bool) (*state.SetPause, error) {
	primary := rec.Primary
	target := ""
	if f := rec.Failover; f != nil {
		primary = f.OldPrimary
		target = f.Target
	}
	promoted := manuallyPromoted(rec, obs)
	consent := failover.Consent{Loss: true, OldPrimaryStopped: oldPrimaryStopped}
	keepsPrimary := keep != "" && keep == primary
	keepsTarget := keep != "" && keep == target // implies a failover in progress
	lacksConfirmation := keepsTarget && rec.Failover.AcceptLoss && !rec.Failover.OldPrimaryStopped
	needsChoice := len(promoted) > 0 && rec.Pause != nil
	switch {
	case lacksConfirmation && oldPrimaryStopped:
		// The failover to this node has begun, and now gets the confirmation that the old primary has stopped.
		return &state.SetPause{Failover: failover.BeginRequested(rec, state.KindFailover, keep, consent)}, nil
	case keep == "" && !needsChoice, keepsPrimary, keepsTarget:
		// The zero SetPause only ends the pause.
		return &state.SetPause{}, nil
	case keep == "":
		return nil, errors.New(describeChoices(obs, primary, promoted))
	case rec.Pause == nil:
		return nil, errors.New("the cluster is not paused: choose another primary with ramctrl failover")
	case obs.Nodes[keep].Report.ManualPromotion == nil:
		return nil, fmt.Errorf("node %s is not the primary, and has no commits from a manual promotion: see ramctrl status", keep)
	}
	// A paused cluster admits no failover, so it is previewed as if the pause had ended.
	resumed := *rec
	resumed.Pause = nil
	p := PreviewOf(&resumed, obs, state.KindFailover, keep, consent)
	if p.Rejected() {
		return nil, errors.New("the cluster stays paused: " + p.Rejections.String())
	}
	return &state.SetPause{Failover: failover.BeginRequested(&resumed, state.KindFailover, keep, consent)}, nil
}

// manuallyPromoted returns the standbys with commits from a manual promotion that no operator has discarded. The last
// report of an unreachable node counts too.
func manuallyPromoted(rec *state.Record, obs state.Observed) (names []string) {
	if rec.Spec == nil {
		return nil // a cluster can be paused before its first revision
	}
	for _, n := range rec.DataNodes() {
		r := obs.Nodes[n.Name].Report
		// A reinit discards the commits. Once it is assigned, the data directory has a lower generation than required.
		replaced := rec.Requests[n.Name].Reinit || r.Data.Generation < rec.Assignments[n.Name].Data.Generation
		if r.ManualPromotion != nil && !replaced {
			names = append(names, n.Name)
		}
	}
	return names
}

func describeChoices(obs state.Observed, primary string, promoted []string) string {
	var facts, choices strings.Builder
	for _, name := range promoted {
		fmt.Fprintf(&facts, "Node %s was promoted manually, and primary %s lacks its commits: %s.\n",
			name, primary, obs.Nodes[name].Report.ManualPromotion)
		fmt.Fprintf(&choices, "  ramctrl resume --primary %[1]s   fail over to node %[1]s; commits that only node "+
			"%[2]s has are lost, and their WAL is kept\n",
			name, primary)
	}
	return fmt.Sprintf("the cluster stays paused.\n%[1]sChoose the data to continue with:\n%[2]s"+
		"  ramctrl resume --primary %[3]s   continue with node %[3]s, without those commits; stop %[4]s and keep the data there",
		&facts, &choices, primary, strings.Join(promoted, ", "))
}
