package render

import (
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// statusKept lists the unused data that nodes retain on disk.
func statusKept(out *strings.Builder, s status.Status) {
	var lines, clean []string
	for _, n := range s.Nodes {
		deletable := false
		for _, k := range n.Kept {
			lines = append(lines, "node "+n.Name+": "+Kept(k))
			deletable = deletable || !k.Temporary
		}
		if deletable {
			clean = append(clean, "ramctrl nodes clean "+n.Name)
		}
	}
	if len(lines) == 0 {
		return
	}
	fmt.Fprint(out, "\nUnused data retained on disk")
	if len(clean) > 0 {
		fmt.Fprintf(out, ", until you run %s", strings.Join(clean, " and "))
	}
	fmt.Fprintf(out, ":\n  %s\n", strings.Join(lines, "\n  "))
}

// Kept describes retained files in one line, with their path, size and reason.
func Kept(k pg.KeptFiles) string {
	var line strings.Builder
	line.WriteString(k.Path)
	if k.Size > 0 {
		fmt.Fprintf(&line, ", %s", k.Size.Human())
	}
	fmt.Fprintf(&line, ": %s", k.Reason)
	if !k.At.IsZero() {
		fmt.Fprintf(&line, " (%s)", k.At.UTC().Format(time.RFC3339))
	}
	if k.WAL != nil {
		fmt.Fprintf(&line, "; it has %s", k.WAL)
	}
	if k.Temporary {
		line.WriteString("; it is deleted once the new clone is replicating")
	}
	return line.String()
}
