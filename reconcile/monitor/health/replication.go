package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

var replicationRules = []rule{
	{
		code:      "single_zone",
		meaning:   "Commits are stored in one zone, although the cluster is meant to survive its loss.",
		remedy:    "Start or add a standby in [another zone](../zones.md#when-only-one-zone-with-data-remains).",
		onCluster: checkZones, reason: state.CodeSingleZone, kind: state.EventSync, planned: plannedTransition,
		uncertain: isNotRunning,
	},
	{
		code:      "sync_reduced",
		meaning:   "Commits wait for fewer standbys than `sync_standbys`.",
		remedy:    "Start or replace the missing standbys. The condition ends when they have caught up.",
		onCluster: checkSyncSet, kind: state.EventSync, planned: plannedTransition, uncertain: isNotRunning,
	},
	{
		code:      "single_copy",
		meaning:   "Commits continue through a WAL witness, but no standby receives them.",
		remedy:    "Start or replace the missing standbys. The condition ends when they have caught up.",
		onCluster: checkCopies, kind: state.EventSync, delay: retryDelay, planned: plannedTransition,
	},
	{
		code: "standby_lagging",
		meaning: "A standby receives or replays WAL 30 s late, or a synchronous one receives it 3 s late or 16 MB " +
			"behind the others.",
		remedy: "Check its network, disk and queries. See [A standby lags](../on-call.md#a-standby-lags).",
		onNode: checkLag, title: "lags", delay: longDelay, endDelay: retryDelay, planned: plannedTransition,
	},
	{
		code:    "upstream_bypassed",
		meaning: "A standby cannot stream from its `upstream`, and uses another node.",
		remedy:  "Check the network between the standby and its `upstream`, and the standby's server log.",
		onNode:  checkUpstream, delay: longDelay,
	},
}

func checkZones(c *cluster) List {
	zone := c.rec.SingleZone()
	if zone == "" {
		return nil
	}
	return failure(state.DescribeSingleZone(zone), "start a standby in another zone, or repair the link to it")
}

// checkSyncSet reports that commits wait for fewer standbys than the spec demands. K is the number for which they wait
// now. The condition is meaningless while no primary accepts writes.
func checkSyncSet(c *cluster) List {
	wanted := c.rec.Spec.Replication
	k := c.rec.Sync.Current.K
	tooFewStandbys := wanted.Mode == spec.ModeQuorum && k < wanted.SyncStandbys
	if !tooFewStandbys || c.rec.Primary == "" || c.primaryIsRestoring() {
		return nil
	}
	const remedy = "start the missing standbys, and let them catch up"
	switch {
	case k > 0:
		return warning(fmt.Sprintf("SYNCHRONOUS REPLICATION IS REDUCED: commits wait for %s, but sync_standbys is %d",
			state.Count(k, "standby"), wanted.SyncStandbys), remedy)
	case wanted.OnStandbyLoss == spec.OnStandbyLossDegrade:
		return warning("SYNCHRONOUS REPLICATION IS OFF: commits wait for no standby (on_standby_loss is degrade), so a "+
			"failover may lose acknowledged writes", remedy)
	}
	return warning("SYNCHRONOUS REPLICATION IS NOT ON YET: only the primary has the acknowledged writes", remedy)
}

// primaryIsRestoring reports whether the primary accepts no writes because it is being restored, either by the
// operation or to bootstrap the cluster.
func (c *cluster) primaryIsRestoring() bool {
	_, inProgress := restore.StopsWrites(c.rec)
	return inProgress || c.obs.Nodes[c.rec.Primary].Report.DataReplacement() == state.StepRestore
}

