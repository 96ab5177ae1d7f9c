package render

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/minorupgrade"
	"github.com/ramhq/ram/reconcile/state"
)

// runningReleases formats the running PostgreSQL releases for the status heading. It returns "" if they are unknown.
func runningReleases(s status.Status) string {
	var releases []string
	for _, n := range s.Nodes {
		if n.Binaries != nil {
			releases = append(releases, pg.ReleaseOf(n.Binaries.Running))
		}
	}
	if len(releases) == 0 {
		return ""
	}
	slices.Sort(releases)
	return "   PostgreSQL " + strings.Join(slices.Compact(releases), ", ")
}

// MinorUpgrade formats the plan of a minor upgrade. p is the preview of its switchover, or nil if there is none.
func MinorUpgrade(s status.Status, u minorupgrade.Plan, p *dryrun.Preview, style Style) string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s of cluster %s:\n\n", style.Bold("Minor upgrade"), s.Cluster)
	out.WriteString(binariesTable(s, style))
	if !u.Empty() {
		out.WriteString("\nSteps, in order:\n\n")
	}
	for i, step := range upgradeSteps(s, u, p) {
		fmt.Fprintf(&out, "  %d. %s\n", i+1, step)
	}
	warnings := u.Warnings
	if p != nil {
		if p.Clients != "" {
			fmt.Fprintf(&out, "\nClients during the switchover: %s.\n", oneLine(p.Clients))
		}
		list(&out, style.Notice("Lost with the old primary:"), lostState(p.LostState))
		warnings = slices.Concat(p.Warnings, warnings)
	}
	list(&out, style.Notice("Warnings:"), warnings)
	list(&out, style.Bad("Rejected:"), u.Rejections.Messages())
	return out.String()
}

func binariesTable(s status.Status, style Style) string {
	type node = status.NodeStatus
	servers := slices.DeleteFunc(slices.Clone(s.Nodes), func(n node) bool { return n.Role == state.RoleWitness })
	version := func(of func(pg.BinaryVersions) string) func(n node) cell {
		return func(n node) cell {
			if n.Binaries == nil {
				return plain("-")
			}
			return plain(dash(of(*n.Binaries)))
		}
	}
	t := table[node]{style: style, indent: "  ", columns: []column[node]{
		{title: "NODE", cell: func(n node) cell { return plain(n.Name) }},
		{title: "ROLE", cell: func(n node) cell { return statusRole(n.Role) }},
		{title: "RUNS", cell: version(func(p pg.BinaryVersions) string { return p.Running })},
		{title: "INSTALLED", cell: version(func(p pg.BinaryVersions) string { return p.Installed })},
		{title: "REPLACED FILES", cell: version(func(p pg.BinaryVersions) string { return strings.Join(p.Replaced, ", ") })},
	}}
	return t.format(servers)
}

func upgradeSteps(s status.Status, u minorupgrade.Plan, p *dryrun.Preview) (steps []string) {
	for _, standby := range u.Standbys {
		steps = append(steps, "restart PostgreSQL on node "+standby)
	}
	switch {
	case u.Primary == "":
	case u.InPlace:
		steps = append(steps, fmt.Sprintf("restart PostgreSQL on node %s: clients wait or are disconnected until it is "+
			"back, because no standby can be promoted", u.Primary))
	default:
		to := "the best standby"
		if p != nil && p.To != "" {
			to = p.To + ", or to a standby that is further ahead by then"
		}
		steps = append(steps, fmt.Sprintf("switch over from %s to %s; %[1]s then starts with the installed "+
			"binaries, as a standby", s.Primary, to))
	}
	return steps
}
