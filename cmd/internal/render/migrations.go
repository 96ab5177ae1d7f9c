package render

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/feature/migration"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Migrations formats the state of each migration as a paragraph.
func Migrations(migrations []api.MigrationStatus, style Style) string {
	paragraphs := make([]string, len(migrations))
	for i, m := range migrations {
		paragraphs[i] = migrationParagraph(m, style)
	}
	return strings.Join(paragraphs, "\n")
}

func migrationParagraph(m api.MigrationStatus, style Style) string {
	var out strings.Builder
	fmt.Fprintf(&out, "%s, from %s\n", style.Bold("Database "+oneLine(m.Database)), oneLine(m.Origin))
	line := func(name, text string) {
		if text != "" {
			fmt.Fprintf(&out, "  %-10s  %s\n", name, text)
		}
	}
	line("serving", "the "+string(m.Serving))
	line("stage", MigrationActivity(m))
	replicates := m.Stage == state.MigrationFollow || m.Stage == state.MigrationCompare
	if replicates && m.Reported && m.Problem == "" {
		line("lag", Elapsed(m.Lag))
		line("WAL", fmt.Sprintf("%s retained, of at most %s", m.RetainedWAL.Human(), m.WALLimit.Human()))
	}
	if !m.Comparison.At.IsZero() {
		line("comparison", oneLine(migration.Describe(m.Comparison))+", "+style.ago(m.Comparison.At))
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

// MigrationActivity describes the present work of a migration, with its progress.
func MigrationActivity(m api.MigrationStatus) string {
	text := string(m.Stage)
	switch {
	case m.Activity != "":
		text += ": " + m.Activity
	case m.Stage == state.MigrationFollow && m.Serving == spec.SideOrigin:
		text += ": the cluster applies the origin's changes"
	case m.Stage == state.MigrationFollow:
		text += ": the origin applies the cluster's changes"
	}
	if m.Total > 0 {
		text += ", " + Transfer(m.Done, m.Total, 0)
	}
	return text
}
