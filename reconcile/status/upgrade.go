package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// MinorUpgrade is what makes all servers run the programs and libraries that are installed on their hosts. Standbys come first, as
// PostgreSQL's manual asks for: an older release may not understand the WAL of a newer one.
type MinorUpgrade struct {
	// Standbys are those to restart, in the order of the nodes.
	Standbys []string `json:"standbys"`
	// Primary is the primary if it runs old files; empty otherwise. A switchover comes before its restart.
	Primary string `json:"primary,omitempty"`
	// InPlace is set if no other node has data, so that the primary is restarted where it is.
	InPlace bool `json:"in_place,omitempty"`
	// Refusals say what has to be done first, on which node.
	Refusals []string `json:"refusals,omitempty"`
}

// Empty reports whether all servers run what is installed, as far as that is known.
func (u MinorUpgrade) Empty() bool { return len(u.Standbys) == 0 && u.Primary == "" }

// MinorUpgrade returns what is left to do of a minor upgrade. It follows from the state of the cluster alone, so an upgrade that was
// interrupted goes on where it was.
func (s Status) MinorUpgrade() MinorUpgrade {
	u := MinorUpgrade{Standbys: []string{}, InPlace: true}
	installed := map[string]string{} // nodes by release
	for _, n := range s.Nodes {
		if n.Name != s.Primary && n.Role != state.RoleWitness && n.State != NodeAbsent {
			u.InPlace = false
		}
		p := n.Programs
		switch {
		case n.Role == state.RoleWitness:
			continue
		case n.State == NodeUnreachable: // its server may run old programs, and could not follow a newer primary
			u.Refusals = append(u.Refusals, fmt.Sprintf("the ramd of node %s does not answer: start it, or remove the node from the spec", n.Name))
			continue
		case n.State != NodeRunning:
			continue // it starts with what is installed
		case p == nil:
			u.Refusals = append(u.Refusals, fmt.Sprintf("node %s does not say which PostgreSQL is installed there: wait a moment, or upgrade its ramd first", n.Name))
			continue
		case p.Installed == "":
			u.Refusals = append(u.Refusals, fmt.Sprintf("the programs of PostgreSQL on node %s were removed: install them again", n.Name))
			continue
		}
		release := pg.ReleaseOf(p.Installed)
		installed[release] = strings.TrimPrefix(installed[release]+", "+n.Name, ", ")
		switch {
		case !p.Outdated():
		case n.Reason == state.ReplicationStopped: // its restart would not count as complete
			u.Refusals = append(u.Refusals, fmt.Sprintf("node %s has to be restarted, and %s", n.Name, n.Reason))
		case n.Name == s.Primary:
			u.Primary = n.Name
		default:
			u.Standbys = append(u.Standbys, n.Name)
		}
	}
	if len(installed) > 1 {
		var where []string
		for release, nodes := range installed {
			where = append(where, fmt.Sprintf("%s on %s", release, nodes))
		}
		slices.Sort(where)
		u.Refusals = append(u.Refusals, "different releases of PostgreSQL are installed: "+strings.Join(where, ", ")+"; install the same one on every host first")
	}
	return u
}

// MinorUpgradeCommand restarts all servers that run old files.
const MinorUpgradeCommand = "ramctrl upgrade --minor"

// ProgramWarnings names the servers that run other files than are installed, and how to change that.
func ProgramWarnings(obs state.Observed) []string {
	var warnings []string
	where := map[string][]string{} // nodes by difference
	for _, name := range slices.Sorted(maps.Keys(obs.Nodes)) {
		if v := obs.Nodes[name]; v.Running() && v.Report.Server.Programs.Outdated() {
			difference := v.Report.Server.Programs.String()
			where[difference] = append(where[difference], name)
		}
	}
	for _, difference := range slices.Sorted(maps.Keys(where)) {
		warnings = append(warnings, fmt.Sprintf("PostgreSQL on %s: %s; to restart without an error for clients of the poolers: %s",
			strings.Join(where[difference], ", "), difference, MinorUpgradeCommand))
	}
	return warnings
}
