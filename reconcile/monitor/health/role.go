package health

import (
	"cmp"
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// checkRole reports a node that does not work in its assigned role, with the most specific reason that is known.
func checkRole(n node) List {
	if n.view.Report.ManualPromotion != nil {
		return nil // see checkManualPromotion
	}
	// The report may predate a long action such as a clone. Displayed discards the state of a server that has stopped
	// since.
	displayed := *n.view
	displayed.Report = displayed.Report.Displayed()
	n.view = &displayed
	isStandby := n.view.Running() && n.view.Report.Server.Recovery

	// The agent stops such a server at once, except during a pause.
	if isStandby && n.rec.Pause != nil && n.view.Report.Data.Standing == pg.WALUnproven {
		return failure(state.UnprovenWAL+", but it can confirm commits and serve reads during the pause",
			"stop its server, or run ramctrl resume")
	}
	isFallback := !majorupgrade.Deadline(n.rec).IsZero() && n.rec.Upgrade.Fallback == n.name
	if isFallback && isStandby && n.view.Report.Problem == nil {
		return nil // it stays on the old version, and is not meant to replicate
	}
	reason := n.roleProblem()
	if reason == "" {
		reason = n.outdatedReason(isStandby)
	}
	switch {
	case reason == "":
		return nil
	case isStandby && n.rec.Failover != nil:
		return notice(reason, "") // a standby is not at fault while there is no primary to follow
	case n.obs.NeedsRestartToStream(n.rec, n.name):
		return failure("it receives no WAL, and needs a restart because its binaries were replaced",
			"run ramctrl nodes restart "+n.name)
	case isStandby && n.rec.Assignments[n.name].StopReceiver:
		// An operator has stopped it, so the logs have no cause.
		return failure(reason, "")
	}
	return failure(reason, seeLogs(n.name))
}

// roleProblem returns why the node's report does not show it in its role, or an empty string.
func (n node) roleProblem() string {
	var declared spec.Node
	if n.rec.Spec != nil {
		declared, _ = n.rec.Spec.Node(n.name)
	}
	switch {
	case declared.IsWALWitness():
		return n.walStoreProblem()
	case !declared.HasData(), n.serves():
		return ""
	}
	r := n.view.Report
	// A standby does not try to connect while the archive has more WAL, so its last error may be long resolved.
	if r.ReceiverError != "" && r.Problem == nil && !r.FetchesFromArchive() {
		return n.serverProblem() + ": " + r.ReceiverError
	}
	return n.serverProblem()
}

// walStoreProblem returns why a WAL witness confirms no commits, or an empty string.
func (n node) walStoreProblem() string {
	store := n.view.Report.WALStore
	switch {
	case n.view.StreamingFrom(n.rec.Assignments[n.name].Upstream()):
		return ""
	case n.view.WALStoreState() == "":
		return "it has not opened its WAL store yet"
	case store.State == state.StoreCatchingUp:
		return "it confirms no commits until it has received the WAL up to " + store.WAL.CatchUpTo.String()
	}
	return "it confirms no commits: " + cmp.Or(store.Problem, "it is not connected to a primary")
}

// serves reports whether the server of a data node runs as assigned.
func (n node) serves() bool {
	r := n.view.Report
	assigned := n.rec.Assignments[n.name]
	switch {
	case !n.view.Running(), r.Data.State == pg.DirUnknown:
		return false
	case !r.Server.Recovery:
		return assigned.Role() == state.RolePrimary && r.OpenToApplications()
	case assigned.Delay != 0 && !assigned.StopReceiver:
		// A delayed standby need not stream while it waits to replay the WAL that it has. Follows would also accept a
		// standby whose replication is stopped, which must be reported.
		return n.view.Follows(assigned)
	}
	return assigned.Role() == state.RoleStandby && n.view.StreamingFrom(assigned.Upstream())
}

// serverProblem describes a data node that does not serve. The result is never empty.
func (n node) serverProblem() string {
	r := n.view.Report
	assigned := n.rec.Assignments[n.name]
	isPrimary := n.view.Running() && !r.Server.Recovery
	switch {
	case r.Server.CrashRecoveryFor > 0:
		return "PostgreSQL is recovering from the crash of one of its processes"
	case r.Data.State == pg.DirUnknown:
		return "its data directory cannot be read"
	case isPrimary && !r.OpenToApplications():
		return "it is closed to applications until it has prepared the logical slots"
	case isPrimary:
		return unhealthyReason(state.RolePrimary, assigned, n.view.SinceReport)
	}
	// This comes first, because a standby that lacks WAL may be unable to finish its startup.
	if reason := missingWALReason(n.name, n.rec, *n.view, n.obs.Nodes[n.rec.Primary]); reason != "" {
		return reason
	}
	if !n.view.Running() {
		return notRunningReason(r, assigned)
	}
	if assigned.Detached() {
		// A failover waits for each standby to confirm that it accepts no more WAL from the old primary: its promise.
		if reason := failover.NotPromisedReason(n.rec, n.obs, n.name); reason != "" {
			return reason
		}
	}
	return unhealthyReason(state.RoleStandby, assigned, n.view.SinceReport)
}

// notRunningReason describes a data node whose server accepts no connections.
func notRunningReason(r state.Report, assigned state.Assignment) string {
	switch {
	case r.DataReplacement() != "":
		return fmt.Sprintf("its %s is in progress", r.DataReplacement())
	case r.Server.State == pg.ServerStarting:
		return "PostgreSQL is starting"
	case r.Server.State == pg.ServerUnresponsive:
		return "PostgreSQL does not respond"
	case r.Server.State == pg.ServerUnknown:
		return "the state of PostgreSQL is unknown"
	case r.Data.State != pg.DirCluster:
		return "it has no data"
	case assigned.Detached() && r.Data.WasPrimary():
		return "old primary, stopped; it rejoins as a standby when there is a new primary"
	}
	return "PostgreSQL is stopped"
}

// unhealthyReason returns the reason why a node is unhealthy although its server was running at its last report. role
// is the one that it had in that report.
func unhealthyReason(role state.Role, assigned state.Assignment, sinceReport time.Duration) string {
	switch {
	case assigned.Role() == "":
		return "it is not managed by ram until ramctrl apply adopts it"
	case role == state.RolePrimary && assigned.Detached():
		return "it accepts writes until it has stopped for the failover"
	case role == state.RolePrimary:
		// The old primary's host is often lost, but is not considered unreachable until later.
		return fmt.Sprintf("it was the primary when it last reported, %s ago, and is now assigned to be a standby",
			spec.Duration(sinceReport.Round(100*time.Millisecond)))
	case assigned.Upgrade() != nil && assigned.Detached() && assigned.Duty.Replay.CatchUpTo != 0:
		// It is to receive the last WAL of the primary, which has stopped for the upgrade.
		return "it takes part in a major upgrade"
	case assigned.StopReceiver:
		return state.ReplicationStopped
	case assigned.Spools():
		return "it replays a backlog of WAL; meanwhile its ramd spools new WAL and confirms commits"
	case assigned.Data.Spooled():
		return "it replays the WAL that its ramd has spooled, and then connects to the primary"
	case assigned.Detached():
		return "it has disconnected from the old primary, and waits for the new one"
	case assigned.Role() == state.RolePrimary:
		return "it is becoming the primary"
	case assigned.Upstream() != nil:
		return "it does not replicate from node " + assigned.Upstream().Node
	}
	return "it has no role in the cluster"
}

// reportLimit is the age at which a report no longer shows that a node is healthy. A node reports every second, and is
// considered unreachable slightly after this limit.
const reportLimit = 3 * time.Second

// outdatedReason returns the reason why a node's report may be stale, or an empty string. Other nodes detect the loss of a
// host before its reports are overdue: the voters miss a primary's heartbeats, and the primary loses its connection to
// a standby.
func (n node) outdatedReason(isStandby bool) string {
	rec, obs := n.rec, n.obs
	age := n.view.SinceReport
	silence := obs.Primary.SinceContact
	assigned := rec.Assignments[n.name]
	sender := obs.Nodes[rec.SenderOf(n.name)]
	senderTitle := "primary " + rec.Primary
	if assigned.Cascaded() {
		senderTitle = "standby " + assigned.Upstream().Node
	}
	switch {
	case age > reportLimit:
		return fmt.Sprintf("its last report is %s old", spec.Duration(age.Round(100*time.Millisecond)))
	case n.name == rec.Primary && rec.Spec != nil && silence > rec.Spec.Failover.Detect.Std()/2:
		// Half of the time after which a failover begins has passed.
		return fmt.Sprintf("it has sent no heartbeat for %s", spec.Duration(silence.Round(10*time.Millisecond)))
	case n.view.Report.ReleasedTo != "": // a released standby replicates under another application name
	case obs.ReceiverHangs(rec, n.name):
		return fmt.Sprintf("its WAL receiver hangs, and %s sends it no WAL: run ramctrl nodes restart %s", senderTitle, n.name)
	case !isStandby, assigned.Delay != 0:
		// The remaining cases concern standbys that must stream at all times.
	case sender.Running() && sender.Report.Server.LSN == 0:
		// The upstream rejects the queries of its ramd, so its report shows no connections at all.
	case sender.Running() && sender.SinceReport < age && !sender.Report.Server.SendsTo(n.name):
		// The upstream's report is newer than the standby's own.
		return senderTitle + " sends it no WAL"
	case assigned.Cascaded() && obs.StreamLost(assigned.Upstream().Node, rec.Primary):
		return fmt.Sprintf("its upstream, %s, receives no WAL", senderTitle)
	}
	return ""
}
