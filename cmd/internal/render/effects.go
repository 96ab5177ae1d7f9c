package render

import (
	"strings"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/spec"
)

// impactTexts has the words for each impact in summaries, in the order of display.
var impactTexts = []struct {
	impact spec.Impact
	text   string
}{
	{spec.ImpactLockout, "clients can lose access"},
	{spec.ImpactInterrupt, "clients are interrupted"},
	{spec.ImpactWeaken, "protection is weakened"},
	{spec.ImpactDestroy, "a change is irreversible"},
}

// impacts returns the words for the impacts of a plan's effects.
func impacts(p planner.Plan) (texts []string) {
	for _, i := range impactTexts {
		if p.Has(i.impact) {
			texts = append(texts, i.text)
		}
	}
	return texts
}

// affectsClients reports whether the new spec can stop a client from working, whatever its steps are.
func affectsClients(p planner.Plan) bool {
	return p.Has(spec.ImpactLockout) || p.Has(spec.ImpactInterrupt)
}

// PlanQuestion returns the prompt for the confirmation of a plan.
func PlanQuestion(p planner.Plan) string {
	if texts := impacts(p); len(texts) > 0 {
		return "With this plan, " + strings.Join(texts, ", and ") + ". Apply it?"
	}
	return "Apply this plan?"
}

// effects writes the effects of the plan, the most urgent first. Cleared ones come last, without emphasis.
func (r *planText) effects() {
	if len(r.plan.Effects) == 0 {
		return
	}
	r.printf("%s\n\n", r.style.Bad("Effects:"))
	for _, i := range impactTexts {
		for _, e := range r.plan.Effects {
			if e.Impact == i.impact && !e.Cleared {
				r.printf("  ! %s\n", effectLine(e))
			}
		}
	}
	for _, e := range r.plan.Effects {
		if e.Cleared {
			r.printf("    %s\n", r.style.Faint(effectLine(e)))
		}
	}
	r.printf("\n")
}

func effectLine(e planner.Effect) string {
	if e.Detail == "" {
		return oneLine(e.Text)
	}
	return oneLine(e.Text + " (" + e.Detail + ")")
}
