package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
)

// List is a list of conditions.
type List []state.Condition

// With returns the conditions of both lists, sorted by severity and then by the order of the rules.
func (l List) With(more List) List {
	severities := []state.Severity{state.Failure, state.Warning, state.Info}
	position := func(c state.Condition) int {
		return slices.IndexFunc(rules, func(r rule) bool { return r.code == c.Code })
	}
	all := slices.Concat(l, more)
	slices.SortStableFunc(all, func(a, b state.Condition) int {
		bySeverity := slices.Index(severities, a.Severity) - slices.Index(severities, b.Severity)
		return cmp.Or(bySeverity, position(a)-position(b))
	})
	return all
}

func (l List) filter(keep func(state.Condition) bool) (kept List) {
	for _, c := range l {
		if keep(c) {
			kept = append(kept, c)
		}
	}
	return kept
}

// Select returns the conditions that have one of the codes.
func (l List) Select(codes ...state.ConditionCode) List {
	return l.filter(func(c state.Condition) bool { return slices.Contains(codes, c.Code) })
}

// Errors returns the conditions that make the cluster unhealthy.
func (l List) Errors() List {
	return l.filter(func(c state.Condition) bool { return c.Severity == state.Failure })
}

// possibleCauses returns the errors that can explain another condition.
func (l List) possibleCauses() List {
	return l.Errors().filter(func(c state.Condition) bool { return c.Code != backupInvalid && c.Code != backupFailed })
}

// Warnings returns the other conditions, except for the known defects, which almost every release has.
func (l List) Warnings() List {
	return l.filter(func(c state.Condition) bool { return c.Severity != state.Failure && c.Code != KnownDefects })
}

// WithoutAdvancingRun omits the condition of a run that has not stalled. It fails the health check, so that scripts wait
// for the run, but is no problem that an operator must act on.
func (l List) WithoutAdvancingRun() List {
	return l.filter(func(c state.Condition) bool { return !isAdvancingRun(c) })
}

func isAdvancingRun(c state.Condition) bool {
	// A run is one execution of a plan. Its condition gets a Since only when a step has lasted long enough for an alert.
	return c.Code == runInProgress && c.Since.IsZero()
}

// WithoutConsequences omits the errors that only repeat the cause of another: the failed connections of a silent node,
// whose host is probably lost, and a run that has not stalled. A list that has an error keeps at least one.
func (l List) WithoutConsequences(isSilent func(node string) bool) (kept List) {
	for _, c := range l {
		// The list is in the order of the rules, in which a cause precedes these consequences.
		earlier := kept.Errors()
		nodeHasError := slices.ContainsFunc(earlier, func(other state.Condition) bool { return other.Node == c.Node })
		switch {
		case c.Code == connectionFailing && isSilent(c.Node) && nodeHasError:
		case isAdvancingRun(c) && len(earlier) > 0:
		case c.Code == SourceFailed:
			kept = append(kept, l.withoutRepeatedCause(c))
		default:
			kept = append(kept, c)
		}
	}
	return kept
}

// withoutRepeatedCause returns the failure of a commit without its cause, if another condition reports that cause.
func (l List) withoutRepeatedCause(failure state.Condition) state.Condition {
	summary, cause, _ := strings.Cut(failure.Message, ": ")
	for _, other := range l.Errors() {
		if other.Code != SourceFailed && other.Message != "" && strings.Contains(cause, other.Message) {
			failure.Message = fmt.Sprintf("%s; the condition %s has the reason", summary, other.Code)
			break
		}
	}
	return failure
}

// Texts returns each condition as one line, with its node and its remedy.
func (l List) Texts() (texts []string) {
	for _, c := range l {
		texts = append(texts, c.String())
	}
	return texts
}

// Reasons returns the errors in the form of the API's health checks. The result is never nil.
func (l List) Reasons() state.Reasons {
	reasons := state.Reasons{}
	for _, c := range l.Errors() {
		reasons.Add(cmp.Or(ruleOf(c.Code).reason, state.CodeNodeUnhealthy), "%s", c)
	}
	return reasons
}

// OfNode reports whether a node is healthy, and returns the messages of the conditions that make it unhealthy. A failing
// action is included even if the node works.
func (l List) OfNode(name string) (healthy bool, reason string) {
	healthy = true
	var messages []string
	for _, c := range l {
		if c.Node != name {
			continue
		}
		r := ruleOf(c.Code)
		// Other errors of a node make only the cluster unhealthy. onServer marks the periodic checks of the node's
		// server.
		concernsHealth := r.failsNode || r.onServer != nil
		// A standby that waits for a new primary has only a notice, but is not healthy either.
		fails := c.Code == NodeUnhealthy || (c.Severity == state.Failure && concernsHealth)
		if fails {
			healthy = false
		}
		if fails || c.Code == state.ActionFailing {
			messages = append(messages, c.Message)
		}
	}
	return healthy, strings.Join(messages, "; ")
}
