package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/spec"
)

// statusTree draws the replication tree if a standby has another standby as its upstream.
func statusTree(out *strings.Builder, s status.Status) {
	cascaded := func(n status.NodeStatus) bool { return n.Upstream != "" && n.Upstream != s.Primary }
	if s.Primary == "" || !slices.ContainsFunc(s.Nodes, cascaded) {
		return
	}
	fmt.Fprintf(out, "\nReplication:\n  %s\n", s.Primary)
	drawStandbys(out, s.Nodes, s.Primary, "  ")
}

func drawStandbys(out *strings.Builder, nodes []status.NodeStatus, upstream, indent string) {
	standbys := slices.DeleteFunc(slices.Clone(nodes), func(n status.NodeStatus) bool { return n.Upstream != upstream })
	for i, n := range standbys {
		branch, below := "|- ", "|  "
		if i == len(standbys)-1 {
			branch, below = "`- ", "   "
		}
		out.WriteString(indent + branch + n.Name)
		if !n.Healthy {
			out.WriteString(" (not healthy)")
		}
		out.WriteString("\n")
		drawStandbys(out, nodes, n.Name, indent+below)
	}
}

// statusSites writes a table of the sites, if there are any.
func statusSites(out *strings.Builder, sites []status.SiteStatus, style Style) {
	if len(sites) == 0 {
		return
	}
	type site = status.SiteStatus
	t := table[site]{style: style, indent: "  ", columns: []column[site]{
		{title: "SITE", cell: func(s site) cell { return plain(s.Name) }},
		{title: "ROLE", cell: siteRole},
		{title: "NODES", cell: func(s site) cell { return plain(strings.Join(s.Nodes, ", ")) }},
		{title: "RELAY", cell: func(s site) cell { return plain(dash(strings.Join(s.Relays, ", "))) }},
		{title: "LAG", cell: siteLag},
	}}
	out.WriteString("\n" + t.format(sites))
}

func siteRole(s status.SiteStatus) cell {
	if s.Active {
		return cell{text: "active", ink: bold}
	}
	return plain("passive")
}

func siteLag(s status.SiteStatus) cell {
	switch {
	case s.Active:
		return plain("-")
	case s.LagBytes < 0:
		return cell{text: "unknown", ink: yellow}
	}
	return plain(pg.Bytes(s.LagBytes).Human() + ", " + wholeSeconds(s.LagSeconds))
}

func wholeSeconds(seconds float64) string {
	return spec.Duration(time.Duration(seconds) * time.Second).String()
}
