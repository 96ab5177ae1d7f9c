package render

import (
	"cmp"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// Drift formats manual changes, one per line.
func Drift(drift []status.NodeDrift, style Style) string {
	type change = status.NodeDrift
	t := table[change]{style: style, columns: []column[change]{
		{title: "NODE", cell: func(d change) cell { return plain(d.Node) }},
		{title: "STATE", cell: func(d change) cell {
			if d.State == status.DriftReverted {
				return plain("reverted " + style.stamp(d.RevertedAt))
			}
			return cell{text: string(d.State), ink: yellow}
		}},
		{title: "ATTRIBUTE", cell: func(d change) cell { return plain(oneLine(cmp.Or(d.Change.Path, d.Change.Name))) }},
		{title: "CHANGED IN", cell: func(d change) cell { return plain(d.Change.Where) }},
		{title: "SPEC", cell: func(d change) cell { return plain(driftWant(d.Change)) }},
		{title: "FOUND", cell: func(d change) cell { return plain(driftSide(d.Change.Have)) }},
	}}
	return t.format(drift)
}

// driftWant formats the spec's side of a manual change. SQL is not quoted, so that it can be copied.
func driftWant(d state.Drift) string {
	if d.Where == state.InSQL {
		return oneLine(d.Want)
	}
	return driftSide(d.Want)
}
