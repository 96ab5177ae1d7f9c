package render

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Outcome classifies the result of planning one cluster.
type Outcome string

// The outcomes.
const (
	OutcomeFailed    Outcome = "failed"    // the spec is invalid, or the cluster returned no plan
	OutcomeRejected  Outcome = "rejected"  // the cluster does not accept the spec
	OutcomeBlocked   Outcome = "blocked"   // the cluster differs from the spec, and no step is possible
	OutcomeUnknown   Outcome = "unknown"   // the spec is valid, but the base commit's spec is unusable
	OutcomeDeleted   Outcome = "deleted"   // only the base commit has the spec
	OutcomeChanged   Outcome = "changed"   // the plan has changes or steps
	OutcomeNew       Outcome = "new"       // there is no earlier spec
	OutcomeUnchanged Outcome = "unchanged" // there is nothing to do
)

// outcomes are ordered by how much attention they need.
var outcomes = []Outcome{
	OutcomeFailed, OutcomeRejected, OutcomeBlocked, OutcomeUnknown, OutcomeDeleted, OutcomeChanged, OutcomeNew,
	OutcomeUnchanged,
}

// ClusterPlan is the result of planning one of several clusters.
type ClusterPlan struct {
	// Path is the path of the spec. MovedFrom is its path in the base commit, if that differs.
	Path      string `json:"path"`
	MovedFrom string `json:"moved_from,omitempty"`
	// Cluster is empty if the spec is invalid.
	Cluster string  `json:"cluster,omitempty"`
	Outcome Outcome `json:"outcome"`
	// Plan is nil if planning was not possible. Error is then the reason for OutcomeFailed, OutcomeRejected and
	// OutcomeUnknown, in one or more lines.
	Plan  *planner.Plan `json:"plan,omitempty"`
	Error string        `json:"error,omitempty"`
}

// NewClusterPlan returns the result for a cluster that has a plan.
func NewClusterPlan(path string, p planner.Plan) ClusterPlan {
	c := ClusterPlan{Path: path, Cluster: p.Cluster, Outcome: OutcomeChanged, Plan: &p}
	switch {
	case p.Rejected():
		c.Outcome = OutcomeRejected
	case p.Empty() && len(p.Blocked) > 0:
		c.Outcome = OutcomeBlocked
	case p.Empty():
		c.Outcome = OutcomeUnchanged
	case p.Base.Revision == 0:
		c.Outcome = OutcomeNew
	}
	return c
}

// PlanSet is the output of ramctrl plan with --base or --recursive.
type PlanSet struct {
	Format int `json:"format"`
	// Base describes the commit that the specs were compared with. It is empty if the plans come from running clusters.
	Base string `json:"base,omitempty"`
	// Outcomes counts the clusters by outcome. It has an entry for every outcome.
	Outcomes map[Outcome]int `json:"outcomes"`
	// Restarts is the number of restarts in all plans.
	Restarts int `json:"restarts"`
	// WritesInterrupted counts the plans that interrupt writes. Destructive counts the plans that destroy an object,
	// even if the object is protected.
	WritesInterrupted int           `json:"writes_interrupted"`
	Destructive       int           `json:"destructive"`
	Clusters          []ClusterPlan `json:"clusters"`
}

// NewPlanSet returns the plans with their totals.
func NewPlanSet(base string, clusters []ClusterPlan) PlanSet {
	s := PlanSet{Format: planner.PlanFormat, Base: base, Outcomes: map[Outcome]int{}, Clusters: clusters}
	for _, outcome := range outcomes {
		s.Outcomes[outcome] = 0
	}
	for _, c := range clusters {
		s.Outcomes[c.Outcome]++
		if c.destructive() {
			s.Destructive++
		}
		if c.Plan != nil {
			s.Restarts += c.Plan.Summary.Restarts
			if c.Plan.Summary.WritesInterrupted {
				s.WritesInterrupted++
			}
		}
	}
	return s
}

func (c ClusterPlan) destructive() bool { return c.Plan != nil && len(c.Plan.Destroyed()) > 0 }

func (c ClusterPlan) has(impact spec.Impact) bool { return c.Plan != nil && c.Plan.Has(impact) }

// notable reports whether the cluster has anything to show: an outcome other than unchanged, a moved spec, or warnings.
func (c ClusterPlan) notable() bool {
	hasWarnings := c.Plan != nil && len(c.Plan.Warnings) > 0
	return c.Outcome != OutcomeUnchanged || c.MovedFrom != "" || hasWarnings
}

func (c ClusterPlan) title() string {
	if c.Cluster == "" || c.Path == "" {
		return cmp.Or(c.Cluster, c.Path)
	}
	return fmt.Sprintf("%s (%s)", c.Cluster, c.Path)
}

// details returns the plan, or the reason why there is none, as lines of text.
func (c ClusterPlan) details(style Style) string {
	var out strings.Builder
	if c.MovedFrom != "" {
		fmt.Fprintf(&out, "The spec has moved from %s.\n", printable(c.MovedFrom))
	}
	switch {
	case c.Plan != nil:
		(&planText{out: &out, style: style, plan: *c.Plan}).body()
	case c.Outcome == OutcomeDeleted:
		out.WriteString("The spec is deleted. The cluster keeps running with its last spec; no data is destroyed.\n")
	case c.Outcome == OutcomeRejected:
		out.WriteString("The cluster follows this repository, and would reject the commit:\n\n")
	case c.Outcome == OutcomeUnknown:
		out.WriteString("The spec is valid, but its effects are unknown, because the base cannot be used:\n\n")
	}
	for line := range strings.Lines(c.Error) {
		out.WriteString(printable(strings.TrimSuffix(line, "\n")) + "\n")
	}
	return out.String()
}

// summary returns the totals as one sentence.
func (s PlanSet) summary() string {
	var counts []string
	for _, outcome := range outcomes {
		if n := s.Outcomes[outcome]; n > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", n, outcome))
		}
	}
	line := state.Count(len(s.Clusters), "cluster") + ": " + strings.Join(counts, ", ")
	if s.Restarts > 0 {
		line += "; " + state.Count(s.Restarts, "restart")
	}
	if s.WritesInterrupted > 0 {
		line += "; writes are interrupted in " + state.Count(s.WritesInterrupted, "cluster")
	}
	for _, i := range impactTexts {
		affected := 0
		for _, c := range s.Clusters {
			if c.has(i.impact) {
				affected++
			}
		}
		if affected > 0 {
			line += "; " + i.text + " in " + state.Count(affected, "cluster")
		}
	}
	if s.Destructive > 0 {
		line += "; destructive changes in " + state.Count(s.Destructive, "cluster")
	}
	return line + "."
}

// offlineNote completes a sentence that begins "Compared with BASE".
const offlineNote = ", assuming healthy clusters. No cluster was contacted."

// Plans formats the plan of each cluster that has anything to show, followed by a one-line summary.
func Plans(s PlanSet, style Style) string {
	var out strings.Builder
	for _, c := range s.Clusters {
		if c.notable() {
			fmt.Fprintf(&out, "%s: %s\n\n%s\n", style.Bold(printable(c.title())), c.Outcome, c.details(style))
		}
	}
	if s.Base != "" {
		fmt.Fprintf(&out, "Compared with %s%s\n", s.Base, offlineNote)
	}
	out.WriteString(style.Bold(s.summary()) + "\n")
	return out.String()
}
