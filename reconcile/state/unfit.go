package state

import (
	"maps"
	"slices"

	"github.com/ramhq/ram/pg"
)

// UnfitNodes maps the name of each unfit node to the reason. A standby is unfit if its host fails a requirement of the
// databases that the primary's host meets, such as the version of a collation; see pg.Incompatibility. It replicates
// correctly and confirms commits, but could return wrong results, and corrupt indexes as the primary. It therefore serves
// no reads, and is promoted only if an operator forces it or a failover has no other node with the same WAL.
//
// An incompatibility that the primary shares makes no node unfit, because avoiding that node would not help.
type UnfitNodes map[string]string

// Has reports whether a node is unfit.
func (u UnfitNodes) Has(node string) bool { return u[node] != "" }

// UnfitChange returns the value that Record.Unfit should have, or nil if it has that value. A node keeps its entry until
// the reports prove it wrong, so the entries outlast restarts, a change of leader and the loss of the primary.
func UnfitChange(rec *Record, obs Observed) *UnfitNodes {
	next := UnfitNodes{}
	for node := range rec.Assignments {
		reason, known := unfitReason(obs.Nodes[node], obs.Nodes[rec.Primary])
		if !known {
			reason = rec.Unfit[node]
		}
		if reason != "" && node != rec.Primary {
			next[node] = reason
		}
	}
	if maps.Equal(next, rec.Unfit) {
		return nil
	}
	return &next
}

// unfitReason returns the first incompatibility of a node that the primary does not share, or an empty string. The
// primary's check may be older or incomplete. The node is then unfit until a later check shows that the primary is no
// better, because the opposite error can corrupt indexes. known is false if the reports show neither fitness nor
// unfitness.
func unfitReason(node, primary NodeView) (reason string, known bool) {
	own := node.Report.Databases
	reference := primary.Report.Databases
	switch {
	case own == nil || !node.Reachable:
		return "", false
	case len(own.Incompatibilities) == 0:
		return "", own.Error == "" // an incomplete check proves no fitness
	case reference == nil:
		return "", false
	}
	i := slices.IndexFunc(own.Incompatibilities, func(x pg.Incompatibility) bool { return !reference.Shares(x) })
	if i < 0 {
		return "", own.Error == ""
	}
	return own.Incompatibilities[i].String(), true
}
