package render

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Choice formats how a primary was chosen: why a new one was needed, which node was chosen, and
// why each node was chosen or not.
func Choice(c api.DecisionResponse, style Style) string {
	var out strings.Builder
	choiceHeading(&out, c.DecisionRecord, style)
	choiceInput(&out, c.Input, c.Decision.Chosen, c.Began, style)
	out.WriteString("\n" + choiceNodes(c.DecisionRecord, style))
	return out.String()
}

func choiceHeading(out *strings.Builder, c state.DecisionRecord, style Style) {
	v := c.Decision
	if v.Chosen == "" {
		fmt.Fprintf(out, "Term %d: %s\n", v.Term, style.Bad("no primary is chosen yet"))
	} else {
		fmt.Fprintf(out, "Term %d: node %s was chosen\n", v.Term, style.Bold(v.Chosen))
	}
	if c.Event != 0 {
		fmt.Fprintf(out, "  event     %d, %s\n", c.Event, style.stamp(c.At))
	}
	fmt.Fprintf(out, "  because   %s\n", oneLine(v.Reason))
	if v.PossibleLoss != "" {
		fmt.Fprintf(out, "  may lose  %s\n", style.Bad(oneLine(v.PossibleLoss)))
	} else if v.Warning != "" {
		fmt.Fprintf(out, "  warning   %s\n", style.Notice(oneLine(v.Warning)))
	} else if v.Chosen != "" {
		fmt.Fprintf(out, "  may lose  nothing\n")
	}
}

func choiceInput(out *strings.Builder, in state.FailoverInput, chosen string, event *state.Event, style Style) {
	cause := string(in.Kind) + " from " + in.OldPrimary.Node
	if event != nil {
		cause += ", event " + fmt.Sprint(event.Seq) + ": " + oneLine(event.Reason)
	}
	if in.Target != "" {
		cause += ", requested: " + in.Target
	}
	if in.AcceptLoss {
		cause += ", " + style.Notice("data loss accepted by an operator")
	}
	if in.OldPrimaryStopped {
		cause += ", who confirmed that the old primary is stopped"
	}
	fmt.Fprintf(out, "  cause     %s; decided after %s\n", cause, Elapsed(in.WaitedFor))
	fmt.Fprintf(out, "  rule      %s\n", choiceRule(in, chosen))
}

// choiceRule describes the safety condition for choosing a primary.
func choiceRule(in state.FailoverInput, chosen string) string {
	var sets []string
	met, unconfirmed := true, false
	for _, s := range in.SyncSets {
		if s.K > len(s.Members) {
			unconfirmed = true
			continue
		}
		if s.K == 0 {
			sets, unconfirmed = nil, false
			break
		}
		// A set recurs if a standby has left and rejoined it.
		if set := fmt.Sprintf("%d of the standbys %s", len(s.Members)-s.K+1, strings.Join(s.Members, ", ")); !slices.Contains(sets, set) {
			sets = append(sets, set)
		}
		met = met && disconnectedOf(s, in) >= len(s.Members)-s.K+1
	}
	switch {
	case len(sets) > 0 && met:
		return strings.Join(sets, ", and ") + " have disconnected from the old primary, so one of them has every acknowledged write"
	case slices.ContainsFunc(in.Nodes, func(n state.Candidate) bool { return n.Node == chosen && in.HasShutdownCheckpoint(n) }):
		return fmt.Sprintf("%s has shut down cleanly, and %s has all of its WAL", in.OldPrimary.Node, chosen)
	case len(sets) > 0:
		return "not met: " + strings.Join(sets, ", and ") + " must disconnect from the old primary " +
			"to guarantee that one of them has every acknowledged write"
	case unconfirmed:
		return fmt.Sprintf("too few standbys followed %s to confirm a commit, "+
			"so nothing that it wrote was acknowledged", in.OldPrimary.Node)
	case in.Mode == spec.ModeAsync:
		return fmt.Sprintf("async mode: the old primary is dead or its lease has expired, "+
			"and the new one is at most %s behind", in.MaxLag.Human())
	}
	return "synchronous replication was not active: the old primary is dead or its lease has expired"
}

// disconnectedOf counts the standbys in s that have disconnected from the old primary and will accept no more WAL from
// it.
func disconnectedOf(s state.SyncSet, in state.FailoverInput) int {
	have := 0
	for _, n := range in.Nodes {
		if n.Promised && slices.Contains(s.Members, n.Node) {
			have++
		}
	}
	return have
}

// decisionNode combines the decision about a node with the input on which the decision was based. candidate is nil for
// an ineligible node, such as the old primary.
type decisionNode struct {
	state.NodeDecision
	candidate *state.Candidate
	lsn       pg.LSN
	zone      string
}

func decisionNodes(c state.DecisionRecord) []decisionNode {
	var list []decisionNode
	for _, v := range c.Decision.Nodes {
		n := decisionNode{NodeDecision: v}
		for i, candidate := range c.Input.Nodes {
			if candidate.Node == v.Node {
				n.candidate = &c.Input.Nodes[i]
				n.lsn = candidate.LSN
				n.zone = candidate.Zone
			}
		}
		if d := c.Input.OldPrimary; d.Node == v.Node {
			n.lsn, n.zone = d.LSN, d.Zone
		}
		list = append(list, n)
	}
	return list
}

func choiceNodes(c state.DecisionRecord, style Style) string {
	// known builds a cell for a value that only candidates have.
	known := func(text func(state.Candidate) string) func(decisionNode) cell {
		return func(n decisionNode) cell {
			if n.candidate == nil {
				return plain("-")
			}
			return plain(text(*n.candidate))
		}
	}
	t := table[decisionNode]{style: style, indent: "  ", columns: []column[decisionNode]{
		{title: "NODE", cell: func(n decisionNode) cell { return chosen(n.Node, n.Chosen) }},
		{title: "DISCONNECTED", cell: known(func(c state.Candidate) string { return yesNo(c.Promised) })},
		{title: "TIMELINE", right: true, cell: known(func(c state.Candidate) string { return timelineText(c.Timeline) })},
		{title: "LSN", cell: func(n decisionNode) cell { return plain(lsnText(n.lsn)) }},
		{title: "PRIORITY", right: true, cell: known(func(c state.Candidate) string { return fmt.Sprint(c.Priority) })},
		{title: "ZONE", cell: func(n decisionNode) cell { return plain(dash(n.zone)) }},
		{title: "WHY", cell: func(n decisionNode) cell { return plain(oneLine(n.Reason)) }},
	}}
	return t.format(decisionNodes(c))
}

func timelineText(t pg.Timeline) string {
	if t == 0 {
		return "-"
	}
	return fmt.Sprint(uint64(t))
}

func lsnText(lsn pg.LSN) string {
	if lsn == 0 {
		return "-"
	}
	return lsn.String()
}
