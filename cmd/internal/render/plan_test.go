package render

import (
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

func TestAPlanFitsTheTerminalExceptForItsSQL(t *testing.T) {
	long := strings.Repeat("many words ", 12) + "end"
	statement := "COMMENT ON ROLE app IS '" + long + "'"
	plan := planner.Plan{
		Cluster: "demo", Revision: 2, Warnings: []string{long}, Effects: []planner.Effect{{Text: long, Cleared: true}},
		Changes: []planner.Change{{Object: "postgres", Attributes: []planner.Attribute{{Name: "hba", New: long}}}},
		Steps:   []planner.Step{{Summary: long, Reason: long, SQL: []state.ObjectChange{{SQL: statement}}}},
	}
	source := api.SourceResponse{Source: gitsync.Status{Reason: long}, Pending: &plan}
	out := Source(source, Style{Width: 80})
	var tooLong []string
	for line := range strings.SplitSeq(out, "\n") {
		if visible(line) > 80 {
			tooLong = append(tooLong, strings.TrimSpace(line))
		}
	}
	if !slices.Equal(tooLong, []string{statement + ";"}) {
		t.Errorf("these lines are too long: %q", tooLong)
	}
	if unlimited := Source(source, Style{}); !slices.Equal(strings.Fields(out), strings.Fields(unlimited)) {
		t.Errorf("the words differ:\n%s\n%s", out, unlimited)
	}
}
