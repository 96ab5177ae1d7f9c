package state

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
)

// FirstReportLimit is how long a new leader waits for the first report of a node. Until then it does
// not take the node for unreachable.
const FirstReportLimit = 3 * time.Second

// StreamLossLimit is how long a member of the sync set may be without replication. A standby that
// changes its upstream, or loses its connection, is back within a moment.
const StreamLossLimit = 2 * time.Second

// Report is what an agent observed on its host.
type Report struct {
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	// SecretsVersion is the version of the cluster's secrets that the node uses.
	SecretsVersion uint64 `json:"secrets_version,omitempty"`
	// KeyID identifies the latest cluster key of the node's host; empty if it has none.
	KeyID string `json:"key_id,omitempty"`
	// PreviousKeyID identifies the key before that one, as long as it is still in the host's key file.
	PreviousKeyID string `json:"previous_key_id,omitempty"`
	// Ramd is the version of the reporting ramd, and RecordFormat the newest format of the record that it
	// supports.
	Ramd         string `json:"ramd,omitempty"`
	RecordFormat int    `json:"record_format,omitempty"`
	// Listens is where the reporting ramd listens.
	Listens RamdAddress `json:"listens,omitzero"`
	// SincePreviousLeader is the time since the node knew the Raft leader before the present one; zero if that is not known.
	SincePreviousLeader time.Duration `json:"since_previous_leader_ns,omitempty"`
	// Serial is the assignment that the agent has. AppliedSerial is the last one that it has fully
	// applied, including roles and replication slots.
	Serial        uint64 `json:"serial"`
	AppliedSerial uint64 `json:"applied_serial"`

	Data   pg.DataDirectory `json:"data"`
	Server pg.Server        `json:"server"`
	// UsedStartPermit is the last StartPermit with which the server was started, or promoted, as a
	// primary.
	UsedStartPermit uint64 `json:"used_start_permit,omitempty"`
	// SyncEffectiveLSN is the end of WAL when a new session first showed the
	// synchronous_standby_names that the server runs; zero until then.
	SyncEffectiveLSN pg.LSN `json:"sync_effective_lsn,omitempty"`
	// NotStreamingFor is how long a standby has run without receiving WAL, or has tried to become consistent; zero if
	// it receives WAL.
	NotStreamingFor time.Duration `json:"not_streaming_for_ns,omitempty"`
	// SinceArchiveFetch is the time since the server last fetched WAL from the repository; zero for
	// never.
	SinceArchiveFetch time.Duration `json:"since_archive_fetch_ns,omitempty"`
	// UnresponsiveFor is how long new sessions have had no answer; zero if they have one.
	UnresponsiveFor time.Duration `json:"unresponsive_for_ns,omitempty"`
	// UnknownFor is how long the state of the server has been unknown, if Server.State is pg.ServerUnknown. It counts only
	// time in which the ramd of a primary was running.
	UnknownFor time.Duration `json:"unknown_for_ns,omitempty"`
	// WrittenSerial is the serial in the configuration on disk, LoadedSerial the one that the running
	// server shows, and StartedSerial the one that it was started for.
	WrittenSerial uint64 `json:"written_serial"`
	LoadedSerial  uint64 `json:"loaded_serial"`
	StartedSerial uint64 `json:"started_serial"`
	// SuperuserRole is the role with which people get a superuser's session by the password in
	// Secrets. Only the primary reports it.
	SuperuserRole string `json:"superuser_role,omitempty"`
	// Objects is the latest comparison of the SQL objects with the spec; nil except on a primary whose spec declares some.
	Objects *ObjectReport `json:"objects,omitempty"`
	// TLSVerified is set if the running server has proved by its certificate that it is this node's.
	TLSVerified bool `json:"tls_verified,omitempty"`
	// CertificateProblem is what is wrong with a certificate of the operator's on this node, or soon will be; empty if nothing is.
	CertificateProblem string `json:"certificate_problem,omitempty"`
	// Certificates are those by which others know the servers on this node.
	Certificates []Certificate `json:"certificates,omitempty"`
	// TLSProblem is why PostgreSQL on this node cannot use TLS as assigned; empty if it can.
	TLSProblem string `json:"tls_problem,omitempty"`
	// Diagnostics are the latest results of the checks of the running server; nil if there are none yet.
	Diagnostics *pg.Diagnostics `json:"diagnostics,omitempty" compare:"-"`
	// Drift lists the manual changes to the assigned configuration that are to be reverted, and KeptDrift those that
	// the drift policy reports or ignores.
	Drift     []Drift `json:"drift,omitempty"`
	KeptDrift []Drift `json:"kept_drift,omitempty"`
	// Rejected is set if PostgreSQL does not start with the assigned settings on this node.
	Rejected *RejectedSettings `json:"rejected,omitempty"`
	// PromotedByHand is what a standby has written since somebody promoted it by hand; nil for nothing. It
	// is not rewound: an operator decides which writes the cluster goes on with.
	PromotedByHand *pg.DivergedWAL `json:"promoted_by_hand,omitempty"`
	// Kept are the files that this node keeps although its server no longer uses them.
	Kept []pg.KeptFiles `json:"kept,omitempty"`
	// ReleasedTo is what runs the server of this node since it is no longer ram's: a service, or a command. For Patroni it
	// is the path of its configuration. It is empty before.
	ReleasedTo string `json:"released_to,omitempty"`
	// Retired is set if a node that is being removed has nothing left to do.
	Retired bool `json:"retired,omitempty"`
	// Remains are what a retired node leaves on its host; nil otherwise.
	Remains *Remains `json:"remains,omitempty"`

	// WatchesSpec is set if the ramd watches a spec file (ramd start --watch).
	WatchesSpec bool `json:"watches_spec,omitempty"`
	// SpecFileEdit is the [spec.Cluster.PublicDigest] of the watched spec file while it has an edit that is not applied
	// yet; empty otherwise.
	SpecFileEdit string `json:"spec_file_edit,omitempty"`
	// SpecFileProblem is why the watched spec file is not applied; empty if it is, and if no file is
	// watched.
	SpecFileProblem string `json:"spec_file_problem,omitempty"`

	Activity *Activity `json:"activity,omitempty"`
	Problem  *Problem  `json:"problem,omitempty"`

	// Pooler is the state of PgBouncer; nil if the spec asks for none, and on a witness.
	Pooler *PoolerReport `json:"pooler,omitempty"`
	// ReadPooler is the state of the PgBouncer on the pooler's read_port; nil if the spec has none, and on a witness.
	ReadPooler *PoolerReport `json:"read_pooler,omitempty"`
	// PoolerHook says how the commands fare that hold the clients of the operator's own poolers; nil if the spec has none, and on a witness.
	PoolerHook *HookReport `json:"pooler_hook,omitempty"`
	// SlowBalancers has, by IP address, the interval of each load balancer that seldom asks whether this node is the primary.
	SlowBalancers map[string]time.Duration `json:"slow_balancers_ns,omitempty"`

	// Job is the latest job that this ramd was given.
	Job *JobReport `json:"job,omitempty"`
	// Archive describes the archiving of WAL; nil if the spec asks for none.
	Archive *ArchiveReport `json:"archive,omitempty" compare:"-"`
	// UnusableBackups has, by repository, why this node cannot restore the newest backup.
	UnusableBackups map[string]UnusableBackup `json:"unusable_backups,omitempty"`
	// FreeSpace is the free space in the file system of the data directory.
	FreeSpace pg.Bytes `json:"free_space,omitempty"`
	// FileSystems are those that the node uses.
	FileSystems []FileSystem `json:"file_systems,omitempty"`
}

