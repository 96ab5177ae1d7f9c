package metrics

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// Node is the local state of a ramd and its host. The zero Node describes a ramd that belongs to no cluster.
type Node struct {
	Now time.Time
	// Member, Leads and HasQuorum describe this node's state in the Raft group. Applied is the index of the last entry
	// that this node has applied.
	Member, Leads, HasQuorum bool
	Applied                  uint64
	// LeaderChanges counts the changes of Raft leader that this ramd has observed.
	LeaderChanges uint64
	Record        *state.Record
	// Failovers counts changes of the primary since ramd started.
	Failovers map[state.FailoverKind]uint64
	// Report is the agent's latest report; nil for a witness.
	Report *state.Report
	// Lease is the time left on the primary's lease; zero on other nodes.
	Lease time.Duration
	// Certificates are the certificates in use on the node.
	Certificates []state.Certificate
}

// AddTo adds the metrics of the node to a page. set must have the labels "cluster" and "node".
func (n Node) AddTo(set Set) {
	rec := n.Record
	set.Flag("ramd_member", "1 if this ramd belongs to the cluster.", n.Member)
	set.Flag("ramd_raft_leader", "1 if this ramd leads the Raft group.", n.Leads)
	set.Flag("ramd_raft_quorum", "1 if this ramd has a Raft quorum.", n.HasQuorum)
	set.Gauge("ramd_raft_applied_index", "The last entry of the Raft log that this node has applied.", float64(n.Applied))
	set.Counter("ramd_cluster_leader_changes_total", "Changes of the Raft leader that this ramd has seen.",
		float64(n.LeaderChanges))
	set.Gauge("ramd_spec_revision", "The revision of the current spec.", float64(rec.Revision))
	set.Gauge("ramd_term", "The current term. It increases with each failover and switchover.", float64(rec.Term))
	set.Flag("ramd_paused", "1 while the cluster is paused.", rec.Pause != nil)
	for _, kind := range []state.FailoverKind{state.KindFailover, state.KindSwitchover} {
		set.With("kind", string(kind)).Counter("ramd_failovers_total",
			"Changes of the primary since this ramd started, by kind.", float64(n.Failovers[kind]))
	}
	for _, c := range n.Certificates {
		set.With("use", string(c.Use)).Gauge("ramd_certificate_expiry_timestamp_seconds",
			"Unix time at which a certificate expires.", float64(c.NotAfter.Unix()))
	}
	if n.Report != nil {
		n.addServer(set, *n.Report)
		addHost(set, *n.Report)
		addPooler(set.With("port", "write"), n.Report.Pooler)
		addPooler(set.With("port", "read"), n.Report.ReadPooler)
	}
}

func (n Node) addServer(set Set, r state.Report) {
	s := r.Server
	running := s.State == pg.ServerRunning
	set.Flag("ramd_postgresql_running", "1 if PostgreSQL is running and responding.", running)
	set.Flag("ramd_postgresql_primary", "1 if PostgreSQL runs and accepts writes.", running && !s.Recovery)
	set.Flag("ramd_postgresql_streaming", "1 if PostgreSQL receives WAL from another node.", s.Receiver.Streaming())
	set.Gauge("ramd_postgresql_timeline", "The timeline of PostgreSQL; 0 if it does not run.", float64(s.Timeline))
	set.Gauge("ramd_postgresql_wal_bytes", "The current WAL position, in bytes.", float64(s.LSN))
	set.Gauge("ramd_postgresql_pending_restart", "Settings that need a restart.", float64(len(s.PendingRestart)))
	set.Gauge("ramd_postgresql_drift", "Settings and files that were changed manually.", float64(len(r.Drift)))
	if lag, known := ReplicationLag(s, n.Now); known {
		const help = "Age of the last transaction that a standby replayed; 0 if it is streaming and caught up."
		set.Gauge("ramd_postgresql_replication_lag_seconds", help+" The delay of a delayed standby does not count.",
			beyondDelay(lag, n.Record.Assignments[r.Node].Delay.Std(), s).Seconds())
		set.page.With().Gauge("pg_replication_lag_seconds", help, lag.Seconds())
	}
	if r.Cache != nil {
		set.Gauge("ramd_prewarm_hot_bytes", "Size of the primary's hot blocks.", float64(r.Cache.Hot))
		set.Gauge("ramd_prewarm_cached_bytes", "Size of the hot blocks in the standby's page cache.", float64(r.Cache.Cached))
	}
	if running && !s.Recovery && n.Lease > 0 {
		set.Gauge("ramd_lease_remaining_seconds", "Time until the primary's lease expires unless it is renewed.", n.Lease.Seconds())
	}
}

