package render

import (
	"fmt"
	"io"
	"strings"

	"github.com/ramhq/ram/reconcile/status"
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

// Statuses writes a table with one line for each cluster, and a summary.
func Statuses(w io.Writer, clusters []ClusterStatus, style Style) error {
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
			return s.Source.State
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
	var out strings.Builder
	if err := t.write(&out, clusters); err != nil {
		return err
	}
	problems := 0
	for _, c := range clusters {
		if c.Problem != "" {
			problems++
		}
	}
	_, err := fmt.Fprintf(w, "%s\n%s: %d healthy, %d with problems.\n",
		out.String(), count(len(clusters), "cluster"), len(clusters)-problems, problems)
	return err
}
