package render

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/review/checklist"
	"github.com/ramhq/ram/reconcile/state"
)

// Checklist describes the items of the production checklist that the spec at path misses. Those that the user has
// accepted have no remedy.
func Checklist(path string, missed, accepted []checklist.Miss) string {
	var text strings.Builder
	if len(missed) == 0 {
		fmt.Fprintf(&text, "%s meets the items of the production checklist that a spec can show.\n", path)
	} else {
		fmt.Fprintf(&text, "%s misses %s of the production checklist:\n", path, state.Count(len(missed), "item"))
	}
	for _, miss := range missed {
		fmt.Fprintf(&text, "  %s: %s\n    %s\n", miss.Item, miss.Problem, miss.Remedy)
	}
	for _, miss := range accepted {
		fmt.Fprintf(&text, "  %s (accepted): %s\n", miss.Item, miss.Problem)
	}
	return text.String()
}
