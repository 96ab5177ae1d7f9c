package render

import (
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/spec"
)

// Restore formats the plan of a cluster restore, including the data that would be lost.
func Restore(cluster string, r api.RestoreResponse, style Style) string {
	var out strings.Builder
	fmt.Fprintf(&out, "Restore the whole cluster %s\n", style.Bold(cluster))
	line := func(name, text string) { fmt.Fprintf(&out, "  %-10s  %s\n", name, text) }
	line("to", style.Bold(style.Target(r.Target)))
	line("backup", fmt.Sprintf("%s%s, %s", r.Backup.ID, in(r.Backup.Repository), Volume(r.Backup.Size, r.Backup.Stored)))
	line("finished", style.dated(r.Backup.Finished))
	line("verified", verifiedText(r.Backup, style))
	for _, l := range reachLines(r.Range, style) {
		line(l.name, l.text)
	}
	line("primary", r.Node)
	if r.RecoveryTime > 0 {
		line("duration", estimated(r.RecoveryTime))
	}
	out.WriteString("\nSteps:\n")
	for i, step := range r.Steps {
		fmt.Fprintf(&out, "  %d. %s\n", i+1, oneLine(step))
	}
	for _, warning := range r.Warnings {
		fmt.Fprintf(&out, "\n%s %s\n", style.Notice("Warning:"), oneLine(warning))
	}
	if r.DataLoss != "" {
		fmt.Fprintf(&out, "\n%s\n  ! %s\n", style.Bad("THIS DATA IS LOST:"), oneLine(r.DataLoss))
	}
	return out.String()
}

// estimated formats an estimate of the recovery time.
func estimated(d time.Duration) string {
	if d > 5*time.Minute {
		d = d.Round(time.Minute)
	}
	return "about " + spec.Duration(d).String()
}
