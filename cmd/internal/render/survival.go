package render

import (
	"slices"

	"github.com/ramhq/ram/reconcile/failover/survival"
)

// Survival formats the table of what a cluster survives. Domains of one kind with the same outcome share a line. The
// result is empty for an empty table.
func Survival(s survival.Table, style Style) string {
	if len(s) == 0 {
		return ""
	}
	type line = survival.Table
	var lines []line
	for _, row := range s {
		i := slices.IndexFunc(lines, func(l line) bool { return l[0].Kind == row.Kind && l[0].Outcome == row.Outcome })
		if i < 0 {
			i, lines = len(lines), append(lines, nil)
		}
		lines[i] = append(lines[i], row)
	}
	marked := func(text string, bad bool) cell {
		if bad {
			return cell{text: text, ink: yellow}
		}
		return plain(text)
	}
	t := table[line]{style: style, indent: "  ", columns: []column[line]{
		{title: "IF LOST", cell: func(l line) cell { return plain(printable(l.Domains())) }},
		{title: "FAILOVER", cell: func(l line) cell {
			text, _, _ := l[0].Outcome.Words()
			return plain(text)
		}},
		{title: "COMMITS", cell: func(l line) cell {
			_, text, _ := l[0].Outcome.Words()
			commits := l[0].Outcome.Commits
			return marked(text, commits == survival.CommitsStop || commits == survival.CommitsWait)
		}},
		{title: "DATA LOSS", cell: func(l line) cell {
			_, _, text := l[0].Outcome.Words()
			return marked(text, l[0].Outcome.DataLoss != survival.LosesNothing)
		}},
	}}
	return t.format(lines)
}
