package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// Plan formats a plan for review: its changes, steps and blockers, and a one-line summary. An empty plan is a single
// line.
func Plan(p planner.Plan, style Style) string {
	var out strings.Builder
	r := planText{out: &out, style: style, plan: p}
	if p.Empty() && len(p.Blocked) == 0 && len(p.Warnings) == 0 {
		// p.Revision is higher if the spec differs only in order, but such a spec is not applied.
		r.printf("No changes: cluster %s matches the spec (revision %d).\n", p.Cluster, p.Base.Revision)
		return out.String()
	}
	if !p.Empty() {
		r.printf("Cluster %s, %s:\n\n", style.Bold(p.Cluster), revisions(p))
	}
	r.body()
	return out.String()
}

type planText struct {
	out   *strings.Builder
	style Style
	plan  planner.Plan
}

// printf writes whole lines, and wraps them at the width of the style.
func (r *planText) printf(format string, args ...any) {
	r.out.WriteString(wrapLines(fmt.Sprintf(format, args...), r.style.Width))
}

// body writes the plan without its title.
func (r *planText) body() {
	for _, c := range r.plan.Changes {
		r.change(c)
	}
	r.steps()
	if len(r.plan.Survival) > 0 {
		r.printf("With this spec:\n%s\n", Survival(r.plan.Survival, r.style))
	}
	r.effects()
	r.blocked()
	r.list(r.style.Notice("Lost in the restart of the primary:"), lostState(r.plan.LostState))
	r.list(r.style.Notice("Warnings:"), r.plan.Warnings)
	r.printf("%s\n", r.style.Bold(PlanSummary(r.plan)))
}

func revisions(p planner.Plan) string {
	switch {
	case p.Revision == p.Base.Revision:
		return fmt.Sprintf("revision %d", p.Revision)
	case p.Base.Revision == 0:
		return fmt.Sprintf("first revision (%d)", p.Revision)
	}
	return fmt.Sprintf("revision %d -> %d", p.Base.Revision, p.Revision)
}

func (r *planText) symbol(a planner.Action) string {
	switch a {
	case planner.ActionCreate:
		return r.style.Good("+")
	case planner.ActionDestroy:
		return r.style.Bad("-")
	}
	return r.style.Notice("~")
}

func (r *planText) change(c planner.Change) {
	remark := ""
	if c.Drift {
		remark = r.style.Notice("  # drift: changed manually, will be corrected")
	}
	r.printf("  %s %s%s\n", r.symbol(c.Action), r.style.Bold(c.Object), remark)
	lines := attributeLines(c)
	width := 0
	for _, l := range lines {
		width = max(width, min(len(l.name), maxNameWidth))
	}
	for _, l := range lines {
		r.attribute(l, width)
	}
	if c.Destroys != "" {
		r.printf("      %s\n", r.style.Bad("destroys: "+oneLine(c.Destroys)))
	}
	r.printf("\n")
}

const maxNameWidth = 40

// attributeLine is one line below an object.
type attributeLine struct {
	action planner.Action
	name   string
	text   string
	forces string
	// derived is set if the value is not written in the spec.
	derived bool
}

// attributeLines returns the lines below an object.
func attributeLines(c planner.Change) []attributeLine {
	if c.Action == planner.ActionCreate || c.Action == planner.ActionDestroy {
		return wholeObjectLines(c.Attributes)
	}
	lines := make([]attributeLine, len(c.Attributes))
	for i, a := range c.Attributes {
		lines[i] = attributeLine{action: a.Action, name: a.Name, text: changedText(c, a), forces: a.Forces, derived: a.Derived}
	}
	return lines
}

// wholeObjectLines returns the lines of an object that is created or destroyed. The elements of a list, hba[0],
// hba[1], ..., share one line.
func wholeObjectLines(attributes []planner.Attribute) []attributeLine {
	var lines []attributeLine
	elements := map[string][]string{}
	for _, a := range attributes {
		text := cmp.Or(a.New, a.Old)
		name, _, element := strings.Cut(a.Name, "[")
		if element {
			elements[name] = append(elements[name], value(text))
		}
		if text == "" || len(elements[name]) > 1 {
			continue
		}
		lines = append(lines, attributeLine{action: a.Action, name: name, text: value(text), derived: a.Derived})
	}
	for i, l := range lines {
		if list, ok := elements[l.name]; ok {
			lines[i].text = "[" + strings.Join(list, ", ") + "]"
		}
	}
	return lines
}

// changedText formats a change as "old -> new". With drift, a setting may be missing on either side.
func changedText(c planner.Change, a planner.Attribute) string {
	side := func(v string) string {
		if v == "" && c.Drift {
			return "(not set)"
		}
		return value(v)
	}
	switch a.Action {
	case planner.ActionCreate:
		return value(a.New)
	case planner.ActionDestroy:
		return value(a.Old)
	}
	return side(a.Old) + " -> " + side(a.New)
}

func (r *planText) attribute(l attributeLine, width int) {
	line := fmt.Sprintf("      %s %-*s = %s", r.symbol(l.action), width, l.name, l.text)
	if l.derived {
		line += " " + r.style.Faint("(derived)")
	}
	if l.forces != "" {
		line += "  " + r.forces(l.forces)
	}
	r.printf("%s\n", line)
}

