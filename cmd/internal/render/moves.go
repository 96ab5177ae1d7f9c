package render

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/operation/move"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Moves formats the state of each move as a paragraph.
func Moves(moves []api.MoveStatus, style Style) string {
	paragraphs := make([]string, len(moves))
	for i, m := range moves {
		paragraphs[i] = moveParagraph(m, style)
	}
	return strings.Join(paragraphs, "\n")
}

func moveParagraph(m api.MoveStatus, style Style) string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s, from %s\n", style.Bold("Database "+oneLine(m.Database)), oneLine(m.Origin))
	line := func(name, text string) {
		if text != "" {
			fmt.Fprintf(&out, "  %-10s  %s\n", name, text)
		}
	}
	line("serving", "the "+string(m.Serving))
	line("stage", MoveActivity(m))
	replicates := m.Stage == state.MoveFollow || m.Stage == state.MoveCompare
	if replicates && m.Reported && m.Problem == "" {
		line("lag", Elapsed(m.Lag))
		line("WAL", fmt.Sprintf("%s retained, of at most %s", m.RetainedWAL.Human(), m.WALLimit.Human()))
	}
	if !m.Comparison.At.IsZero() {
		line("comparison", oneLine(move.Describe(m.Comparison))+", "+style.ago(m.Comparison.At))
	}
	if !m.Reverse && m.Stopped == "" {
		line("way back", "none, because of reverse = false")
	}
	if len(m.SchemaChanges) > 0 {
		line("schema", style.Notice("changed: "+oneLine(strings.Join(m.SchemaChanges, ", "))))
	}
	if m.Problem != "" {
		line("problem", style.Bad(oneLine(m.Problem)))
	}
	line("stopped", oneLine(m.Stopped))
	if m.Operation != 0 {
		line("cutover", fmt.Sprintf("see ramctrl operation show %d", m.Operation))
	}
	return out.String()
}

// MoveActivity describes the present work of a move, with its progress.
func MoveActivity(m api.MoveStatus) string {
	text := string(m.Stage)
	switch {
	case m.Activity != "":
		text += ": " + m.Activity
	case m.Stage == state.MoveFollow && m.Serving == spec.SideOrigin:
		text += ": the cluster applies the origin's changes"
	case m.Stage == state.MoveFollow:
		text += ": the origin applies the cluster's changes"
	}
	if m.Total > 0 {
		text += ", " + Transfer(m.Done, m.Total, 0)
	}
	return text
}
