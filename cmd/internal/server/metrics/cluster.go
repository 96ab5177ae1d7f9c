package metrics

import (
	"time"

	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
)

// AddCluster adds the cluster-wide metrics. Only the leader exports them, so that nothing is counted twice. set must
// have the label "cluster".
func AddCluster(set Set, rec *state.Record, s status.Status) {
	set.Flag("ramd_converged", "1 if every server matches the spec.", s.Converged)
	set.Flag("ramd_awaiting_window", "1 if the only remaining steps wait for a maintenance window.", s.Window != nil)
	reported := map[string]int{}
	for _, d := range s.ReportedDrift {
		reported[d.Node]++
	}
	healthy := 0
	for _, n := range s.Nodes {
		if n.Healthy {
			healthy++
		}
		peer := set.With("peer", n.Name)
		peer.Flag("ramd_node_healthy", "1 if a node is healthy.", n.Healthy)
		peer.Gauge("ramd_node_reported_drift", "Manual changes on a node that the drift policy keeps and reports.",
			float64(reported[n.Name]))
		// A negative lag or LastSeen means unknown.
		if n.LagBytes >= 0 {
			peer.Gauge("ramd_node_lag_bytes", "WAL that a node has not yet received. Absent if unknown.", float64(n.LagBytes))
		}
		if n.ReplayLagBytes >= 0 {
			peer.Gauge("ramd_node_replay_lag_bytes", "WAL that a node has not yet replayed. Absent if unknown.",
				float64(n.ReplayLagBytes))
		}
		peer.Flag("ramd_node_replay_paused", "1 if WAL replay is paused on a standby.", n.ReplayPaused)
		addServerConditions(peer, n.Conditions)
		if n.LastSeen >= 0 {
			peer.Gauge("ramd_node_last_seen_seconds", "The time since the last report of a node.",
				(time.Duration(n.LastSeen) * time.Millisecond).Seconds())
		}
	}
	set.Gauge("ramd_cluster_nodes_total", "Nodes of the cluster, witnesses included.", float64(len(s.Nodes)))
	set.Gauge("ramd_cluster_healthy_nodes_total", "Healthy nodes.", float64(healthy))
	set.Gauge("ramd_sync_standbys_needed", "Standbys that must confirm each commit.", float64(s.SyncStandbys.Needed))
	set.Gauge("ramd_sync_standbys_replicating", "Standbys in the sync set that are replicating.",
		float64(s.SyncStandbys.Replicating))
	set.Flag("ramd_writes_wait", "1 if commits wait because too few standbys replicate or confirm them.", s.WritesWait != "")
	set.Flag("ramd_single_zone", "1 if commits are stored in one zone, although the cluster is meant to survive its loss.",
		s.SingleZone != "")
	steps := map[state.StepState]int{}
	if rec.Run != nil {
		for _, step := range rec.Run.Steps {
			steps[step.State]++
		}
	}
	for _, of := range []state.StepState{state.StepPending, state.StepRunning, state.StepDone} {
		set.With("state", string(of)).Gauge("ramd_run_steps", "Steps of the run in progress, by state.", float64(steps[of]))
	}
	if last, ok := status.LastFailover(rec); ok {
		of := set.With("kind", string(last.Kind))
		of.Gauge("ramd_last_failover_timestamp_seconds",
			"Unix time at which the latest failover or switchover began.", float64(last.Began.Unix()))
		if last.Took > 0 {
			of.Gauge("ramd_last_failover_duration_seconds", "Time from the decision to replace the primary until the "+
				"new one was seen to accept writes.", last.Took.Seconds())
		}
	}
	addConditions(set, s.Conditions, rec.Alerts)
	addSites(set, s.Sites)
	addSlots(set, s.Slots)
	for _, r := range s.Notify {
		of := set.With("notify", r.Name)
		of.Flag("ramd_notify_failing", "1 if delivery to the receiver of a notify block is failing.", r.Failure != "")
		of.Gauge("ramd_notify_waiting_events", "Events awaiting delivery to the receiver of a notify block.", float64(r.Waiting))
	}
	if s.Source != nil {
		addSource(set, *s.Source)
	}
	if s.Backups != nil {
		addBackups(set, *s.Backups)
	}
}

// addConditions adds one series for each code, node and severity that occurs. The subject is no label, because its
// values are unbounded. A condition is a current problem. It is an alert once its start has been logged as an event.
func addConditions(set Set, conditions health.List, alerts state.Alerts) {
	isAlert := map[state.Condition]bool{}
	for _, c := range conditions {
		labels := state.Condition{Code: c.Code, Node: c.Node, Severity: c.Severity}
		_, isOpen := alerts.Of(c.ID())
		isAlert[labels] = isAlert[labels] || isOpen
	}
	for labels, value := range isAlert {
		set.With("code", string(labels.Code)).With("peer", labels.Node).With("severity", string(labels.Severity)).
			Flag("ramd_condition", "Present while the cluster has a condition: 1 once it is an alert, and 0 before.", value)
	}
}