// beyondDelay returns the part of a standby's lag that its delay does not explain. A standby that waits for its delay is
// on schedule, however long ago the previous transaction was.
func beyondDelay(lag, delay time.Duration, s pg.Server) time.Duration {
	if delay > 0 && s.ReplayWait == pg.ReplayWaitDelay {
		return 0
	}
	return max(0, lag-delay)
}

// ReplicationLag returns the age of a standby's data; zero for a primary. The lag is unknown if the standby has
// replayed nothing since it started and is not caught up. A standby that is not streaming never counts as caught up,
// because its own state does not show whether WAL is missing.
func ReplicationLag(s pg.Server, now time.Time) (lag time.Duration, known bool) {
	switch {
	case s.State != pg.ServerRunning:
		return 0, false
	case !s.Recovery, s.Receiver.Streaming() && s.ReplayLSN >= s.LSN:
		return 0, true
	}
	return max(now.Sub(s.ReplayedAt), 0), !s.ReplayedAt.IsZero()
}

// addPooler adds PgBouncer's load on one of the pooler's ports.
func addPooler(set Set, p *state.PoolerReport) {
	if p == nil {
		return
	}
	set.Flag("ramd_pooler_usable", "1 if applications can use the pooler of the node.", p.Problem == "")
	if p.Problem != "" {
		return
	}
	const help = "Clients connected to the pooler, active or waiting for a server connection."
	set.With("state", "active").Gauge("ramd_pooler_clients", help, float64(p.Clients-p.Waiting))
	set.With("state", "waiting").Gauge("ramd_pooler_clients", help, float64(p.Waiting))
	set.Gauge("ramd_pooler_longest_wait_seconds",
		"Longest current wait of a client for a server connection; 0 if none is waiting.", p.LongestWait.Seconds())
	set.Gauge("ramd_pooler_server_connections", "Connections of the pooler to PostgreSQL.", float64(p.Connections))
}

func addHost(set Set, r state.Report) {
	set.Flag("ramd_agent_problem", "1 if the agent on this node reports a problem.", r.Problem != nil)
	for _, f := range r.FileSystems {
		disk := set.With("disk", f.Uses())
		disk.Gauge("ramd_disk_size_bytes", "The size of a disk that the node uses, labelled by its contents.", float64(f.Size))
		disk.Gauge("ramd_disk_free_bytes", "The free space on a disk that the node uses, labelled by its contents.",
			float64(f.Free))
		disk.Gauge("ramd_disk_min_free_bytes", "The free space below which ramctrl status warns.", float64(f.WarnBelow()))
	}
	set.Flag("ramd_wal_summarizer_failing", "1 if the WAL summarizer fails, so that backups read all pages.", r.SummarizerFailure != "")
	if a := r.Archive; a != nil {
		set.Gauge("ramd_archive_backlog_files", "WAL files waiting to be archived.", float64(a.Backlog))
		set.Gauge("ramd_archive_backlog_bytes", "Size of the WAL waiting to be archived.", float64(a.Bytes))
		set.Gauge("ramd_archive_backlog_seconds", "Age of the oldest WAL file waiting to be archived.", a.Oldest.Seconds())
		set.Gauge("ramd_archive_failing_seconds", "How long archiving has been failing; 0 if it is working.", a.Failing.Seconds())
		for _, d := range a.Destinations {
			destination := set.With("destination", d.Name)
			destination.Gauge("ramd_destination_backlog_files", "Archived WAL files that a further destination lacks.",
				float64(d.Backlog))
			destination.Gauge("ramd_destination_backlog_seconds", "Age of the oldest WAL file that a further destination lacks.",
				d.Oldest.Seconds())
			destination.Gauge("ramd_destination_failing_seconds",
				"How long sending WAL to a further destination has been failing; 0 if it is working.", d.Failing.Seconds())
		}
	}
}
