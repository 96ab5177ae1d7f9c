package state

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
)

// FirstReportLimit is how long a new leader waits for a node's first report before it considers the node unreachable.
const FirstReportLimit = 3 * time.Second

// StreamLossLimit is how long a member of the sync set may go without streaming. It allows a standby to reconnect after
// a change of upstream or a lost connection.
const StreamLossLimit = 2 * time.Second

// UnresolvedHost is a host name that a node cannot resolve.
type UnresolvedHost struct {
	Name string `json:"name"`
	// HasAddress is set if the node continues with the addresses that the name last had.
	HasAddress bool `json:"has_address,omitempty"`
}

// CertificateUse is the purpose of a certificate.
type CertificateUse string

// Certificate uses. ramd presents different certificates to members and to API clients.
const (
	ForMembers  CertificateUse = "members"
	ForClients  CertificateUse = "api"
	ForPostgres CertificateUse = "postgres"
)

// Certificate is a certificate that is in use on a node.
type Certificate struct {
	Use CertificateUse `json:"use"`
	// File is the path of an operator-supplied certificate. It is empty for a certificate that ramd issues and renews.
	File string `json:"file,omitempty"`
	// NotAfter is the expiry time. Expired is set if it has passed according to the node's clock.
	NotAfter time.Time `json:"not_after"`
	Expired  bool      `json:"expired,omitempty"`
}

// NewCertificate returns the report entry for a certificate with the given expiry time.
func NewCertificate(use CertificateUse, file string, expires, now time.Time) Certificate {
	return Certificate{Use: use, File: file, NotAfter: expires.UTC(), Expired: !expires.After(now)}
}

// PoolerReport is the state of PgBouncer on a node.
type PoolerReport struct {
	// Problem is the reason why applications cannot use it; empty if they can.
	Problem string `json:"problem,omitempty"`
	// Port is the port on which it listens, or should listen.
	Port int `json:"port,omitempty"`
	// Revision is the revision of the spec whose settings it has loaded, or failed to load; zero if unknown.
	Revision uint64 `json:"revision,omitempty"`
	// Version is the PgBouncer version, and Server the node to which it connects its clients.
	Version string `json:"version,omitempty"`
	Server  string `json:"server,omitempty"`
	// OtherServers is ignored. Only ram 0.2 reports it, whose read_port could use several standbys.
	OtherServers []string `json:"other_servers,omitempty"`
	// Held is set while clients wait for a planned change of the primary.
	Held bool `json:"held,omitempty"`
	// Clients is the number of connected clients, and Waiting the number of those that wait for a server connection.
	// LongestWait is how long the oldest of these has waited.
	Clients     int           `json:"clients" compare:"-"`
	Waiting     int           `json:"waiting,omitempty" compare:"-"`
	LongestWait time.Duration `json:"longest_wait_ns,omitempty"`
	// Connections is the number of connections to PostgreSQL.
	Connections int `json:"connections,omitempty" compare:"-"`
}

// PoolerStarting is the Problem of a PoolerReport while PgBouncer is starting.
const PoolerStarting = "PgBouncer is starting"

// HookReport is the state of the hook commands that pause the clients of external poolers.
type HookReport struct {
	// Problem is the reason why the latest commands failed; empty if they succeeded.
	Problem string `json:"problem,omitempty"`
	// Held is set while clients wait for a planned change of the primary.
	Held bool `json:"held,omitempty"`
}

// RejectedSettings describes assigned settings that PostgreSQL rejects at a start or a reload. The node keeps the values
// that last worked.
type RejectedSettings struct {
	// Names are the settings and files that differ from their assigned values, sorted. It is empty if no previous values
	// are known.
	Names []string `json:"names,omitempty"`
	// Reason is PostgreSQL's error message.
	Reason string `json:"reason"`
}

// Activity is a long-running action of an agent.
type Activity struct {
	// Step is the kind of step that the activity belongs to.
	Step StepKind `json:"step"`
	// Done and Total are in bytes; both are zero if there is nothing to measure.
	Done  pg.Bytes `json:"done,omitempty"`
	Total pg.Bytes `json:"total,omitempty"`
	// Rate is the recent growth of Done, in bytes per second; zero if it is not known.
	Rate pg.Bytes `json:"rate,omitempty"`
	// Stall is set while a restore makes no progress.
	Stall *Stall `json:"stall,omitempty"`
	// For is how long the activity has taken.
	For time.Duration `json:"for_ns"`
	// SinceProgress is the time since the activity last made progress; zero if it has reported none.
	SinceProgress time.Duration `json:"since_progress_ns,omitempty"`
	// Server is the current state of a server that was running when the activity began. It is empty until the activity
	// has taken long enough for a probe, and for any other server.
	Server pg.ServerState `json:"server,omitempty"`
}

