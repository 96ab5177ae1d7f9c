package render

import (
	"strings"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
)

// conditionIndent aligns the further lines of a condition with its first one.
const conditionIndent = "           "

// statusConditions lists conditions with their remedies. Without a width, each is one line, which suits grep.
func statusConditions(out *strings.Builder, conditions health.List, style Style) {
	if len(conditions) == 0 {
		return
	}
	out.WriteString("\n" + style.Bold("Conditions:") + "\n")
	for _, c := range conditions {
		message := oneLine(c.Message)
		if c.Node != "" {
			message = "node " + c.Node + ": " + message
		}
		tag := oneLine(string(c.Code))
		if !c.Since.IsZero() && !style.Now.IsZero() {
			tag += ", for " + Elapsed(style.Now.Sub(c.Since))
		}
		lines := []string{"  " + severityLabel(c.Severity, style) + "  " + message + " " + style.Faint("["+tag+"]")}
		switch {
		case c.Remedy == "":
		case style.Width == 0:
			lines[0] += " -> " + oneLine(c.Remedy)
		default:
			lines = append(lines, conditionIndent+"-> "+oneLine(c.Remedy))
		}
		if style.Verbose {
			for detail := range strings.Lines(c.Detail) {
				lines = append(lines, conditionIndent+"- "+oneLine(detail))
			}
		}
		for _, line := range lines {
			out.WriteString(wrap(line, conditionIndent, style.Width) + "\n")
		}
	}
}

// severityLabel returns a label of constant width.
func severityLabel(severity state.Severity, style Style) string {
	switch severity {
	case state.Failure:
		return style.Bad("error") + "  "
	case state.Warning:
		return style.Notice("warning")
	}
	return "notice "
}
