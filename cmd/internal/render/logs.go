package render

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
)

// Logs formats log lines with their time, node and source.
func Logs(lines []api.LogLine, style Style) string {
	var out strings.Builder
	for _, line := range lines {
		at := line.At.In(cmp.Or(style.Zone, time.UTC)).Format("2006-01-02 15:04:05.000")
		fmt.Fprintf(&out, "%s  %s  %-8s  %s\n", style.Faint(at), style.Bold(line.Node), line.Source, printable(line.Text))
	}
	return out.String()
}
