package render

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
)

// Extraction formats the plan of an extraction. file is the path of the dump, or empty.
func Extraction(plan api.ExtractResponse, file string, style Style) string {
	var out strings.Builder
	e := plan.Job.Extraction
	fmt.Fprintf(&out, "Extract %s", style.Bold(oneLine(e.Object.String())))
	if !e.Object.IsDatabase() {
		fmt.Fprintf(&out, " of %s", oneLine(pg.ObjectName{Database: e.Object.Database}.String()))
	}
	out.WriteString("\n")
	line := func(name, text string) { fmt.Fprintf(&out, "  %-8s  %s\n", name, text) }
	line("at", style.Bold(style.Target(e.Source.Target)))
	line("backup", fmt.Sprintf("%s%s, %s", plan.Backup.ID, in(plan.Backup.Repository),
		Volume(plan.Backup.Size, plan.Backup.Stored)))
	line("download", fmt.Sprintf("about %s of WAL, and the blocks that are read; without FUSE, the whole backup",
		plan.DownloadWAL.Human()))
	line("scratch", fmt.Sprintf("on node %s, at most %s: WAL, changed pages and a cache; without FUSE, %s more",
		plan.Job.Node, e.DiskLimit.Human(), plan.Size.Human()))
	switch {
	case e.IsDump():
		line("result", "the dump "+oneLine(file)+", for pg_restore")
	case e.As.IsDatabase():
		line("result", "the new "+oneLine(e.As.String())+", restored by a superuser")
	default:
		line("result", "the new "+oneLine(e.As.String())+", with rows but no indexes, constraints or grants")
	}
	for _, warning := range plan.Warnings {
		fmt.Fprintf(&out, "\n%s %s\n", style.Notice("Warning:"), oneLine(warning))
	}
	return out.String()
}
