package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/monitor/notify"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// outageRules are the conditions under which no client can commit.
var outageRules = []rule{
	{
		code:      "no_quorum",
		meaning:   "The node that responds has no contact with a majority of the voters.",
		remedy:    "Start the other hosts, or repair the network. See [NO QUORUM](../on-call.md#no-quorum).",
		onCluster: checkQuorum, beforeSpec: true, reason: state.CodeNoQuorum,
		delay: notify.LeaderlessLimit, // without a leader, the voters send the notification
	},
	{
		code:      "no_primary",
		meaning:   "No server accepts writes, and no failover has begun.",
		remedy:    "Start the nodes that are down. See [NO PRIMARY](../on-call.md#no-primary).",
		onCluster: checkPrimary, reason: state.CodeNoPrimary, delay: shortDelay, planned: plannedOutage,
		uncertain: isNotRunning,
	},
	{
		code:      "no_spec",
		meaning:   "No spec has been applied.",
		remedy:    "Review `ramctrl plan`, and run `ramctrl apply`.",
		onCluster: checkSpec, beforeSpec: true, reason: state.CodeNoSpec,
	},
	{
		code:      "failover_in_progress",
		meaning:   "A failover or switchover has not promoted a standby yet.",
		remedy:    "If it lasts, start the nodes that it waits for. See [NO PRIMARY](../on-call.md#no-primary).",
		onCluster: checkFailover, reason: state.CodeFailoverInProgress, delay: retryDelay, planned: plannedOutage,
	},
	{
		code:      "writes_blocked",
		meaning:   "Too few standbys replicate, or a commit has had no confirmation for 10 s.",
		remedy:    "Start the standbys. See [WRITES WAIT](../on-call.md#writes-wait).",
		onCluster: checkCommits, reason: state.CodeWritesBlocked, kind: state.EventSync,
		delay: 5 * time.Second, planned: plannedOutage,
		uncertain: func(primary node) bool { return isNotRunning(primary) || !primary.rec.Sync.Settled() },
	},
}

func isNotRunning(n node) bool { return !n.view.Running() }

func checkQuorum(c *cluster) List {
	if c.hasQuorum {
		return nil
	}
	if cut := CutOffOf(c.rec, c.obs); cut != nil {
		return failure(cut.String()+"; this is the last known state", fmt.Sprintf("if only the link is down, site %[1]s "+
			"catches up when it returns. If site %[2]s is lost, make sure that it is stopped, and run ramctrl failover takeover "+
			"--site %[1]s", cut.Site, cut.ActiveSite))
	}
	return failure(fmt.Sprintf("the Raft group has no quorum: node %s has no contact with a majority of the voters, and "+
		"this is its last known state", c.obs.Leader),
		"start ramd on the missing nodes; if they are running, run ramctrl status on one of them")
}

// CutOff describes a passive site that has no contact with the active one.
type CutOff struct {
	Site       string `json:"site"`
	ActiveSite string `json:"active_site"`
}

// String describes the situation. Whether the active site works cannot be determined from the passive one.
func (c CutOff) String() string {
	return fmt.Sprintf("site %s has no contact with the active site %s, which may still accept writes", c.Site, c.ActiveSite)
}

// CutOffOf returns nil unless the node that has made the observations is in a passive site, and no node of the active
// site responds to it.
func CutOffOf(rec *state.Record, obs state.Observed) *CutOff {
	// Without a quorum, obs.Leader is not a Raft leader, but the node that responds.
	if rec.Spec == nil || !rec.Passive(obs.Leader) {
		return nil
	}
	active := rec.Topology().ActiveSite
	if slices.ContainsFunc(rec.Spec.SiteNodes(active), func(n spec.Node) bool { return obs.Nodes[n.Name].Reachable }) {
		return nil
	}
	own, _ := rec.Spec.Node(obs.Leader)
	return &CutOff{Site: own.Site, ActiveSite: active}
}

func checkPrimary(c *cluster) List {
	// checkQuorum and checkFailover report these. The cluster state has no primary during a failover.
	if !c.hasQuorum || c.rec.Primary == "" {
		return nil
	}
	// WaitingFor is set if the primary has failed and something prevents a failover, such as too few standbys.
	if waiting := failover.Decide(c.rec, c.obs).WaitingFor; waiting != "" {
		return failure("THE PRIMARY HAS FAILED, and no standby is being promoted", waiting)
	}
	if reason := NoPrimaryReason(c.rec, c.obs); reason != "" {
		return failure("there is no primary: "+reason, seeLogs(c.rec.Primary))
	}
	return nil
}

