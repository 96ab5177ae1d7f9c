package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/objects"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// DriftState is the state of a manual change.
type DriftState string

const (
	// DriftReported changes are in effect, and the drift policy keeps them.
	DriftReported DriftState = "reported"
	// DriftPending changes are in effect, and are about to be reverted unless the cluster is paused.
	DriftPending DriftState = "pending"
	// DriftReverted changes have been reverted.
	DriftReverted DriftState = "reverted"
)

// NodeDrift is a manual change on one node.
type NodeDrift struct {
	Node  string     `json:"node"`
	State DriftState `json:"state"`
	// RevertedAt is set if State is DriftReverted.
	RevertedAt time.Time   `json:"reverted_at,omitzero"`
	Change     state.Drift `json:"change"`
}

// DriftOf returns the manual changes that were recently reverted, oldest first, followed by those in effect on the
// reachable nodes, by node. Ignored changes are omitted and sensitive values are masked. The result is never nil.
func DriftOf(rec *state.Record, obs state.Observed) []NodeDrift {
	current := reportedDrift(rec, obs)
	for name, v := range obs.Nodes {
		pending := planner.DriftToRevert(rec.Assignments[name], v)
		// The primary also compares the SQL objects. A comparison with an earlier revision of the spec is outdated.
		if r := v.Report.Objects; r != nil && v.Reachable && r.Revision == rec.Revision {
			pending = slices.Concat(pending, r.Drift)
		}
		for _, d := range pending {
			current = append(current, NodeDrift{Node: name, State: DriftPending, Change: d})
		}
	}
	slices.SortStableFunc(current, func(a, b NodeDrift) int { return strings.Compare(a.Node, b.Node) })
	list := []NodeDrift{}
	for _, r := range rec.Reverted {
		// A change that was reverted and has been made again is listed only as current.
		if !slices.ContainsFunc(current, func(d NodeDrift) bool { return d.Node == r.Node && d.Change == r.Drift }) {
			list = append(list, NodeDrift{Node: r.Node, State: DriftReverted, RevertedAt: r.At, Change: r.Drift})
		}
	}
	list = append(list, current...)
	sensitive := rec.SensitiveValues() // a value may have been marked after it was reverted
	for i := range list {
		list[i].Change = sensitive.RedactDrift(list[i].Change)
	}
	return list
}

// UncomparedNodes describes the data nodes whose manual changes DriftOf may lack, each with the reason.
func UncomparedNodes(rec *state.Record, obs state.Observed) (list []string) {
	if rec.Spec == nil {
		return nil
	}
	for _, n := range rec.Spec.Nodes {
		switch v := obs.Nodes[n.Name]; {
		case !n.HasData():
		case !v.Reachable:
			list = append(list, "the configuration of node "+n.Name+": its ramd is unreachable")
		case !v.Running():
			list = append(list, "the configuration of node "+n.Name+": PostgreSQL does not accept connections")
		case !v.PassedBarrier():
			// Its latest observation began before the request for a new one.
			list = append(list, "the configuration of node "+n.Name+": its ramd has not observed the host in time")
		}
	}
	return list
}

// reportedDrift returns the manual changes in effect that the policy reports, by node.
func reportedDrift(rec *state.Record, obs state.Observed) (list []NodeDrift) {
	for _, name := range slices.Sorted(maps.Keys(obs.Nodes)) {
		if v := obs.Nodes[name]; v.Reachable {
			for _, d := range rec.ReportedDrift(v.Report) {
				list = append(list, NodeDrift{Node: name, State: DriftReported, Change: d})
			}
		}
	}
	return list
}

