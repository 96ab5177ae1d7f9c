package render

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// maxCommentBytes keeps a comment below GitHub's limit of 65,536 characters, the lowest among the supported forges,
	// and leaves room for a few lines that a pipeline adds.
	maxCommentBytes = 60_000
	// maxTableBytes limits the size of the table. maxDetailsBytes limits the size of each plan if the comment has
	// several plans.
	maxTableBytes   = 20_000
	maxDetailsBytes = 16_000
	// noteBytes is reserved for the note about omitted plans.
	noteBytes = 500
)

// PlansMarkdown formats plans as a comment for a pull request on GitHub, GitLab or Gitea: a summary, a table, and the
// text of each plan. Failures and plans that do lasting harm come first. The output has at most 60,000 bytes and
// states what it omits. Text from specs appears only as code, so that it cannot add markup, mention users or run GitLab
// quick actions.
func PlansMarkdown(s PlanSet) string {
	var out strings.Builder
	fmt.Fprintf(&out, "<!-- ramctrl plan -->\n### ramctrl plan\n\n**%s**\n\n", s.summary())
	if s.Base != "" {
		fmt.Fprintf(&out, "Compared with %s%s\n\n", codeSpan(s.Base), offlineNote)
	}
	clusters := slices.DeleteFunc(slices.Clone(s.Clusters), func(c ClusterPlan) bool { return !c.notable() })
	slices.SortStableFunc(clusters, func(a, b ClusterPlan) int { return cmp.Compare(a.urgency(), b.urgency()) })
	markdownTable(&out, clusters)
	for i, c := range clusters {
		room := maxCommentBytes - noteBytes - out.Len()
		section := markdownDetails(c, len(clusters) == 1)
		if len(section) > room {
			fmt.Fprintf(&out, "**Omitted for lack of space: %s.** Run `ramctrl plan` without `-o markdown` to see all.\n",
				state.Count(len(clusters)-i, "plan"))
			break
		}
		out.WriteString(section)
	}
	return strings.TrimRight(out.String(), "\n") + "\n"
}

// urgency ranks a result for sorting. Results that a reviewer must not miss have the lowest values.
func (c ClusterPlan) urgency() int {
	rank := 3 * slices.Index(outcomes, c.Outcome)
	switch {
	case c.destructive(), c.has(spec.ImpactLockout), c.has(spec.ImpactWeaken), c.has(spec.ImpactDestroy):
		return 1 // directly after failures
	case c.Plan != nil && c.Plan.Summary.WritesInterrupted, c.has(spec.ImpactInterrupt):
		return rank - 1
	}
	return rank
}

func markdownTable(out *strings.Builder, clusters []ClusterPlan) {
	if len(clusters) == 0 {
		return
	}
	out.WriteString("| Cluster | Result | Restarts | Writes | Effects | Destroys |\n|---|---|--:|---|---|---|\n")
	for i, c := range clusters {
		if out.Len() > maxTableBytes {
			fmt.Fprintf(out, "| and %d more | | | | | |\n", len(clusters)-i)
			break
		}
		var restarts, writes, effects, destroys string
		if c.Plan != nil {
			restarts = fmt.Sprint(c.Plan.Summary.Restarts)
			if c.Plan.Summary.WritesInterrupted {
				writes = "**interrupted**"
			}
			if texts := impacts(*c.Plan); len(texts) > 0 {
				effects = "**" + strings.Join(texts, "; ") + "**"
			}
		}
		if c.destructive() {
			destroys = tableCode(strings.Join(c.Plan.Destroyed(), "; "))
		}
		fmt.Fprintf(out, "| %s | %s | %s | %s | %s | %s |\n", tableCode(c.title()), c.Outcome, restarts, writes, effects, destroys)
	}
	out.WriteString("\n")
}

// changeSign matches the sign of an object or attribute in the text of a plan.
var changeSign = regexp.MustCompile(`(?m)^( +)([-+~]) `)

// markdownDetails returns a collapsible section with the text of a plan.
func markdownDetails(c ClusterPlan, only bool) string {
	limit, open := maxDetailsBytes, ""
	if only {
		limit = maxCommentBytes - 4000 // for the summary and the table
	}
	if only || c.urgency() <= 1 {
		open = " open"
	}
	// Diff highlighting depends on the sign in the first column, so move each sign there. In a diff, "!" marks a
	// changed line.
	text := changeSign.ReplaceAllStringFunc(c.details(Style{}), func(indented string) string {
		sign := strings.TrimSpace(indented)
		return strings.Replace(sign, "~", "!", 1) + strings.Repeat(" ", len(indented)-1)
	})
	// Only a line that begins with backticks can close the code block, so backticks elsewhere need no escaping.
	text = strings.ReplaceAll("\n"+text, "\r", " ")
	text = fenceLike.ReplaceAllString(text, "\n.$1")[1:]
	if len(text) > limit {
		kept := text[:strings.LastIndexByte(text[:limit], '\n')+1]
		text = fmt.Sprintf("%s... %s omitted\n", kept, state.Count(strings.Count(text[len(kept):], "\n"), "line"))
	}
	name := notInName.ReplaceAllString(cmp.Or(c.Cluster, "spec"), "?")
	return fmt.Sprintf("<details%s><summary>%s: %s</summary>\n\n%s\n\n```diff\n%s```\n\n</details>\n\n",
		open, shorten(name), c.Outcome, codeSpan(c.title()), text)
}

var (
	// fenceLike matches the start of a line that could close a code block, or that GitLab could interpret as a quick
	// action.
	fenceLike = regexp.MustCompile("\n( *```|/)")
	notInName = regexp.MustCompile(`[^a-z0-9_-]`)
)

// codeSpan returns text as inline code, on one line and shortened.
//
// See https://spec.commonmark.org/0.31.2/#code-spans.
func codeSpan(text string) string {
	return "`" + strings.ReplaceAll(shorten(printable(text)), "`", "'") + "`"
}

// tableCode is codeSpan for a table cell, where a vertical bar would end the cell even inside code.
func tableCode(text string) string { return codeSpan(strings.ReplaceAll(text, "|", "¦")) }

func shorten(text string) string {
	const limit = 300
	if len(text) > limit {
		return strings.ToValidUTF8(text[:limit], "") + "..."
	}
	return text
}
