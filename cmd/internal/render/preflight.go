package render

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
)

// Preflight formats the preview of a failover or switchover.
func Preflight(p dryrun.Preview, style Style) string {
	var out strings.Builder
	preflightHeading(&out, p, style)
	if len(p.Nodes) > 0 {
		out.WriteString("\n" + preflightNodes(p, style))
	}
	if p.Site != "" && !p.Rejected() {
		fmt.Fprintf(&out, "\nSite %s becomes active. The votes, the backups and the Git source move there.\n", oneLine(p.Site))
	}
	if p.Clients != "" {
		fmt.Fprintf(&out, "\nClients: %s.\n", oneLine(p.Clients))
	}
	if p.Loss != nil {
		fmt.Fprintf(&out, "\n%s\n  ! %s\n", style.Bad("ACKNOWLEDGED WRITES MAY BE LOST:"), oneLine(p.Loss.Text))
	} else if !p.Rejected() {
		fmt.Fprintf(&out, "%s\n", style.Good(durabilityOf(p)))
	}
	list(&out, style.Notice("Lost with the old primary:"), lostState(p.LostState))
	list(&out, style.Notice("Warnings:"), p.Warnings)
	list(&out, style.Bad("Rejected:"), p.Rejections.Messages())
	return out.String()
}

func preflightHeading(out *strings.Builder, p dryrun.Preview, style Style) {
	what := fmt.Sprintf("primary %s", dash(p.Primary))
	if p.InProgress {
		what = fmt.Sprintf("no primary, and a failover from %s is in progress (term %d)", p.Primary, p.Term)
	}
	if p.To != "" && !p.Rejected() {
		what += " -> " + p.To
	}
	if !p.At.IsZero() {
		what = fmt.Sprintf("scheduled for %s; with the cluster as it is now: %s", style.Moment(p.At), what)
	}
	fmt.Fprintf(out, "%s: %s\n", style.Bold(Capital(string(p.Kind))), what)
}

func preflightNodes(p dryrun.Preview, style Style) string {
	type node = dryrun.PreviewNode
	t := table[node]{style: style, indent: "  ", columns: []column[node]{
		{title: "NODE", cell: func(n node) cell { return chosen(n.Node, n.Chosen) }},
		{title: "LSN", cell: func(n node) cell { return plain(lsnText(n.LSN)) }},
		{title: "LAG", right: true, cell: func(n node) cell {
			if n.LSN == 0 {
				return plain("-")
			}
			return plain(pg.Bytes(n.Lag).Human())
		}},
		{title: "NOTE", cell: func(n node) cell { return plain(oneLine(n.Note)) }},
	}}
	return t.format(p.Nodes)
}

// chosen builds the cell for a node name, marked if the node is to be promoted.
func chosen(node string, is bool) cell {
	if is {
		return cell{text: node, ink: green}
	}
	return plain(node)
}

// durabilityOf describes the durability guarantee of a failover or switchover that has no Loss.
func durabilityOf(p dryrun.Preview) string {
	mayBeUnlogged := func(x dryrun.LostState) bool {
		return x.Kind == dryrun.UnloggedTable || x.Kind == dryrun.NotInspected
	}
	if slices.ContainsFunc(p.LostState, mayBeUnlogged) {
		return "No acknowledged write is lost, except those to unlogged tables."
	}
	return "No acknowledged write is lost."
}

func lostState(list []dryrun.LostState) []string {
	lines := make([]string, len(list))
	for i, x := range list {
		lines[i] = x.Text
	}
	return lines
}
