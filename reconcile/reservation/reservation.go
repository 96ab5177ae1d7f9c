// Package reservation decides whether a host can go down now, and when its state.Reservation ends.
package reservation

import (
	"errors"
	"slices"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/failover/survival"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

// Input is the state from which a decision is made.
type Input struct {
	// Record must have a spec.
	Record   *state.Record
	Observed state.Observed
	// Conditions is the result of health.Of for the other two.
	Conditions health.List
}

// Obstacles returns the reasons why the host of a node must not shut down now, or nil if it can. in.Observed should be
// the result of a barrier. With acceptDowntime, it is no reason that commits would stop until the host is back, or that
// its pooled clients might find no other pooler.
func Obstacles(in Input, node string, acceptDowntime bool) state.Reasons {
	if reasons := Conflicts(in.Record, node); len(reasons) > 0 {
		return reasons
	}
	if reasons := otherFailures(in, node); len(reasons) > 0 || acceptDowntime {
		return reasons
	}
	if reasons := poolerObstacles(in, node); len(reasons) > 0 {
		return reasons
	}
	if reasons := commitObstacles(in, node); len(reasons) > 0 {
		return reasons
	}
	if node != in.Record.Primary {
		return syncObstacles(in.Record, node)
	}
	return handoverObstacles(in)
}

// Conflicts returns those of the Obstacles that need no observation.
func Conflicts(rec *state.Record, node string) state.Reasons {
	err := rec.AdmitReservation(node)
	if op, found := workingOperation(rec); found && err == nil {
		err = op.Conflict()
	}
	return reasonsOf(err)
}

// reasonsOf returns the reason of a *state.Conflict, or nil for no error.
func reasonsOf(err error) state.Reasons {
	if conflict, found := errors.AsType[*state.Conflict](err); found {
		return state.Reasons{conflict.Reason}
	}
	return nil
}

// workingOperation returns an operation that may stop a server at any moment. Jobs stop none, and neither does an
// operation that waits for an operator, for its scheduled time or for a maintenance window.
func workingOperation(rec *state.Record) (op state.Operation, found bool) {
	if rec.Run != nil && rec.Run.Window != nil {
		return state.Operation{}, false
	}
	scheduled := switchover.Scheduled(rec)
	for _, op := range rec.ActiveOperations() {
		waits := op.Phase.Settled || scheduled != nil && scheduled.ID == op.ID
		if op.Job == nil && !waits {
			return op, true
		}
	}
	return state.Operation{}, false
}

// otherFailures returns a reason for each other node that is not proven healthy. As in a rolling restart, only one may
// be down at a time, so a change that breaks hosts stops at the first. The node's own health does not matter, because a
// reboot may be its repair.
func otherFailures(in Input, node string) (reasons state.Reasons) {
	for _, other := range otherNodes(in.Record, node) {
		if healthy, why := in.Conditions.OfNode(other); !healthy {
			reasons.Add(state.CodeNodeUnhealthy, "node %s is not healthy, and only one may be down at a time: %s; "+
				"see ramctrl status", other, why)
			continue
		}
		// The last report of a host that has just gone down is still recent.
		if !in.isCurrent(other) {
			reasons.Add(state.CodeNodeUnreachable, "node %s has not reported its current state: try again", other)
		}
	}
	return reasons
}

// otherNodes returns the nodes on which the cluster depends while the given one is down.
func otherNodes(rec *state.Record, node string) (names []string) {
	for _, other := range health.Nodes(rec) {
		// The active site does not depend on a passive one, which may be lost for a long time.
		isIrrelevant := rec.Passive(other.Name) && !rec.Passive(node)
		if other.Name != node && !isIrrelevant {
			names = append(names, other.Name)
		}
	}
	return names
}

// poolerObstacles returns a reason for each other node whose pooler does not work. Such a node counts as healthy, so an
// update that breaks PgBouncer would otherwise reach all hosts.
func poolerObstacles(in Input, node string) (reasons state.Reasons) {
	for _, other := range otherNodes(in.Record, node) {
		if problem := in.poolerProblem(other); problem != "" {
			reasons.Add(state.CodeNodeUnhealthy, "applications cannot use the pooler of node %s: %s", other, problem)
		}
	}
	return reasons
}

// poolerProblem returns the reason why a PgBouncer that ramd should run on the node accepts no clients, or "".
func (in Input) poolerProblem(node string) string {
	wanted := in.Record.Spec.Pooler
	n, isInSpec := in.Record.Spec.Node(node)
	if wanted == nil || wanted.Hook != nil || !isInSpec || !n.HasData() {
		return ""
	}
	report := in.Observed.Nodes[node].Report
	poolers := []*state.PoolerReport{report.Pooler}
	if wanted.ReadPort != 0 {
		poolers = append(poolers, report.ReadPooler)
	}
	for _, p := range poolers {
		if p == nil {
			return state.PoolerStarting
		}
		if p.Problem != "" {
			return p.Problem
		}
	}
	return ""
}

// commitObstacles returns a reason unless commits continue without the node.
func commitObstacles(in Input, node string) (reasons state.Reasons) {
	rows := survival.Now(in.Record, in.Observed)
	i := slices.IndexFunc(rows, func(r survival.Row) bool { return r.Kind == survival.DomainNode && r.Name == node })
	if i < 0 {
		reasons.Add(state.CodeNoPrimary, "it is not known whether commits would continue without node %s: "+
			"see ramctrl status", node)
		return reasons
	}
	switch outcome := rows[i].Outcome; {
	case outcome.Commits == survival.CommitsWait:
		reasons.Add(state.CodeReplicationLag, "without node %s, commits would wait for a standby that lags: "+
			"try again when it has caught up", node)
	case outcome.Commits != survival.CommitsStop:
		// The other nodes are healthy, so fewer copies or zones are the most that the spec can provide.
	case node == in.Record.Primary && !in.Record.Spec.Failover.Automatic && len(in.Record.DataNodes()) > 1:
		reasons.Add(state.CodeSwitchoverRequired, "node %s is the primary, and failover.automatic is false: "+
			"run ramctrl switchover first", node)
	default:
		reasons.Add(state.CodeWritesBlocked, "commits would stop without node %s: see ramctrl status, or add "+
			"--accept-downtime if the cluster has too few nodes", node)
	}
	return reasons
}

// syncObstacles returns a reason if commits depend on a standby until a planned change of the sync set, as when another
// standby has just returned. The survival table assumes that change, but clients would wait for it.
func syncObstacles(rec *state.Record, node string) state.Reasons {
	needsNode := func(set state.SyncSet) bool { return slices.Contains(set.Members, node) && len(set.Members) <= set.K }
	if !slices.ContainsFunc(rec.Sync.All(), needsNode) {
		return nil
	}
	return reasonsOf(rec.Run.Conflict(func(s state.RunStep) bool { return s.Kind == state.StepSync }))
}

// handoverObstacles returns the reasons why the shutdown of the primary's host would cause a failover instead of a
// switchover.
func handoverObstacles(in Input) (reasons state.Reasons) {
	preview := dryrun.PreviewOf(in.Record, in.Observed, state.KindSwitchover, "", failover.Consent{})
	for _, r := range preview.Rejections {
		reasons.Add(r.Code, "node %s is the primary, and cannot switch over: %s", in.Record.Primary, r.Message)
	}
	return reasons
}

func (in Input) isCurrent(node string) bool {
	return in.Observed.Nodes[node].Freshness(in.Record.Assignments[node]) == state.Current
}

// Grant returns the command that makes r the reservation. The caller has checked Obstacles.
func Grant(in Input, r state.Reservation) *state.Reserve {
	// The last report of an unreachable node may predate a reboot, which End would mistake for the one that is about to
	// follow. A renewal is for the same reboot, and often follows a restart of ramd by its package.
	view := in.Observed.Nodes[r.Node]
	if view.Reachable {
		r.BootID = view.Report.BootID
	} else if earlier := in.Record.Reservation; earlier != nil {
		r.BootID = earlier.BootID
	}
	return &state.Reserve{Reservation: r, Term: in.Record.Term}
}

// End returns the command that ends the reservation, or nil if there is none or if it continues. A restart of ramd or
// of PostgreSQL does not end it, because an update of packages causes those before the reboot.
func End(in Input) *state.EndReservation {
	r := in.Record.Reservation
	if r == nil {
		return nil
	}
	bootID := in.Observed.Nodes[r.Node].Report.BootID
	hasRebooted := r.BootID != "" && bootID != "" && bootID != r.BootID
	isHealthy, _ := in.Conditions.OfNode(r.Node)
	switch {
	case hasRebooted && isHealthy && in.poolerProblem(r.Node) == "":
		return &state.EndReservation{Reservation: *r, Reason: "its host has rebooted, and it is healthy"}
	case !in.Observed.Now.Before(r.Until):
		return &state.EndReservation{Reservation: *r, Reason: "it has expired"}
	}
	return nil
}