func addSites(set Set, sites []status.SiteStatus) {
	for _, s := range sites {
		site := set.With("site", s.Name)
		site.Flag("ramd_site_active", "1 for the site that has the primary.", s.Active)
		if s.LagBytes >= 0 {
			site.Gauge("ramd_site_lag_bytes", "WAL that a site has not yet received. Absent if unknown.", float64(s.LagBytes))
			site.Gauge("ramd_site_lag_seconds", "Age of the oldest WAL that a site has not received. Absent if unknown.", s.LagSeconds)
		}
	}
}

func addSlots(set Set, slots []status.SlotStatus) {
	for _, s := range slots {
		slot := set.With("slot", s.Name)
		slot.Flag("ramd_slot_lost", "1 if a logical slot is lost, until it is reset.", s.Problem != "")
		slot.Flag("ramd_slot_active", "1 if a consumer is connected to a logical slot.", s.Active)
		slot.Gauge("ramd_slot_lag_bytes", "WAL that the consumer of a logical slot has not confirmed.", float64(s.LagBytes))
		slot.Gauge("ramd_slot_retained_bytes", "WAL that the primary retains for a logical slot.", float64(s.RetainedBytes))
		slot.Gauge("ramd_slot_copies", "Standbys on which a logical slot would survive a failover.", float64(len(s.Copies)))
		slot.Gauge("ramd_slot_missing_copies", "Running, promotable standbys without a usable copy of a logical slot.",
			float64(len(s.MissingOn)))
	}
}

// addServerConditions adds one series for each type of condition, so that alerts can distinguish an absent condition from
// missing data.
func addServerConditions(peer Set, conditions []status.Condition) {
	levels := map[state.ConditionCode]float64{}
	for _, c := range conditions {
		levels[c.Type] = 1
		if c.Severity == state.Failure {
			levels[c.Type] = 2
		}
	}
	for _, t := range health.ServerCodes() {
		peer.With("condition", string(t)).Gauge("ramd_node_condition",
			"1 if a node has the condition as a warning, 2 if it is critical, and 0 otherwise.", levels[t])
	}
}

// addSource adds the state of the Git source.
func addSource(set Set, s gitsync.Status) {
	for _, of := range gitsync.States() {
		set.With("state", string(of)).Flag("ramd_source_state",
			"1 for the current state of the Git source, 0 for the others.", s.State == of)
	}
	if c := s.CommitInfo; c.ID != "" {
		set.With("commit", c.ID).With("author", c.Author).With("subject", c.Subject).With("signer", c.Signer).
			Gauge("ramd_source_commit_info", "The applied commit of the Git source. Always 1.", 1)
	}
	if !s.FetchedAt.IsZero() {
		set.Gauge("ramd_source_last_fetch_timestamp_seconds",
			"Unix time of this leader's last fetch of the Git source.", float64(s.FetchedAt.Unix()))
	}
}

// addBackups adds the times of the latest backup and verification, so that alerts can check their age.
func addBackups(set Set, b status.BackupStatus) {
	last := time.Unix(0, 0)
	if b.Last != nil {
		last = b.Last.Finished
		set.Gauge("ramd_backup_last_stored_bytes", "The size of the latest backup in its repository.", float64(b.Last.Stored))
		set.Gauge("ramd_backup_last_added_bytes", "The size by which the latest backup enlarged its repository.",
			float64(b.Last.Added))
		set.Gauge("ramd_backup_last_duration_seconds", "The time that the latest backup took.",
			b.Last.Finished.Sub(b.Last.Started).Seconds())
	}
	verified := time.Unix(0, 0)
	if !b.LastVerified.IsZero() {
		verified = b.LastVerified
	}
	set.Gauge("ramd_backup_last_timestamp_seconds", "Unix time of the latest backup; 0 if there is none.", float64(last.Unix()))
	set.Gauge("ramd_backup_last_verification_timestamp_seconds", "Unix time of the latest test restore; 0 if there is none.",
		float64(verified.Unix()))
	if b.RecoveryTime > 0 {
		set.Gauge("ramd_backup_recovery_estimate_seconds", "The estimated duration of a restore to the present.",
			b.RecoveryTime.Seconds())
	}
	set.Gauge("ramd_backups", "Backups in all repositories.", float64(b.Count))
	set.Flag("ramd_backup_failed", "1 if the latest scheduled backup or verification has failed.", b.Failed != nil)
	set.Flag("ramd_backup_incomplete", "1 if the cluster could not be rebuilt from its repository.",
		b.Rebuild != nil && !b.Rebuild.NoBackup)
}