// NoPrimaryReason returns why no server accepts writes although no failover has begun, or an empty string. A primary
// whose ramd does not respond may still accept writes, so that alone is no reason.
func NoPrimaryReason(rec *state.Record, obs state.Observed) string {
	initialized := rec.Spec != nil && rec.SystemID != 0
	// No primary is expected before the first one was created, during a failover, or once the servers leave ram's
	// management.
	if !initialized || rec.Primary == "" || rec.Releasing() {
		return ""
	}
	view := obs.Nodes[rec.Primary]
	switch server := view.Report.Displayed().Server; {
	case view.Reachable && slices.Contains([]pg.ServerState{pg.ServerStopped, pg.ServerStopping, pg.ServerStarting}, server.State):
		return fmt.Sprintf("PostgreSQL on node %s is %s", rec.Primary, server.State)
	case view.Running() && server.Recovery:
		return fmt.Sprintf("node %s has not been promoted yet", rec.Primary)
	case view.Reachable && view.Report.LoginFailure != nil:
		return fmt.Sprintf("PostgreSQL on node %s rejects every login", rec.Primary)
	case failover.Decide(rec, obs).WaitingFor != "":
		return fmt.Sprintf("node %s has failed", rec.Primary)
	}
	return ""
}

func checkSpec(c *cluster) List {
	if c.rec.Revision > 0 {
		return nil
	}
	return failure("no spec has been applied yet", "run ramctrl apply")
}

func checkFailover(c *cluster) List {
	f := c.rec.Failover
	if f == nil {
		return nil
	}
	return failure(fmt.Sprintf("there is no primary: a %s from node %s is in progress", f.Kind, f.OldPrimary),
		"see ramctrl failover explain")
}

func checkCommits(c *cluster) List {
	rec := c.rec
	reason := BlockedWritesReason(rec, c.obs)
	if reason == "" || !c.hasQuorum {
		return nil
	}
	remedy := "start the missing standbys, or see their conditions"
	if stopped := replicationStopped(rec); stopped != "" {
		remedy += ". An operator " + stopped
	}
	t := rec.Topology()
	// The primary's zone has enough standbys, but commits wait for another zone, because they must survive the loss of
	// this one.
	zoneSuffices := len(t.InZoneOf(rec.Primary)) > rec.Spec.Replication.SyncStandbys
	if t.SurvivesZone() && zoneSuffices && rec.SingleZone() == "" {
		remedy += `. If the link between the zones is down, survive = "node" lets commits continue in one zone`
	}
	return failure("WRITES WAIT: "+reason, remedy)
}

// commitWaitLimit is how long one commit may wait for standbys that appear to replicate.
const commitWaitLimit = 10 * time.Second

// BlockedWritesReason describes the standbys for which commits wait, if too few of them replicate or a commit has
// exceeded commitWaitLimit. Otherwise it is empty. The sync set is the list of standbys of which K must confirm each
// commit.
func BlockedWritesReason(rec *state.Record, obs state.Observed) string {
	set, replicating := AwaitedStandbys(rec, rec.Sync.Target()), SyncStandbysOf(rec, obs).Replicating
	primary := obs.Nodes[rec.Primary]
	needed := "commits need " + state.DescribeStandbys(set)
	switch d := primary.Report.Diagnostics; {
	case !primary.Running():
	case replicating < set.K && len(set.Members) == 1:
		return needed + ", which is not replicating"
	case replicating < set.K && replicating == 0:
		return needed + ", but none of them is replicating"
	case replicating < set.K:
		return fmt.Sprintf("%s, but replication reaches only %d of them", needed, replicating)
	case d != nil && d.CommitWait >= commitWaitLimit:
		return fmt.Sprintf("%s, and a commit has waited %s for its confirmation", needed,
			spec.Duration(d.CommitWait.Round(time.Second)))
	}
	return ""
}

// replicationStopped lists the standbys whose replication an operator has stopped, or returns an empty string.
func replicationStopped(rec *state.Record) string {
	stopped := slices.Sorted(maps.Keys(rec.StoppedReplication))
	if len(stopped) == 0 {
		return ""
	}
	return fmt.Sprintf("has stopped replication to %s; to resume it, run ramctrl nodes replication start %s",
		strings.Join(stopped, ", "), stopped[0])
}

// AwaitedStandbys returns the standbys that commits wait for under a sync set. After a failover the set may have too
// few members to confirm a commit; commits then wait for any standby that can join it.
func AwaitedStandbys(rec *state.Record, set state.SyncSet) state.SyncSet {
	if set.K > len(set.Members) {
		return failover.AllSyncCandidates(rec.Topology(), rec.Primary)
	}
	return set
}

// SyncStandbys holds the number of standbys that a commit needs, and the number of eligible standbys that are
// replicating.
type SyncStandbys struct{ Needed, Replicating int }

// SyncStandbysOf counts the standbys of the latest sync set.
func SyncStandbysOf(rec *state.Record, obs state.Observed) SyncStandbys {
	set := AwaitedStandbys(rec, rec.Sync.Target())
	s := SyncStandbys{Needed: set.K}
	for _, member := range set.Members {
		view := obs.Nodes[member]
		// If the Raft leader cannot reach a standby's ramd, use the primary's view of it.
		if obs.ReceivesWAL(rec, member) || !view.Reachable && obs.Nodes[rec.Primary].Report.Server.SendsTo(member) {
			s.Replicating++
		}
	}
	return s
}
