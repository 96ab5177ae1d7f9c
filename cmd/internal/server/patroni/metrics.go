package patroni

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/server/metrics"
)

// stateNumbers maps states to Patroni's numeric codes.
var stateNumbers = map[string]float64{
	stateCreatingReplica: 4, stateRunning: 5, stateStarting: 6,
	stateStopping: 11, stateStopped: 12, stateUnknown: -1,
}

// AddMetrics adds Patroni's node metrics to a page, with the names and labels that existing dashboards and alerts use.
// All are gauges, even where Patroni uses another type; queries are not affected.
func (f Facts) AddMetrics(page *metrics.Page) {
	n := f.DescribeNode()
	set := page.With("scope", n.Patroni.Scope, "name", n.Patroni.Name)
	number := func(name, help string, value float64) { set.Gauge("patroni_"+name, help, value) }
	flag := func(name, help string, value bool) { set.Flag("patroni_"+name, help, value) }
	primary, _ := n.XLog.(PrimaryXLog)
	replica, isReplica := n.XLog.(ReplicaXLog)
	isPrimary := n.State == stateRunning && n.Role == rolePrimary

	number("version", "The version of Patroni that is emulated, as a number.", versionNumber())
	flag("postgres_running", "1 if PostgreSQL runs.", n.State == stateRunning)
	number("postmaster_start_time", "Unix time at which PostgreSQL started.", unixSeconds(f.Report.Server.StartedAt))
	flag("master", "1 if this node is the primary. This is the name used before Patroni 4.", isPrimary)
	flag("primary", "1 if this node is the primary.", isPrimary)
	number("xlog_location", "WAL position of a primary, in bytes; otherwise 0.", float64(primary.Location))
	flag("standby_leader", "Always 0: ram has no standby clusters.", false)
	flag("replica", "1 if this node is a standby.", isReplica)
	flag("sync_standby", "Always 0: commits wait for a quorum of standbys.", false)
	flag("quorum_standby", "1 if commits may wait for this standby.", n.QuorumStandby)
	number("xlog_received_location", "WAL position received by a standby, in bytes; otherwise 0.",
		float64(replica.ReceivedLocation))
	number("xlog_replayed_location", "WAL position replayed by a standby, in bytes; otherwise 0.",
		float64(replica.ReplayedLocation))
	number("xlog_replayed_timestamp", "Unix commit time of the last transaction that a standby replayed; 0 for none.",
		unixSeconds(f.Report.Server.ReplayedAt))
	flag("xlog_paused", "1 if a standby has paused the replay of WAL.", replica.Paused)
	flag("postgres_streaming", "1 if a standby receives WAL from another node.", n.ReplicationState == stateStreaming)
	flag("postgres_in_archive_recovery", "1 if a standby gets its WAL from the archive.",
		n.ReplicationState == stateInArchiveRecovery)
	number("postgres_server_version", "The version of PostgreSQL as a number; 0 if it does not run.", float64(n.ServerVersion))
	flag("cluster_unlocked", "1 if the cluster has no primary.", n.ClusterUnlocked)
	flag("failsafe_mode_is_active", "Always 0: ram has no such mode.", false)
	number("postgres_timeline", "The timeline of PostgreSQL; 0 if it does not run.", float64(n.Timeline))
	number("dcs_last_seen", "Unix time at which this node last had a Raft leader.", float64(n.DCSLastSeen))
	flag("pending_restart", "1 if a setting needs a restart.", n.PendingRestart)
	flag("is_paused", "1 while the cluster is paused.", n.Pause)
	number("postgres_state", "State of PostgreSQL: 4=creating_replica, 5=running, 6=starting, 11=stopping, "+
		"12=stopped.", stateNumbers[n.State])
	if f.record().Spec != nil {
		own, _ := f.record().Spec.Node(f.Node)
		number("failover_priority", "Failover priority among equally advanced standbys; 0 means never promote.",
			float64(own.Priority))
	}
}

// versionNumber returns Version as a number, such as 40100 for 4.1.0.
func versionNumber() float64 {
	var major, minor, patch int
	_, _ = fmt.Sscanf(Version, "%d.%d.%d", &major, &minor, &patch)
	return float64(major*10000 + minor*100 + patch)
}

func unixSeconds(at time.Time) float64 {
	if at.IsZero() {
		return 0
	}
	return float64(at.UnixMicro()) / 1e6
}
