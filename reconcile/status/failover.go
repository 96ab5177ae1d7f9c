package status

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// FailoverStatus describes the failover or switchover in progress.
type FailoverStatus struct {
	Kind       state.FailoverKind `json:"kind"`
	OldPrimary string             `json:"old_primary"`
	Target     string             `json:"target,omitempty"`
	Reason     string             `json:"reason"`
	By         string             `json:"by,omitempty"`
	Since      time.Time          `json:"since"`
	// ElapsedMS is the time in milliseconds since the leader first observed it.
	ElapsedMS  int64 `json:"elapsed_ms"`
	AcceptLoss bool  `json:"accept_data_loss,omitempty"`
	// Phase is "drain" while the old primary shuts down cleanly, and then "choose".
	Phase state.FailoverPhase `json:"phase"`
	// Disconnected lists the standbys that have disconnected from the old primary. Standbys is the total number of
	// standbys.
	Disconnected []string `json:"disconnected"`
	Standbys     int      `json:"standbys"`
	// WaitingFor describes the current blocker; empty if there is none, or without a Raft quorum.
	WaitingFor string `json:"waiting_for,omitempty"`
}

func failoverStatus(rec *state.Record, obs state.Observed, raft RaftStatus) *FailoverStatus {
	current := rec.Failover
	if current == nil {
		return nil
	}
	s := &FailoverStatus{
		Kind: current.Kind, OldPrimary: current.OldPrimary, Target: current.Target, Reason: current.Reason,
		By: current.By, Since: current.At,
		ElapsedMS: obs.Primary.FailoverFor.Milliseconds(), AcceptLoss: current.AcceptLoss,
		Phase: current.Phase, Disconnected: []string{},
	}
	for _, c := range failover.GatherInput(rec, obs).Nodes {
		s.Standbys++
		if c.Promised {
			s.Disconnected = append(s.Disconnected, c.Node)
		}
	}
	switch {
	case rec.Pause != nil:
		s.WaitingFor = "the cluster is paused: run ramctrl resume"
	case raft.HasQuorum:
		s.WaitingFor = failover.Decide(rec, obs).WaitingFor
	}
	return s
}

func clusterWarnings(rec *state.Record, obs state.Observed, raft RaftStatus) []string {
	var list []string
	if p := rec.Pause; p != nil {
		text := "paused by " + p.By
		if p.Reason != "" {
			text += " (" + p.Reason + ")"
		}
		list = append(list, text+": nothing is changed and no failover happens until ramctrl resume")
	}
	if rec.Spec == nil || rec.Primary == "" {
		return list
	}
	if waiting := failover.Decide(rec, obs).WaitingFor; waiting != "" && raft.HasQuorum {
		list = append(list, "THE PRIMARY HAS FAILED, and no standby is being promoted: "+waiting)
	}
	if off := syncQuorumReduced(rec); off != "" && !primaryIsRestoring(rec, obs) {
		list = append(list, off)
	}
	if wait := blockedWritesReason(rec, obs); wait != "" && raft.HasQuorum {
		text := writesWaitPrefix + wait + ": start the others, or see their notes above"
		if stopped := replicationStopped(rec); stopped != "" {
			text += ". An operator " + stopped
		}
		if t := rec.Topology(); t.SurvivesZone() && len(t.InZoneOf(rec.Primary)) > rec.Spec.Replication.SyncStandbys && rec.SingleZone() == "" {
			text += `. If the link between the zones is down, survive = "node" lets commits continue in one zone`
		}
		list = append(list, text)
	}
	if unable := withoutTLS(rec, obs); unable != "" {
		list = append(list, unable)
	}
	return list
}

// primaryIsRestoring reports whether the primary accepts no writes because it is being restored, either by the
// operation or to bootstrap the cluster.
func primaryIsRestoring(rec *state.Record, obs state.Observed) bool {
	_, inProgress := restore.StopsWrites(rec)
	return inProgress || nodeState(obs.Nodes[rec.Primary], rec.Assignments[rec.Primary]) == NodeRestoring
}

