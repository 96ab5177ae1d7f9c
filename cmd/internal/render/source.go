package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

func sourceState(s gitsync.State, style Style) string {
	switch s {
	case gitsync.Synced:
		return style.Good(SourceState(s))
	case gitsync.Failed, gitsync.Unreachable:
		return style.Bad(SourceState(s))
	}
	return style.Notice(SourceState(s))
}

// SourceState returns the state of a Git source in words, such as "out of sync".
func SourceState(s gitsync.State) string { return strings.ReplaceAll(string(s), "_", " ") }

func commitLine(c state.Commit) string {
	if c.ID == "" {
		return "none"
	}
	return c.Short() + " " + oneLine(c.Describe())
}

// statusSource writes the source's lines in the heading of a status, which shows conditions below.
func statusSource(out *strings.Builder, s *gitsync.Status, conditions health.List, style Style) {
	if s == nil {
		return
	}
	conditionHasReason := false
	switch s.State {
	case gitsync.Failed:
		conditionHasReason = len(conditions.Select(health.SourceFailed)) > 0
	case gitsync.Unreachable:
		conditionHasReason = len(conditions.Select(health.SourceUnreachable)) > 0
	}
	reason := oneLine(s.Reason)
	switch {
	case reason == "":
		fmt.Fprintf(out, "  source %s   commit %s\n", sourceState(s.State, style), commitLine(s.CommitInfo))
		return
	case conditionHasReason:
		reason = "see the conditions below"
	case s.State == gitsync.AwaitingApproval:
		reason = approvalList(*s, "    ")
	}
	// The reason often refers to a commit other than the current one, so the current commit gets its own line.
	fmt.Fprintf(out, "  source %s   %s\n", sourceState(s.State, style), reason)
	fmt.Fprintf(out, "    current commit %s\n", commitLine(s.CommitInfo))
}

// approvalList returns the reasons for which the head awaits approval, one in each line, and then the command that
// approves it. All lines but the first begin with indent, and the last one has no line break.
func approvalList(s gitsync.Status, indent string) string {
	lines := []string{"commit " + s.HeadInfo.Short() + " needs approval, because it"}
	for _, effect := range approval.Reasons(s.Effects) {
		lines = append(lines, "- "+oneLine(effect))
	}
	lines = append(lines, "to apply it: ramctrl source approve "+s.HeadInfo.Short())
	return strings.Join(lines, "\n"+indent)
}

// sourceHeadline returns the reason for the state of the source, unless the pending plan has it.
func sourceHeadline(r api.SourceResponse) string {
	s := r.Source
	if s.State == gitsync.AwaitingApproval {
		return approvalList(s, "  ")
	}
	isReason := func(b planner.Blocker) bool { return b.Rejected && strings.HasSuffix(s.Reason, b.Reason) }
	if r.Pending != nil && slices.ContainsFunc(r.Pending.Blocked, isReason) {
		return "commit " + s.HeadInfo.Short() + " is rejected; its plan below has the reason"
	}
	return cmp.Or(lineWithBlock(s.Reason), "the head is applied on all nodes")
}

// Source formats the state of the Git source. If the head commit is not applied, it also formats the plan for that
// commit.
func Source(r api.SourceResponse, style Style) string {
	var out strings.Builder
	s := r.Source
	line := func(name, text string) { fmt.Fprintf(&out, "  %-10s  %s\n", name, text) }
	fmt.Fprintf(&out, "Source: %s\n", sourceHeadline(r))
	line("state", sourceState(s.State, style))
	line("repository", oneLine(fmt.Sprintf("%s, %s, path %s", s.URL, s.Ref, s.Path)))
	line("current", commitLine(s.CommitInfo))
	if s.Head != s.Commit {
		line("head", commitLine(s.HeadInfo))
	}
	if o := s.Override; o != nil {
		line("override", fmt.Sprintf("revision %d by %s at %s", o.Revision, oneLine(o.By), style.stamp(o.At)))
	}
	if !s.FetchedAt.IsZero() {
		line("fetched", style.stamp(s.FetchedAt))
	}
	heading := wrapLines(out.String(), style.Width)
	if r.Pending == nil {
		return heading
	}
	plan := *r.Pending
	// Omit the flags of ramctrl apply, because a commit needs ramctrl source approve instead.
	plan.Summary.Destructive = false
	plan.Summary.OutsideWindow = false
	return fmt.Sprintf("%s\nNot applied from commit %s:\n%s", heading, s.HeadInfo.Short(), Plan(plan, style))
}

// RevisionDiff formats the difference between two revisions in the notation of a plan.
func RevisionDiff(d api.RevisionDiff, style Style) string {
	var out strings.Builder
	r := planText{out: &out, style: style}
	for i, revision := range []state.Revision{d.From, d.To} {
		if revision.Number == 0 {
			r.printf("--- no spec\n")
			continue
		}
		origin := oneLine("by " + revision.By)
		if revision.Origin != nil {
			origin = "commit " + commitLine(revision.Origin.Commit)
		}
		r.printf("%s revision %d, %s, %s\n", []string{"---", "+++"}[i], revision.Number, style.stamp(revision.At), origin)
	}
	r.printf("\n")
	for _, c := range d.Changes {
		r.change(c)
	}
	for _, c := range d.Inputs {
		r.inputChange(c)
	}
	if len(d.Changes)+len(d.Inputs) == 0 {
		r.printf("No changes.\n")
	}
	return strings.TrimRight(out.String(), "\n") + "\n"
}

// inputChange writes changed variables or files. The value of a variable is already an HCL expression, so it is not
// quoted. A file is shown without a value.
func (r *planText) inputChange(c planner.Change) {
	r.printf("  %s %s\n", r.symbol(c.Action), r.style.Bold(c.Object))
	for _, a := range c.Attributes {
		text := a.Name
		switch {
		case a.Old != "" && a.New != "":
			text += " = " + a.Old + " -> " + a.New
		case a.Old+a.New != "":
			text += " = " + a.Old + a.New
		}
		r.printf("      %s %s\n", r.symbol(a.Action), oneLine(text))
	}
	r.printf("\n")
}