// ProgressedWithin reports whether the node's agent runs an action that has made progress within the given time.
func (v NodeView) ProgressedWithin(limit time.Duration) bool {
	activity := v.Report.Activity
	if activity == nil || activity.SinceProgress == 0 {
		return false
	}
	return activity.SinceProgress+v.SinceReport < limit
}

// Problem is why an agent cannot continue.
type Problem struct {
	// Code is CodeActionFailed, CodeActionImpossible or CodeObservationFailed.
	Code Code `json:"code"`
	// Step is the kind of step that fails; empty if the problem is not a step's.
	Step StepKind `json:"step,omitempty"`
	Text string   `json:"text"`
	// Attempts counts consecutive failures of the same action.
	Attempts int `json:"attempts" compare:"-"`
	// Impossible is set if another attempt cannot succeed.
	Impossible bool `json:"impossible,omitempty"`
	// RetryIn is the time until the next attempt.
	RetryIn time.Duration `json:"retry_in_ns,omitempty"`
}

// NodeView is the leader's view of one node.
type NodeView struct {
	Report Report `json:"report"`
	// Reported is set once this leader has received a report of the node.
	Reported bool `json:"reported"`
	// Reachable is false if the node's report is overdue.
	Reachable bool `json:"reachable"`
	// Barrier is the epoch before which an observation is Stale; zero except in the result of a barrier.
	Barrier Epoch `json:"barrier,omitzero"`
	// SinceReport is the time since the last report or, before the first one, since the leader was
	// elected.
	SinceReport time.Duration `json:"since_report_ns"`
	// NotSentWALFor is how long the primary has run while no server sent WAL to the node. It distinguishes a lost
	// standby from one that has yet to reconnect, for example after a restart of the primary. It is zero while the
	// primary does not run. While an adopted standby has its original application_name, its own reports are used.
	NotSentWALFor time.Duration `json:"not_sent_wal_for_ns,omitempty"`
	// UnconfirmedFor is how long, as of the primary's last report, the node has been disconnected from it or has flushed
	// none of the WAL that it lacks. It is zero while the primary accepts no writes.
	UnconfirmedFor time.Duration `json:"unconfirmed_for_ns,omitempty"`
	// AwaitingWALFor is how long, as of its last report, nothing on the node's own side has kept it from receiving WAL.
	AwaitingWALFor time.Duration `json:"awaiting_wal_for_ns,omitempty"`
	// SinceWALAdvanced is the time from the first to the last of the primary's reports with its present end of WAL. Its
	// write probes move that, so the reports in between may only have repeated one observation. QuietFor is how long before
	// that time it has written no more WAL than an idle server does. Both are zero for other nodes.
	SinceWALAdvanced time.Duration `json:"since_wal_advanced_ns,omitempty"`
	QuietFor         time.Duration `json:"quiet_for_ns,omitempty"`
	// StreamingFor is the time from the first to the latest of the node's consecutive reports with a streaming WAL
	// receiver. It is zero while the node does not stream.
	StreamingFor time.Duration `json:"streaming_for_ns,omitempty"`
	// BehindFor is the age of the oldest WAL that the node has not received, as of the primary's last report. It does
	// not exceed the duration of the leadership, and is zero in a cluster without sites.
	BehindFor time.Duration `json:"behind_for_ns,omitempty"`
	// CommitLag is as of the primary's last report. It is zero while the primary accepts no writes.
	CommitLag CommitLag `json:"commit_lag,omitzero"`
	// CatchUpLSN is a WAL position for the node to catch up to. It is the end of the primary's WAL in the primary's
	// first report after the node began to stream with its current server and assignment. It is zero before that
	// report, and while the node does not stream.
	CatchUpLSN pg.LSN `json:"catch_up_lsn,omitempty"`
	// NewlyWritable is set if, at its last report, the server had been seen to accept writes for less than
	// StreamLossLimit. Its standbys may not have had time to connect.
	NewlyWritable bool `json:"newly_writable,omitempty"`
}

// RaftMember is one server in Raft's configuration.
type RaftMember struct {
	Name        string `json:"name"`
	Incarnation string `json:"incarnation"`
	Voter       bool   `json:"voter"`
}