// withoutTLS returns a warning if a problem on one node keeps the cluster from enabling TLS.
func withoutTLS(rec *state.Record, obs state.Observed) string {
	for _, n := range spec.NodesByID(rec.Spec.Nodes) {
		if problem := obs.Nodes[n.Name].Report.TLSProblem; problem != "" &&
			rec.Assignments[n.Name].TLS == state.TLSOff && rec.Spec.ManagesTLS() {
			return fmt.Sprintf("CONNECTIONS BETWEEN THE NODES ARE NOT ENCRYPTED because of node %s: %s", n.Name, problem)
		}
	}
	return ""
}

// syncQuorumReduced returns a warning if commits wait for fewer standbys than sync_standbys, or for no other zone.
func syncQuorumReduced(rec *state.Record) string {
	r, k := rec.Spec.Replication, rec.Sync.Current.K
	switch zone := rec.SingleZone(); {
	case zone != "" && k >= r.SyncStandbys:
		return state.DescribeSingleZone(zone) + ". This ends when a standby in another zone has caught up"
	case r.Mode != spec.ModeQuorum || k >= r.SyncStandbys:
		return ""
	case k > 0:
		return fmt.Sprintf("SYNCHRONOUS REPLICATION IS REDUCED: commits wait for %s, but sync_standbys is %d",
			state.Count(k, "standby"), r.SyncStandbys)
	case r.OnStandbyLoss == spec.OnStandbyLossDegrade:
		return "SYNCHRONOUS REPLICATION IS OFF: commits wait for no standby (on_standby_loss is degrade), so a failover " +
			"may lose acknowledged writes. It is on again when enough standbys have caught up"
	}
	return "SYNCHRONOUS REPLICATION IS NOT ON YET: until enough standbys have caught up, only the primary has the acknowledged writes"
}

// awaitedStandbys returns the standbys that commits wait for under a sync set. After a failover the set may have too
// few members to confirm a commit; commits then wait for any standby that can join it.
func awaitedStandbys(rec *state.Record, set state.SyncSet) state.SyncSet {
	if set.K > len(set.Members) {
		return failover.AllSyncCandidates(rec.Topology(), rec.Primary)
	}
	return set
}

// SyncStandbys holds the number of standbys that a commit needs, and the number of eligible standbys that are
// replicating.
type SyncStandbys struct{ Needed, Replicating int }

func syncStandbys(rec *state.Record, obs state.Observed) SyncStandbys {
	set := awaitedStandbys(rec, rec.Sync.Target())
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

// lagWarnings describes the members of the sync set that lag.
func lagWarnings(rec *state.Record, obs state.Observed) (warnings []string) {
	for _, name := range rec.Sync.Target().Members {
		if obs.Lags(rec, name) {
			warnings = append(warnings, fmt.Sprintf("node %s is %s behind the acknowledged commits, so it cannot take over "+
				"from another standby at once: check its network and its disk", name, obs.Nodes[name].CommitLag))
		}
	}
	return warnings
}

// writesWaitPrefix begins the messages about commits that are blocked on synchronous standbys.
const writesWaitPrefix = "WRITES WAIT: "

// commitWaitLimit is how long one commit may wait for standbys that appear to replicate.
const commitWaitLimit = 10 * time.Second

// blockedWritesReason describes the standbys for which commits wait, if too few of them replicate or a commit has exceeded
// commitWaitLimit. Otherwise it is empty.
func blockedWritesReason(rec *state.Record, obs state.Observed) string {
	set, replicating := awaitedStandbys(rec, rec.Sync.Target()), syncStandbys(rec, obs).Replicating
	primary, members := obs.Nodes[rec.Primary], strings.Join(set.Members, ", ")
	switch d := primary.Report.Diagnostics; {
	case !primary.Running():
	case replicating < set.K:
		return fmt.Sprintf("commits need %d of %s, and %d of them replicate", set.K, members, replicating)
	case d != nil && d.CommitWait >= commitWaitLimit:
		return fmt.Sprintf("commits need %d of %s, and one has had no confirmation for %s", set.K, members,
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
	return fmt.Sprintf("has stopped replication to %s; to resume it, run ramctrl replication start %s",
		strings.Join(stopped, ", "), stopped[0])
}
