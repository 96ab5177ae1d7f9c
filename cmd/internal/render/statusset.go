package render

import (
	"fmt"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// ClusterStatus is the status of one of several clusters.
type ClusterStatus struct {
	// Path is the path of the spec. Cluster is empty if the spec is invalid.
	Path    string `json:"path"`
	Cluster string `json:"cluster,omitempty"`
	// Problem is why the cluster needs attention, in one line; empty if it does not.
	Problem string `json:"problem,omitempty"`
	// Status is nil if the cluster did not return one.
	Status *status.Status `json:"status,omitempty"`
}

// Statuses formats a table with one line for each cluster, and a summary.
func Statuses(clusters []ClusterStatus, style Style) string {
	known := func(value func(status.Status) any) func(ClusterStatus) cell {
		return func(c ClusterStatus) cell {
			if c.Status == nil {
				return plain("-")
			}
			return plain(fmt.Sprint(value(*c.Status)))
		}
	}
	t := table[ClusterStatus]{style: style, columns: []column[ClusterStatus]{
		{title: "SPEC", cell: func(c ClusterStatus) cell { return plain(c.Path) }},
		{title: "CLUSTER", cell: func(c ClusterStatus) cell { return plain(c.Cluster) }},
		{title: "REVISION", right: true, cell: known(func(s status.Status) any { return s.Revision })},
		{title: "PRIMARY", cell: known(func(s status.Status) any { return s.Primary })},
		{title: "NODES", right: true, cell: known(func(s status.Status) any { return len(s.Nodes) })},
		{title: "SOURCE", cell: known(func(s status.Status) any {
			if s.Source == nil {
				return "-"
			}
			return SourceState(s.Source.State)
		})},
		{title: "STATE", cell: func(c ClusterStatus) cell {
			if c.Problem != "" {
				return cell{text: c.Problem, ink: red}
			}
			if c.Status.Paused {
				return plain("healthy, paused")
			}
			return cell{text: "healthy", ink: green}
		}},
	}}

	problems := 0
	for _, c := range clusters {
		if c.Problem != "" {
			problems++
		}
	}
	return fmt.Sprintf("%s\n%s: %d healthy, %d with problems.\n",
		t.format(clusters), state.Count(len(clusters), "cluster"), len(clusters)-problems, problems)
}