// checkCopies reports a primary whose WAL reaches only a WAL witness, which confirms commits but has no data files. If
// no witness streams either, other rules apply.
func checkCopies(c *cluster) List {
	primary := c.obs.Nodes[c.rec.Primary]
	streams := func(name string) bool { return c.obs.Nodes[name].StreamingFrom(c.rec.Assignments[name].Upstream()) }
	if !primary.Running() || !slices.ContainsFunc(c.rec.Spec.WALWitnesses(), streams) {
		return nil
	}
	hasCopy := func(n spec.Node) bool {
		return n.HasData() && (streams(n.Name) || primary.Report.Server.SendsTo(n.Name))
	}
	if slices.ContainsFunc(c.rec.Spec.Nodes, hasCopy) {
		return nil
	}
	return warning("only node "+c.rec.Primary+" has current data files; a witness has the WAL, but cannot become the primary",
		"start or replace a standby")
}

// A standby lags if it is lagLimit late. Commits wait for a synchronous one, which has a lower limit for receiving WAL.
const (
	lagLimit     = 30 * time.Second
	syncLagLimit = 3 * time.Second
)

// checkLag distinguishes a standby that receives WAL too slowly from one that replays it too slowly.
func checkLag(n node) List {
	upstream := n.rec.SenderOf(n.name)
	checkLink := "check its disk, and the network from node " + upstream
	set := n.rec.Sync.Target()
	isSynchronous := slices.Contains(set.Members, n.name)
	// Lags compares it with the position that the other standbys have confirmed, and not with the primary.
	if isSynchronous && n.obs.Lags(n.rec, n.name) {
		return warning(fmt.Sprintf("it is %s behind the acknowledged commits, so it cannot take over from another standby "+
			"at once", n.view.CommitLag), checkLink)
	}
	source := n.obs.Nodes[upstream]
	senders := source.Report.Server.Senders
	i := slices.IndexFunc(senders, func(s pg.WALSender) bool { return s.Application == pg.ApplicationName(n.name) })
	streams := i >= 0 && source.Running() && n.view.Running()
	isDelayed := n.rec.Assignments[n.name].Delay != 0
	// A standby that does not stream has another condition, and a delayed one lags on purpose.
	if !streams || isDelayed {
		return nil
	}
	sender := senders[i]
	unreceived := sender.FlushLSN.Behind(source.Report.Server.LSN)
	unreplayed := sender.ReplayLSN.Behind(sender.FlushLSN)
	late := spec.Duration(sender.ReplayLag.Round(time.Second))
	// ReplayLag includes the time for receiving the WAL, so the larger backlog shows the cause.
	receivesSlowly := unreceived > unreplayed
	switch {
	case receivesSlowly && isSynchronous && sender.ReplayLag > syncLagLimit:
		return warning(fmt.Sprintf("it receives WAL %s late, and commits wait for it", late), checkLink)
	case sender.ReplayLag <= lagLimit:
		return nil
	case receivesSlowly:
		return warning(fmt.Sprintf("it receives WAL %s late, and lacks %s", late, unreceived.Human()), checkLink)
	case unreplayed == 0:
		return nil // the time is that of WAL that has been replayed since
	}
	return n.slowReplay(fmt.Sprintf("it replays WAL %s late, and has %s left", late, unreplayed.Human()))
}

// slowReplay adds the cause and the remedy to the description of a replay backlog.
func (n node) slowReplay(backlog string) List {
	switch server := n.view.Report.Server; {
	case server.ReplayPaused:
		return warning(backlog+", because replay is paused",
			"run ramctrl connect psql --node "+n.name+` -- -c "SELECT pg_wal_replay_resume()"`)
	case server.ReplayStuck(), server.ReplayWait == pg.ReplayWaitQuery:
		return nil // these have their own conditions
	}
	return warning(backlog, "check the disk and the CPU of its host, and its queries with ramctrl sessions --node "+n.name)
}

func checkUpstream(n node) List {
	bypassed := n.rec.Assignments[n.name].Duty.Follow.Bypassed
	if bypassed == "" {
		return nil
	}
	return warning(fmt.Sprintf("it could not stream from node %s, and uses node %s for now", bypassed, n.rec.SenderOf(n.name)),
		seeLogs(n.name)+", and check the network between them")
}