// CertificateUse is what a certificate is for.
type CertificateUse string

// The uses. Members know ramd by another certificate than clients of its API do.
const (
	ForMembers  CertificateUse = "members"
	ForClients  CertificateUse = "api"
	ForPostgres CertificateUse = "postgres"
)

// Certificate is a certificate that is in use on a node.
type Certificate struct {
	Use CertificateUse `json:"use"`
	// File is where the operator has put it. It is empty for one of ramd's, which renews it in time.
	File string `json:"file,omitempty"`
	// NotAfter is when others stop accepting it. Expired is set if that is over by the clock of the node.
	NotAfter time.Time `json:"not_after"`
	Expired  bool      `json:"expired,omitempty"`
}

// NewCertificate returns what to report of a certificate.
func NewCertificate(use CertificateUse, file string, ends, now time.Time) Certificate {
	return Certificate{Use: use, File: file, NotAfter: ends.UTC(), Expired: !ends.After(now)}
}

// PoolerReport is the state of PgBouncer on a node.
type PoolerReport struct {
	// Problem says why applications cannot use it; empty if they can.
	Problem string `json:"problem,omitempty"`
	// Port is the one on which it listens, or should.
	Port int `json:"port,omitempty"`
	// Version is that of PgBouncer, and Server the node to which it connects its clients.
	Version string `json:"version,omitempty"`
	Server  string `json:"server,omitempty"`
	// Held is set while clients wait for a planned change of the primary.
	Held bool `json:"held,omitempty"`
	// Clients is the number of connected clients, and Waiting how many of them wait for a connection to PostgreSQL. LongestWait is how
	// long the first of these has waited.
	Clients     int           `json:"clients" compare:"-"`
	Waiting     int           `json:"waiting,omitempty" compare:"-"`
	LongestWait time.Duration `json:"longest_wait_ns,omitempty"`
	// Connections is the number of connections to PostgreSQL.
	Connections int `json:"connections,omitempty" compare:"-"`
}

