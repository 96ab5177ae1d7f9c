package render

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/state"
)

// conditionIndent aligns the further lines of a condition with its first one.
const conditionIndent = "           "

// statusConditions lists conditions with their remedies. Without a width, each is one line, which suits grep. A
// condition that several nodes have is listed once.
func statusConditions(out *strings.Builder, conditions health.List, style Style) {
	if len(conditions) == 0 {
		return
	}
	out.WriteString("\n" + style.Bold("Conditions:") + "\n")
	for i, c := range conditions {
		isRepetition := func(other state.Condition) bool { return differOnlyInNode(c, other) }
		if slices.ContainsFunc(conditions[:i], isRepetition) {
			continue
		}
		message := oneLine(c.Message)
		if c.Node != "" {
			message = "node " + c.Node + ": " + message
		}
		var others []string
		for _, other := range conditions[i+1:] {
			if isRepetition(other) {
				others = append(others, "node "+other.Node)
			}
		}
		if len(others) > 0 {
			message += " (also " + strings.Join(others, ", ") + ")"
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

// differOnlyInNode reports whether two nodes have the same condition.
func differOnlyInNode(a, b state.Condition) bool {
	onTwoNodes := a.Node != "" && b.Node != "" && a.Node != b.Node
	sameText := a.Message == b.Message && a.Remedy == b.Remedy && a.Detail == b.Detail
	return onTwoNodes && sameText && a.Code == b.Code && a.Severity == b.Severity && a.Subject == b.Subject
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