// AcceptDrift returns a copy of c that includes the manual changes, and a note about each change that it cannot
// include. A later change of an attribute on a node overrides an earlier one. A parameter is set for the whole cluster
// if every server has the same new value, or if the parameter must be equal on all nodes. Otherwise it is set for
// single nodes, each with a note. The result is not validated.
func AcceptDrift(c *spec.Cluster, drift []NodeDrift) (accepted *spec.Cluster, notes []string) {
	next := *c
	next.Nodes = slices.Clone(c.Nodes)
	next.Slots = slices.Clone(c.Slots)
	parameters := map[string]map[string]string{} // by name and node
	for _, d := range drift {
		change := d.Change
		name, isParameter := strings.CutPrefix(change.Path, spec.ParametersPath)
		// The spec must not set a parameter that ramd manages itself.
		_, managed := c.ManagedParameter(name)
		settable := isParameter && !managed
		reason := ""
		switch {
		case strings.Contains(change.Have+change.Want+change.Found, spec.Mask):
			reason = "its value is sensitive"
		case settable && change.Where == pg.AllRolesScope: // only the primary reports it
			for _, n := range c.Nodes {
				if n.HasData() {
					parameters[name] = with(parameters[name], n.Name, change.Have)
				}
			}
		case settable && change.Have != "":
			parameters[name] = with(parameters[name], d.Node, change.Have)
		case !acceptOther(&next, change):
			reason = "the spec cannot express it"
		}
		if reason != "" {
			notes = append(notes, fmt.Sprintf("%s on node %s is omitted: %s",
				state.DescribeDrift([]state.Drift{change}), d.Node, reason))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(parameters)) {
		for _, node := range acceptParameter(&next, name, parameters[name]) {
			notes = append(notes, fmt.Sprintf("%s is set only for node %s, because not all nodes have this change: "+
				"move it to the postgres block if it should also apply after a failover", name, node))
		}
	}
	return &next, notes
}

// acceptOther adds a change of a pg_hba.conf or pg_ident.conf line, a slot or a SQL object to c. It returns false if
// the spec cannot express the change.
func acceptOther(c *spec.Cluster, x state.Drift) bool {
	switch {
	case x.Where == state.InSQL:
		return objects.Accept(c, x)
	case x.Path == spec.HBAPath:
		return acceptLine(&c.Postgres.HBA, x)
	case x.Path == spec.IdentPath:
		return acceptLine(&c.Postgres.Ident, x)
	case strings.HasPrefix(x.Path, spec.SlotsPath) && x.Have == state.SlotDropped && !strings.HasPrefix(x.Name, pg.SlotPrefix):
		// The slots with the prefix are those that ram keeps for its nodes. They have no block that could be removed.
		c.Slots = slices.DeleteFunc(c.Slots, func(s spec.Slot) bool { return s.Name == x.Name })
		return true
	}
	return false
}

// acceptLine appends a line that was added manually, or removes one that was deleted manually. It returns false if the
// deleted line is not in the spec.
func acceptLine(lines *[]string, x state.Drift) bool {
	i := slices.IndexFunc(*lines, func(line string) bool { return slices.Equal(strings.Fields(line), strings.Fields(x.Have+x.Want)) })
	switch {
	case x.Have != "" && i < 0:
		*lines = append(slices.Clip(*lines), x.Have)
	case x.Have == "" && i >= 0:
		*lines = slices.Delete(slices.Clone(*lines), i, i+1)
	case x.Have == "":
		return false
	}
	return true
}

// acceptParameter adds the values of a parameter to c, and returns the nodes in whose own blocks it has set one.
func acceptParameter(c *spec.Cluster, name string, byNode map[string]string) (nodes []string) {
	values := slices.Compact(slices.Sorted(maps.Values(byNode)))
	everywhere := !slices.ContainsFunc(c.Nodes, func(n spec.Node) bool { return n.HasData() && byNode[n.Name] == "" })
	shared := len(values) == 1 && (everywhere || spec.SameOnAllNodes(name))
	if shared {
		c.Postgres.Parameters = with(c.Postgres.Parameters, name, values[0])
	}
	for i, n := range c.Nodes {
		if value := byNode[n.Name]; value != "" && c.Parameter(n, name) != value {
			c.Nodes[i].Parameters = with(n.Parameters, name, value)
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

// with returns a copy of m in which key has the value. An existing key keeps its spelling.
func with(m map[string]string, key, value string) map[string]string {
	next := make(map[string]string, len(m)+1)
	for k, v := range m {
		if next[k] = v; strings.EqualFold(k, key) {
			key = k
		}
	}
	next[key] = value
	return next
}