// PoolerStarting is the Problem of a PoolerReport while PgBouncer is on its way.
const PoolerStarting = "PgBouncer is starting"

// HookReport says how the commands fare that hold the clients of poolers that ramd does not run.
type HookReport struct {
	// Problem says why the latest ones have failed; empty if they have not.
	Problem string `json:"problem,omitempty"`
	// Held is set while clients wait for a planned change of the primary.
	Held bool `json:"held,omitempty"`
}

// RejectedSettings says why a node does not use some of its assigned settings: PostgreSQL does not
// start with them. The node keeps the values with which PostgreSQL last started.
type RejectedSettings struct {
	// Names are the settings that keep another value than the assigned one, sorted. It is empty if the
	// server was not restarted, and no other values are known.
	Names []string `json:"names,omitempty"`
	// Reason is what PostgreSQL said.
	Reason string `json:"reason"`
}

// Activity is something that takes an agent a long time.
type Activity struct {
	// Step is the kind of step that the activity belongs to.
	Step StepKind `json:"step"`
	// Done and Total are in bytes; both are zero if there is nothing to measure.
	Done  pg.Bytes `json:"done,omitempty"`
	Total pg.Bytes `json:"total,omitempty"`
	// For is how long the activity has taken.
	For time.Duration `json:"for_ns"`
	// Server is the current state of a server that was running when the activity began. It is empty until the activity
	// has taken long enough for a probe, and for any other server.
	Server pg.ServerState `json:"server,omitempty"`
}