func (r *planText) forces(what string) string {
	if what == "restart" {
		return r.style.Bad("# forces restart")
	}
	return r.style.Faint("# " + what)
}

func (r *planText) steps() {
	if len(r.plan.Steps) == 0 {
		isHarmless := len(r.plan.Effects) == 0 && !r.plan.Rejected()
		if len(r.plan.Changes) > 0 && isHarmless {
			r.printf("No node has to change: only the stored spec does.\n\n")
		}
		return
	}
	r.printf("Steps:\n\n")
	numbers := map[string]int{}
	for i, s := range r.plan.Steps {
		numbers[s.ID] = i + 1
	}
	width := len(fmt.Sprint(len(r.plan.Steps)))
	for i, s := range r.plan.Steps {
		r.step(fmt.Sprintf("  %*d. ", width, i+1), s, numbers)
	}
	r.printf("\n")
}

func (r *planText) step(lead string, s planner.Step, numbers map[string]int) {
	size := ""
	if s.Kind == state.StepClone && s.Bytes > 0 {
		size = ", " + s.Bytes.Human()
	}
	reason := ""
	if s.Reason != "" {
		reason = r.style.Faint("  # " + oneLine(s.Reason))
	}
	r.printf("%s%s%s%s\n", lead, oneLine(s.Summary), size, reason)
	pad := strings.Repeat(" ", len(lead))
	if after := afterNumbers(s.After, numbers); after != "" {
		r.printf("%s%s\n", pad, r.style.Faint("after "+after))
	}
	r.sql(pad, s.SQL)
	for _, line := range s.Details {
		r.printf("%s%s\n", pad, oneLine(line))
	}
	if s.WaitingFor != "" {
		r.printf("%swaits for %s\n", pad, oneLine(s.WaitingFor))
	}
	if s.Interrupts != "" {
		r.printf("%s%s\n", pad, r.style.Notice("interrupts: "+oneLine(s.Interrupts)))
	}
	if s.Destroys != "" {
		r.printf("%s%s\n", pad, r.style.Bad("destroys: "+oneLine(s.Destroys)))
	}
}

// sql writes statements as a script, with comments for their database and their consequences. No line is wrapped,
// because a break would change a literal or end a comment.
func (r *planText) sql(pad string, statements []state.ObjectChange) {
	database := ""
	for _, s := range statements {
		if s.Database != database {
			place := "in database " + oneLine(s.Database)
			if database = s.Database; database == "" {
				place = "in any database"
			}
			fmt.Fprintf(r.out, "%s%s\n", pad, r.style.Faint("-- "+place))
		}
		fmt.Fprintf(r.out, "%s%s;\n", pad, oneLine(s.SQL))
		for _, line := range s.Details {
			fmt.Fprintf(r.out, "%s%s\n", pad, r.style.Bad("--   "+oneLine(line)))
		}
	}
}

func afterNumbers(ids []string, numbers map[string]int) string {
	var known []int
	for _, id := range ids {
		if n, ok := numbers[id]; ok {
			known = append(known, n)
		}
	}
	slices.Sort(known)
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(slices.Compact(known)), " ", ", "), "[]")
}

func (r *planText) blocked() {
	head := "Blocked:"
	if r.plan.Rejected() {
		head = "Rejected:"
	}
	var reasons []string
	for _, b := range r.plan.Blocked {
		reasons = append(reasons, b.Reason)
	}
	r.list(r.style.Bad(head), reasons)
}

func (r *planText) list(head string, texts []string) {
	if len(texts) > 0 {
		r.printf("%s\n\n%s\n\n", head, Alerts(texts))
	}
}

// PlanSummary summarizes a plan in one line.
func PlanSummary(p planner.Plan) string {
	s := p.Summary
	switch {
	case p.Rejected():
		return "Plan: the spec is rejected; nothing is changed."
	case p.Empty() && len(p.Blocked) > 0:
		return "Plan: nothing can be done until the above is resolved."
	case p.Empty():
		return "Plan: nothing to do."
	}
	line := fmt.Sprintf("Plan: %d to add, %d to change, %d to destroy", s.Create, s.Update, s.Destroy)
	var costs []string
	if s.Clones > 0 {
		costs = append(costs, state.Count(s.Clones, "clone")+sized(s.Bytes))
	}
	if s.Restarts > 0 {
		costs = append(costs, state.Count(s.Restarts, "restart"))
	}
	if len(costs) == 0 && len(p.Steps) > 0 {
		costs = append(costs, state.Count(len(p.Steps), "step"))
	}
	if len(costs) > 0 {
		line += "; " + strings.Join(costs, ", ")
	}
	switch {
	case s.WritesInterrupted:
		line += "; writes are interrupted"
	case len(p.Steps) > 0 && p.Base.Revision > 0 && !affectsClients(p):
		line += "; writes continue"
	}
	for _, text := range impacts(p) {
		line += "; " + text
	}
	if p.Window != nil {
		line += "; restarts wait for " + p.Window.String()
	}
	if s.Destructive {
		line += "; needs --allow-destroy"
	}
	if s.OutsideWindow {
		line += "; needs a maintenance window or --now"
	}
	return line + "."
}

func sized(b pg.Bytes) string {
	if b == 0 {
		return ""
	}
	return " (" + b.Human() + ")"
}