// Observed is the leader's view of all nodes. It exists only in the leader's memory, never in the Raft log. The zero
// Observed contains no observations.
type Observed struct {
	Nodes map[string]NodeView `json:"nodes"`
	// Leader is the node that has made the observations; empty if unknown.
	Leader string `json:"leader,omitempty"`
	// Raft is the configuration of the Raft group, sorted by name.
	Raft []RaftMember `json:"raft,omitempty"`
	// Now is the leader's wall clock at the time of the observation, for schedules and retention;
	// zero if unknown.
	Now time.Time `json:"now,omitzero"`
	// Primary is the leader's information about the primary from sources other than its reports.
	Primary PrimaryHealth `json:"primary,omitzero"`
	// HostChecks holds, by node, the results of checking a proposed spec on the hosts. It is nil for the leader's
	// periodic plans.
	HostChecks map[string]HostCheck `json:"host_checks,omitempty"`
	// IgnoreWindows is set for the plan of ramctrl apply --now. Like Now, it never makes a plan stale.
	IgnoreWindows bool `json:"ignore_windows,omitempty"`
	// Postponed is set after a planned change of primary was aborted. It never makes a plan stale.
	Postponed *Postponed `json:"postponed,omitempty"`
}

// Postponed records why a planned change of primary was aborted, and when it may be retried. Nil means none.
type Postponed struct {
	At     time.Time `json:"at"`
	Until  time.Time `json:"until"`
	Reason string    `json:"reason"`
}

// Waits reports whether it is too early for another attempt.
func (p *Postponed) Waits(now time.Time) bool { return p != nil && now.Before(p.Until) }

// HaveKey reports whether id identifies the latest cluster key of every reachable member. It ignores unreachable
// members, because waiting for a lost node would keep the old key valid. Anyone with that key and the node's address
// could then impersonate the node.
func (o Observed) HaveKey(rec *Record, id string) bool {
	for name := range rec.Members {
		if v := o.Nodes[name]; v.Reported && v.Reachable && v.Report.KeyID != id {
			return false
		}
	}
	return true
}

// PrimaryHealth is the leader's view of the primary's heartbeats and of the failover in progress. All durations are
// measured on the leader's monotonic clock. The zero PrimaryHealth contains no observations.
type PrimaryHealth struct {
	// SinceContact is the time since the primary's last heartbeat. A new leader includes the heartbeats that it
	// received as a voter.
	SinceContact time.Duration `json:"since_contact_ns,omitempty"`
	// ProbesFailed is set if other nodes probed the primary's PostgreSQL, had enough time, and received no response. A
	// probe that was never sent does not count as failed. If the leader itself was stalled, it must therefore send
	// probes before it can conclude that they have failed.
	ProbesFailed bool `json:"probes_failed,omitempty"`
	// StandbysStalled is set while the primary is slow, and no standby completes a test write and responds to a new
	// session either. It outlasts that by a lease; see liveness.DiskWatch.
	StandbysStalled bool `json:"-"`
	// LSN is the primary's last reported WAL position.
	LSN pg.LSN `json:"lsn,omitempty"`
	// FailoverFor is the time since this leader first observed the failover in progress.
	FailoverFor time.Duration `json:"failover_for_ns,omitempty"`
	// PromisesRequestedFor is the time since this leader first observed that nodes are assigned to disconnect from the
	// old primary. Unlike FailoverFor, it excludes the clean shutdown of the old primary, and begins again if a
	// switchover becomes a failover.
	PromisesRequestedFor time.Duration `json:"promises_requested_for_ns,omitempty"`
	// LeasesRevokedFor is the time since a majority of the voters confirmed that they no longer renew leases for
	// earlier terms; zero until then.
	LeasesRevokedFor time.Duration `json:"leases_revoked_for_ns,omitempty"`
}

// Running reports whether the node is reachable and its PostgreSQL is running.
func (v NodeView) Running() bool {
	return v.Reachable && v.Report.Server.State == pg.ServerRunning
}

// RunsAsStandby reports whether the node is reachable and has a consistent standby, which may accept no connections.
func (v NodeView) RunsAsStandby() bool { return v.Reachable && v.Report.Server.IsStandby() }

// KnownUnreachable reports whether the node is unreachable, and has had enough time to report to a new leader.
func (v NodeView) KnownUnreachable() bool {
	if v.Reachable {
		return false
	}
	return v.Reported || v.SinceReport >= FirstReportLimit
}

// StreamingFrom reports whether the node is a standby, or a WAL witness that has caught up, that receives WAL from
// upstream.
func (v NodeView) StreamingFrom(upstream *Upstream) bool {
	if v.WALStoreState() == StoreStreaming {
		return upstream != nil && v.Report.WALStore.Upstream == *upstream
	}
	s := v.Report.Server
	streams := v.Running() && s.Recovery && s.Receiver.Streaming()
	if !streams || upstream == nil {
		return false
	}
	return s.Receiver.Host == upstream.Host && s.Receiver.Port == upstream.Port
}