// Current returns the report for health checks, status and metrics. An agent does not observe its host during an
// activity, so Report.Server predates that; Current discards it if the server has ceased to run since. Decisions use
// the report itself, because only a full observation proves that a server has stopped.
func (r Report) Current() Report {
	if a := r.Activity; a != nil && a.Server != "" && a.Server != pg.ServerRunning {
		r.Server = pg.Server{State: a.Server}
	}
	return r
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

// NodeView is what the leader knows of one node.
type NodeView struct {
	Report Report `json:"report"`
	// Reported is set once this leader has received a report of the node.
	Reported bool `json:"reported"`
	// Reachable is false if no report has come for too long.
	Reachable bool `json:"reachable"`
	// SinceReport is the time since the last report or, before the first one, since the leader was
	// elected.
	SinceReport time.Duration `json:"since_report_ns"`
	// NotSentWALFor is how long the primary has run without sending WAL to the node; see WALSenders.
	NotSentWALFor time.Duration `json:"not_sent_wal_for_ns,omitempty"`
	// CatchUpLSN is the end of the primary's WAL in its first report after the node's current server was seen to stream
	// with its current assignment. It is zero before that report, and while the node does not stream.
	CatchUpLSN pg.LSN `json:"catch_up_lsn,omitempty"`
	// NewlyWritable is set if, at its last report, the server had been seen to accept writes for less than
	// StreamLossLimit. Its standbys may not have had time to connect.
	NewlyWritable bool `json:"newly_writable,omitempty"`
}

// WALSenders is what a leader remembers of the walsenders in the reports. A standby that is lost differs from one that has yet
// to connect again, for example after a restart of the primary, only in how long the primary sends it no WAL. All times are on
// the leader's monotonic clock. The zero WALSenders remembers nothing.
type WALSenders struct {
	runsSince map[string]time.Duration // by node, from the first report that showed its server running
	lastSent  map[string]time.Duration // by the application name of the standby
	streams   map[string]stream        // by node, while it streams
	writable  map[string]writableRun   // by node, while it accepts writes
}

// writableRun is an uninterrupted series of reports in which one server accepts writes.
type writableRun struct {
	pid         int
	first, last time.Duration
}

// stream is an uninterrupted series of reports in which one server streams with one assignment.
type stream struct {
	pid    int
	serial uint64
	// primary is the node whose WAL ended at lsn in its first report during the series; empty before that.
	primary string
	lsn     pg.LSN
}

// Add takes a report that the leader has received at the given time.
func (w *WALSenders) Add(r Report, at time.Duration) {
	if w.runsSince == nil {
		w.runsSince, w.lastSent = map[string]time.Duration{}, map[string]time.Duration{}
		w.streams, w.writable = map[string]stream{}, map[string]writableRun{}
	}
	w.updateStreams(r)
	w.updateWritable(r, at)
	if r.Server.State != pg.ServerRunning {
		delete(w.runsSince, r.Node)
	} else if _, known := w.runsSince[r.Node]; !known {
		w.runsSince[r.Node] = at
	}
	for _, s := range r.Server.Senders {
		w.lastSent[s.Application] = at
	}
}

func (w *WALSenders) updateStreams(r Report) {
	if s, known := w.streams[r.Node]; !r.Server.Receiver.Streaming() {
		delete(w.streams, r.Node)
	} else if !known || s.pid != r.Server.PID || s.serial != r.Serial {
		w.streams[r.Node] = stream{pid: r.Server.PID, serial: r.Serial}
	}
	if r.Server.State != pg.ServerRunning || r.Server.Recovery {
		return
	}
	for node, s := range w.streams {
		if s.primary != r.Node {
			s.primary, s.lsn = r.Node, r.Server.LSN
			w.streams[node] = s
		}
	}
}

func (w *WALSenders) updateWritable(r Report, at time.Duration) {
	switch run, known := w.writable[r.Node]; {
	case r.Server.State != pg.ServerRunning || r.Server.Recovery:
		delete(w.writable, r.Node)
	case known && run.pid == r.Server.PID:
		w.writable[r.Node] = writableRun{run.pid, run.first, at}
	default:
		w.writable[r.Node] = writableRun{r.Server.PID, at, at}
	}
}

// NewlyWritable returns NodeView.NewlyWritable of a node.
func (w *WALSenders) NewlyWritable(node string) bool {
	run, known := w.writable[node]
	return known && run.last-run.first < StreamLossLimit
}

// CatchUpLSN returns NodeView.CatchUpLSN of a node.
func (w *WALSenders) CatchUpLSN(node, primary string) pg.LSN {
	if s := w.streams[node]; s.primary == primary {
		return s.lsn
	}
	return 0
}

// MissingFor returns NodeView.NotSentWALFor of a node. It is zero while the primary does not run.
func (w *WALSenders) MissingFor(node, primary string, now time.Duration) time.Duration {
	since, runs := w.runsSince[primary]
	if !runs {
		return 0
	}
	return now - max(since, w.lastSent[pg.ApplicationName(node)])
}

// RaftMember is one server in Raft's configuration.
type RaftMember struct {
	Name        string `json:"name"`
	Incarnation string `json:"incarnation"`
	Voter       bool   `json:"voter"`
}

// Observed is what the leader knows of the nodes. It is in the leader's memory and never in the Raft
// log. The zero Observed knows nothing.
type Observed struct {
	Nodes map[string]NodeView `json:"nodes"`
	// Raft is the configuration of the Raft group, sorted by name.
	Raft []RaftMember `json:"raft,omitempty"`
	// Now is the leader's wall clock at the time of the observation, for schedules and retention;
	// zero if unknown.
	Now time.Time `json:"now,omitzero"`
	// Primary is what the leader knows of the primary apart from its reports.
	Primary PrimaryHealth `json:"primary,omitzero"`
	// HostChecks has, by node, what the hosts say of the spec that an operator plans. It is nil for the
	// plans that the leader makes for itself.
	HostChecks map[string]HostCheck `json:"host_checks,omitempty"`
	// IgnoreWindows is set for the plan of ramctrl apply --now. Like Now, it makes no plan stale.
	IgnoreWindows bool `json:"ignore_windows,omitempty"`
	// Postponed is set after a planned change of the primary was given up. It makes no plan stale.
	Postponed *Postponed `json:"postponed,omitempty"`
}

// Postponed says why a planned change of the primary was given up, and when the next one may be tried. Nil stands for none.
type Postponed struct {
	At     time.Time `json:"at"`
	Until  time.Time `json:"until"`
	Reason string    `json:"reason"`
}

// Waits reports whether it is too early for another attempt.
func (p *Postponed) Waits(now time.Time) bool { return p != nil && now.Before(p.Until) }

// HaveKey reports whether the latest cluster key of every member that reports is the one with this ID. The others do not
// count: whoever has an old key and the address of a lost node could take its place otherwise.
func (o Observed) HaveKey(rec *Record, id string) bool {
	for name := range rec.Members {
		if v := o.Nodes[name]; v.Reported && v.Reachable && v.Report.KeyID != id {
			return false
		}
	}
	return true
}

// PrimaryHealth is what the leader knows of the primary's heartbeats and of the failover in progress.
// All times are measured with the leader's own monotonic clock. The zero PrimaryHealth knows nothing.
type PrimaryHealth struct {
	// SinceContact is the time since the last heartbeat of the primary. A new leader remembers the
	// heartbeats that it received as a voter.
	SinceContact time.Duration `json:"since_contact_ns,omitempty"`
	// ProbesFailed is set if the other nodes probed the primary's PostgreSQL, had enough time, and
	// none got an answer. A probe that was never sent does not count as failed: a leader that was
	// delayed probes first.
	ProbesFailed bool `json:"probes_failed,omitempty"`
	// LSN is the primary's last reported WAL position.
	LSN pg.LSN `json:"lsn,omitempty"`
	// FailoverFor is how long this leader has known of the failover in progress.
	FailoverFor time.Duration `json:"failover_for_ns,omitempty"`
	// PromisesRequestedFor is how long this leader has known that nodes are asked to disconnect from the
	// old primary. Unlike FailoverFor, it does not include the clean shutdown of the old primary.
	PromisesRequestedFor time.Duration `json:"promises_requested_for_ns,omitempty"`
	// LeasesRevokedFor is how long a majority of the voters has certainly refused to renew leases of
	// earlier terms; zero if it has not.
	LeasesRevokedFor time.Duration `json:"leases_revoked_for_ns,omitempty"`
}

// Running reports whether the node's PostgreSQL answers.
func (v NodeView) Running() bool {
	return v.Reachable && v.Report.Server.State == pg.ServerRunning
}

// StreamingFrom reports whether the node is a standby that receives WAL from upstream.
func (v NodeView) StreamingFrom(upstream *Upstream) bool {
	s := v.Report.Server
	return v.Running() && s.Recovery && s.Receiver.Streaming() &&
		upstream != nil && s.Receiver.Host == upstream.Host && s.Receiver.Port == upstream.Port
}

// Follows reports whether the node's server does what a standby is assigned to: it receives WAL from its upstream, or none if an
// operator has stopped that.
func (v NodeView) Follows(a Assignment) bool {
	if a.StopReceiver {
		return v.Running() && v.Report.Server.Recovery && !v.Report.Server.Receiver.Streaming()
	}
	return v.StreamingFrom(a.Upstream)
}

// DescribePromotedByHand says what a node has that was promoted by hand, and between what an operator
// chooses.
func DescribePromotedByHand(node, primary string, written pg.DivergedWAL) string {
	return fmt.Sprintf("it was promoted by hand, and %[2]s lacks what was written to it since: %[3]s. "+
		"To go on with these writes, and without those that %[2]s has taken since: ramctrl failover --to %[1]s --accept-data-loss. "+
		"To go on with %[2]s, and keep the data directory of %[1]s aside: ramctrl reinit %[1]s", node, primary, written)
}

// HasApplied reports whether a node's server runs with everything that its current
// assignment asks for. An agent that has just started holds no assignment yet; then it is
// enough that the server has loaded the configuration.
func (v NodeView) HasApplied(current Assignment) bool {
	r := v.Report
	return v.Running() && r.LoadedSerial >= current.Serial && (r.AppliedSerial >= current.Serial || r.Serial == 0)
}
