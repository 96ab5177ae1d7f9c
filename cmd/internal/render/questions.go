package render

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// PauseEffects describes the effects of a pause.
const PauseEffects = `Pause the cluster for manual maintenance. Until you run "ramctrl resume", it
starts no steps, corrects no drift and does not fail over. PostgreSQL keeps
running while a majority of the voting nodes is up; a primary that loses contact
with the majority is still stopped.`

// FailoverQuestion returns the confirmation prompt for a previewed failover or switchover.
func FailoverQuestion(p dryrun.Preview, style Style) string {
	switch {
	case !p.At.IsZero():
		return fmt.Sprintf("Schedule it for %s, in %s?", style.Moment(p.At), Elapsed(p.At.Sub(style.Now)))
	case p.Loss != nil:
		return fmt.Sprintf("Make node %s the primary, and accept the data loss described above?", p.To)
	}
	return fmt.Sprintf("Make node %s the primary instead of %s?", p.To, p.Primary)
}

// RestartQuestion returns the confirmation prompt for restarting PostgreSQL on nodes, or on all nodes if nodes is
// empty.
func RestartQuestion(s status.Status, nodes []string) string {
	which := "every node"
	if len(nodes) > 0 {
		which = strings.Join(nodes, ", ")
	}
	order := ", one at a time"
	if len(nodes) == 1 {
		order = ""
	}
	question := fmt.Sprintf("Restart PostgreSQL on %s of cluster %s%s?", which, s.Cluster, order)
	if s.Primary != "" && (len(nodes) == 0 || slices.Contains(nodes, s.Primary)) {
		question += fmt.Sprintf("\nClients of the primary %s are disconnected, and writes stop until it is back.", s.Primary)
	}
	return question
}
