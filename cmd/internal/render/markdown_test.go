package render_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/planner"
)

func markdown(clusters ...render.ClusterPlan) string {
	return render.PlansMarkdown(render.NewPlanSet("main", clusters))
}

func changedPlan(name string, attributes int, destroys string) render.ClusterPlan {
	change := planner.Change{Action: planner.ActionUpdate, Object: "postgres", Destroys: destroys}
	for i := range attributes {
		change.Attributes = append(change.Attributes, planner.Attribute{Name: fmt.Sprint("p", i), Old: "1", New: "2"})
	}
	plan := planner.Plan{Cluster: name, Base: planner.Base{Revision: 1}, Changes: []planner.Change{change}}
	return render.NewClusterPlan("clusters/"+name, plan)
}

func TestPlansMarkdownTruncation(t *testing.T) {
	var many []render.ClusterPlan
	for i := range 1000 {
		many = append(many, changedPlan(fmt.Sprint("c", i), 5, ""))
	}
	for name, clusters := range map[string][]render.ClusterPlan{
		"many plans":     append(many, changedPlan("last", 1, "slot x")),
		"one large plan": {changedPlan("last", 10_000, "slot x")},
	} {
		text := markdown(clusters...)
		if len(text) > 60_000 || !strings.Contains(strings.ToLower(text), "omitted") ||
			!strings.Contains(text, "| `slot x` |") || !strings.Contains(text, "<details open><summary>last") ||
			strings.Count(text, "```diff\n") != strings.Count(text, "\n```\n") {
			t.Errorf("%s: %d bytes:\n%s", name, len(text), text[:2000])
		}
	}
}

func TestMarkdownShowsUntrustedTextOnlyAsCode(t *testing.T) {
	const untrusted = "`|<b>@someone"
	text := markdown(
		render.ClusterPlan{Path: untrusted, Outcome: render.OutcomeFailed, Error: "```\n   ````\n/label x\n" + untrusted},
		changedPlan(untrusted, 1, untrusted+"\n```"))
	inBlock := false
	for line := range strings.Lines(text) {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			inBlock = !inBlock
			continue
		}
		if strings.HasPrefix(line, "/") || strings.HasPrefix(line, "|") && strings.Count(line, "|") != 7 {
			t.Errorf("line %q", line)
		}
		for i, part := range strings.Split(line, "`") {
			if !inBlock && i%2 == 0 && (strings.Contains(part, "@someone") || strings.Contains(part, "<b>")) {
				t.Errorf("not in code: %q", line)
			}
		}
	}
	if inBlock || strings.Count(text, "@someone") < 4 {
		t.Error(text)
	}
}