// Follows reports whether a standby replicates as assigned: it streams from its upstream, or does not stream if an
// operator has stopped its replication. A delayed standby also counts while it replays the WAL that it had before its
// upstream changed or its connection ended.
func (v NodeView) Follows(a Assignment) bool {
	if a.StopReceiver {
		return v.Running() && v.Report.Server.Recovery && !v.Report.Server.Receiver.Streaming()
	}
	if s := v.Report.Server; a.Delay != 0 && a.Upstream() != nil {
		replicates := s.Receiver.Streaming() || a.AwaitsDelay(s)
		return v.Running() && replicates
	}
	return v.StreamingFrom(a.Upstream())
}

// NeedsRestartToStream reports whether a standby fails to stream from a working primary while it runs a program that
// was replaced. Each new WAL receiver loads the library libpqwalreceiver from disk, and the library of a later minor
// release may need symbols that the running server lacks.
func (o Observed) NeedsRestartToStream(rec *Record, node string) bool {
	view := o.Nodes[node]
	assigned := rec.Assignments[node]
	server := view.Report.Server
	switch {
	// A restart helps only if the program was replaced and another one is installed.
	case !view.Running(), !server.Binaries.ServerReplaced(), server.Binaries.Installed == "":
		return false
	case assigned.Upstream() == nil, assigned.StopReceiver, !view.Report.HasLoaded(assigned), server.Replaying():
		// The standby does not try to connect: it has no upstream, an operator has stopped its replication, it has yet
		// to load its configuration, or it still replays local WAL.
		return false
	}
	return o.StreamLost(node, rec.Primary)
}

// receiverHangLimit exceeds ram's wal_receiver_timeout, after which a working WAL receiver has noticed a lost
// connection.
const receiverHangLimit = 15 * time.Second

// ReceiverHangs reports whether the WAL receiver of a standby hangs: the standby still shows a connection that its
// upstream has long since closed. A new connection does not count, because the upstream's report may be older.
func (o Observed) ReceiverHangs(rec *Record, standby string) bool {
	sender := rec.SenderOf(standby)
	view := o.Nodes[standby]
	upstream := o.Nodes[sender]
	// An adopted standby with its original primary_conninfo, and one that is handed over to another manager, may use an
	// application_name by which the upstream's report does not identify it.
	if a := rec.Assignments[standby]; a.KeepsOriginalUpstream() || a.Release() != nil {
		return false
	}
	if view.Report.Spool != nil {
		return false // the standby streams from its local ramd, which receives the WAL in its place
	}
	// An upstream that is down or not yet promoted is not expected to have a WAL sender for the standby.
	promoting := sender == rec.Primary && upstream.Report.Server.Recovery
	if !upstream.Running() || promoting || view.StreamingFor <= receiverHangLimit {
		return false
	}
	closedFor := view.NotSentWALFor - upstream.SinceReport // as of the upstream's last report
	return !upstream.Report.Server.SendsTo(standby) && closedFor > receiverHangLimit
}

// StreamLost reports whether a standby has received no WAL for StreamLossLimit, although the primary has since reported
// that it accepts writes. Without such a report, the primary itself may be lost. Time in which a restart or failover
// left the standby without a primary does not count toward the limit.
func (o Observed) StreamLost(standby, primary string) bool {
	view := o.Nodes[standby]
	upstream := o.Nodes[primary]
	lostFor := view.Report.NotStreamingFor + view.SinceReport - upstream.SinceReport // as of the primary's last report
	primaryWorks := upstream.Running() && !upstream.Report.Server.Recovery && !upstream.NewlyWritable
	return primaryWorks && view.Report.NotStreamingFor > 0 && lostFor > StreamLossLimit
}

// DescribeManualPromotion describes the diverged writes of a manually promoted node, and the operator's choices. In a
// paused cluster these are the choices of ramctrl resume, which does not start a stopped primary in between.
func DescribeManualPromotion(node, primary string, written pg.DivergedWAL, paused bool) string {
	keep := fmt.Sprintf("ramctrl failover --to %s --accept-data-loss", node)
	discard := fmt.Sprintf("move the data directory of node %[1]s aside: ramctrl nodes reinit %[1]s", node)
	if paused {
		keep = "ramctrl resume --primary " + node
		discard = fmt.Sprintf("stop node %s: ramctrl resume --primary %s", node, primary)
	}
	return fmt.Sprintf("it was promoted manually, and primary %[1]s lacks the writes made on it since: %[2]s. "+
		"To keep these writes and discard those made on node %[1]s since: %[3]s. To continue with node %[1]s and %[4]s",
		primary, written, keep, discard)
}
