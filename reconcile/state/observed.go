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

// Report is an agent's observation of its host.
type Report struct {
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	// ClusterID identifies the node's Raft group. After a takeover, there can be two with the same secrets.
	ClusterID string `json:"cluster_id,omitempty"`
	// SecretsVersion is the version of the cluster's secrets that the node uses.
	SecretsVersion uint64 `json:"secrets_version,omitempty"`
	// KeyID identifies the latest cluster key of the node's host; empty if it has none.
	KeyID string `json:"key_id,omitempty"`
	// PreviousKeyID identifies the previous cluster key while it remains in the host's key file.
	PreviousKeyID string `json:"previous_key_id,omitempty"`
	// LacksPasswordKey is set if the host has a cluster key file, but Secrets.PasswordKey is not in it.
	LacksPasswordKey bool `json:"lacks_password_key,omitempty"`
	// Files has the versions of the node's SpecFilesOf, by path. A file that the node has yet to read has no entry.
	Files map[string]FileVersion `json:"files,omitempty" since:"7"`
	// Ramd is the version of the reporting ramd, and RecordFormat the newest format of the cluster state that it
	// supports.
	Ramd         string `json:"ramd,omitempty"`
	RecordFormat int    `json:"record_format,omitempty"`
	// BootID changes with each boot of the node's host; empty if unknown.
	BootID string `json:"boot_id,omitempty" since:"7"`
	// ListenAddress is the address on which the reporting ramd listens.
	ListenAddress RamdAddress `json:"listen_address,omitzero"`
	// SincePreviousLeader is the time since the node last observed the previous Raft leader; zero if unknown.
	SincePreviousLeader time.Duration `json:"since_previous_leader_ns,omitempty"`

	// Serial and Epoch are the stamp of the observation: the serial of the agent's assignment, and its latest epoch,
	// when the observation began. Decisions read them through NodeView.Freshness.
	Serial uint64 `json:"serial"`
	Epoch  Epoch  `json:"epoch,omitzero" compare:"-"`
	// PendingSerial is the serial of an assignment that the agent has received since then; zero for none.
	PendingSerial uint64 `json:"pending_serial,omitempty"`
	// AppliedSerial is the serial of the last assignment that the agent has fully applied, including roles and
	// replication slots.
	AppliedSerial uint64 `json:"applied_serial"`

	Data   pg.DataDirectory `json:"data"`
	Server pg.Server        `json:"server"`
	// Admission is whether the running server admits applications.
	Admission Admission `json:"admission,omitempty"`
	// WALStore is nil except on a witness that has opened its WAL store.
	WALStore *WALStoreReport `json:"wal_store,omitempty"`
	// Spool is nil except on a standby in DataSpooled.
	Spool *SpoolReport `json:"spool,omitempty"`
	// UsedStartPermit is the last StartPermit with which the server was started, or promoted, as a
	// primary.
	UsedStartPermit uint64 `json:"used_start_permit,omitempty"`
	// ColdStartID identifies this ramd process, from its first assignment until it has seen its server accept writes or
	// stream; it is empty otherwise. The host's disks may have returned to an earlier state before the process started,
	// and UsedStartPermit with them.
	ColdStartID string `json:"cold_start_id,omitempty"`
	// Lease identifies the failover.lease that the agent uses.
	Lease LeaseReport `json:"lease,omitzero" compare:"-"`
	// WALEnd is the end of the WAL of a stopped primary, or the zero Position while the agent reads that WAL. It is nil
	// for any other server.
	WALEnd *Position `json:"wal_end,omitempty"`
	// SyncEffectiveLSN is the end of WAL at the time when a new session first observed the current value of
	// synchronous_standby_names; zero until then.
	SyncEffectiveLSN pg.LSN `json:"sync_effective_lsn,omitempty"`
	// NotStreamingFor is how long a standby has received no WAL, including time spent waiting for WAL during its
	// startup. It is zero while the standby receives WAL.
	NotStreamingFor time.Duration `json:"not_streaming_for_ns,omitempty"`
	// ReceiverError is the latest error that the WAL receiver has logged in that time; empty if none is known.
	ReceiverError string `json:"receiver_error,omitempty"`
	// StuckRestart is set if the agent has restarted a standby in this term because its replay was stuck, and the
	// standby has not streamed since.
	StuckRestart *StuckRestart `json:"stuck_restart,omitempty"`
	// SinceArchiveFetch is the time since the server last fetched new WAL from the repository; zero for
	// never.
	SinceArchiveFetch time.Duration `json:"since_archive_fetch_ns,omitempty"`
	// Transfer is set if the observation began under an assignment that fetches WAL in a failover.
	Transfer *TransferReport `json:"transfer,omitempty"`
	// UnresponsiveFor is how long the server has not responded to new sessions; zero if it responds.
	UnresponsiveFor time.Duration `json:"unresponsive_for_ns,omitempty"`
	// UnknownFor is how long the state of the server has been unknown, if Server.State is pg.ServerUnknown. Time during
	// which ramd itself was suspended is not counted.
	UnknownFor time.Duration `json:"unknown_for_ns,omitempty"`
	// WrittenSerial is the serial in the configuration on disk, LoadedSerial the one that the running server has
	// loaded, and StartedSerial the one with which it was started.
	WrittenSerial uint64 `json:"written_serial"`
	LoadedSerial  uint64 `json:"loaded_serial"`
	StartedSerial uint64 `json:"started_serial"`
	// SuperuserRole is the superuser role as which operators connect with the password in Secrets. Only the primary
	// reports it.
	SuperuserRole string `json:"superuser_role,omitempty"`
	// Objects is the latest comparison of the SQL objects with the spec; nil except on a primary whose spec declares some.
	Objects *ObjectReport `json:"objects,omitempty"`
	// TLSVerified is set if the certificate of the running server has been verified as this node's.
	TLSVerified bool `json:"tls_verified,omitempty"`
	// CertificateProblem describes a current or imminent problem with an operator-supplied certificate on this node;
	// empty if there is none.
	CertificateProblem string `json:"certificate_problem,omitempty"`
	// ExpiringCertificate is the use of that certificate if the problem is its expiry; empty for any other problem.
	ExpiringCertificate CertificateUse `json:"expiring_certificate,omitempty" since:"7"`
	// Certificates are the server certificates in use on this node.
	Certificates []Certificate `json:"certificates,omitempty"`
	// TLSProblem is why PostgreSQL on this node cannot use TLS as assigned; empty if it can.
	TLSProblem string `json:"tls_problem,omitempty"`
	// Diagnostics are the latest results of the checks of the running server; nil if there are none yet.
	Diagnostics *pg.Diagnostics `json:"diagnostics,omitempty" compare:"-"`
	// Undiagnosed is set while the first of these checks is due, but has no result.
	Undiagnosed bool `json:"undiagnosed,omitempty"`
	// Databases is the latest check of the running server's databases; nil if there is none yet.
	Databases *pg.DatabaseCheck `json:"databases,omitempty" compare:"-"`
	// Drift lists the manual changes to the assigned configuration that are to be reverted, and KeptDrift those that
	// the drift policy reports or ignores.
	Drift     []Drift `json:"drift,omitempty"`
	KeptDrift []Drift `json:"kept_drift,omitempty"`
	// Rejected is set if PostgreSQL does not start with the assigned settings on this node.
	Rejected *RejectedSettings `json:"rejected,omitempty"`
	// RejectedReload is set if PostgreSQL rejects an assigned line of pg_hba.conf or pg_ident.conf, or a parameter that
	// needs no restart. The assignment counts as applied nevertheless.
	RejectedReload *RejectedSettings `json:"rejected_reload,omitempty"`
	// ManualPromotion is the WAL that a standby has written since a manual promotion; nil for none. Such a node is not
	// rewound: an operator decides which writes to keep.
	ManualPromotion *pg.DivergedWAL `json:"manual_promotion,omitempty"`
	// Kept are the files that this node keeps although its server no longer uses them.
	Kept []pg.KeptFiles `json:"kept,omitempty"`
	// ReleasedTo is the service or command to which ramctrl spec release has handed this node's server. For Patroni it is
	// the path of the configuration file. It is empty while ramd manages the server.
	ReleasedTo string `json:"released_to,omitempty"`
	// Upgrade is the state of a major upgrade on the host.
	Upgrade pg.LocalUpgrade `json:"upgrade,omitzero"`
	// UpgradeCheck is the latest check for a major upgrade; nil if there is none, or if it is outdated.
	UpgradeCheck *UpgradeCheck `json:"upgrade_check,omitempty"`
	// UpgradeAnalyzed is the Upgrade.Attempt after which this primary has updated extensions and planner statistics.
	UpgradeAnalyzed uint64 `json:"upgrade_analyzed,omitempty"`
	// UpgradeUnfinished describes the statements of that update that failed; empty if there are none.
	UpgradeUnfinished string `json:"upgrade_unfinished,omitempty"`
	// Repairs has the results for those of Record.Repairs that this node has examined as the primary, sorted by ID.
	Repairs []RepairReport `json:"repairs,omitempty" since:"7"`
	// Staging is the state of the copy that the node stages for a restore; nil if it has no such task.
	Staging *StagingReport `json:"staging,omitempty"`
	// Retired is set if a node that is being removed has stopped its server and moved its data aside.
	Retired bool `json:"retired,omitempty"`
	// Leftovers lists the files that a retired node leaves on its host; nil for other nodes.
	Leftovers *Leftovers `json:"leftovers,omitempty"`

	// WatchesSpec is set if the ramd watches a spec file (ramd start --watch).
	WatchesSpec bool `json:"watches_spec,omitempty"`
	// SpecFileEdit is the [spec.Cluster.PublicDigest] of the watched spec file while it has an edit that is not applied
	// yet; empty otherwise.
	SpecFileEdit string `json:"spec_file_edit,omitempty"`
	// SpecFileProblem is why the watched spec file cannot be applied. It is empty if there is no problem or no
	// watched file.
	SpecFileProblem string `json:"spec_file_problem,omitempty"`

	Activity *Activity `json:"activity,omitempty"`
	Problem  *Problem  `json:"problem,omitempty"`

	// Pooler is the state of PgBouncer; nil on a witness, or if the spec has no pooler.
	Pooler *PoolerReport `json:"pooler,omitempty"`
	// ReadPooler is the state of the PgBouncer on the pooler's read_port; nil if the spec has none, and on a witness.
	ReadPooler *PoolerReport `json:"read_pooler,omitempty"`
	// Pools is the latest check of what Pooler and ReadPooler have cached; nil if Pooler is.
	Pools *PoolsReport `json:"pools,omitempty" since:"7"`
	// PoolerHook is the state of the hook commands that pause the clients of external poolers; nil on a witness, or if
	// the spec has no hook.
	PoolerHook *HookReport `json:"pooler_hook,omitempty"`
	// Endpoint is nil on a witness, and if the spec's endpoint has no address or command.
	Endpoint *EndpointReport `json:"endpoint,omitempty"`
	// SlowBalancers holds, by IP address, the health check interval of each load balancer that checks too infrequently
	// whether this node is the primary.
	SlowBalancers map[string]time.Duration `json:"slow_balancers_ns,omitempty"`
	// UnresolvedHosts are the host names of nodes whose lookup fails or is slow on this node, sorted.
	UnresolvedHosts []UnresolvedHost `json:"unresolved_hosts,omitempty"`
	// Links are the node's latest checks of the connections that it needs. A link without an entry has no result yet.
	Links []LinkResult `json:"links,omitempty"`
	// Paths are the network paths from this node that are not good.
	Paths []PathResult `json:"paths,omitempty" since:"7"`
	// Saturated is set while the host's network carries about as much traffic as it ever has, or its servers cannot
	// accept connections as fast as they arrive.
	Saturated bool `json:"saturated,omitempty" since:"7" compare:"-"`
	// ListenProblem is why other hosts cannot reach the address on which ramd listens, with the remedy; empty if no
	// reason is known.
	ListenProblem string `json:"listen_problem,omitempty"`
	// SlotCopies is the progress of a standby with the copies of logical slots.
	SlotCopies SlotCopies `json:"slot_copies,omitzero"`
	// Cache is nil except on a standby that follows the primary's hot blocks.
	Cache *CacheReport `json:"cache,omitempty" compare:"-"`
	// Unbound are the items of listen_addresses on which the running server does not listen.
	Unbound []UnboundAddress `json:"unbound,omitempty"`
	// Unproven is set until the running server has been seen to accept new connections of clients and of another node.
	Unproven *Unproven `json:"unproven,omitempty" since:"7"`
	// LoginFailure is set while the running server rejects every login.
	LoginFailure *LoginFailure `json:"login_failure,omitempty"`

	// Jobs are the states of the jobs assigned to this ramd, oldest first.
	Jobs []JobReport `json:"jobs,omitempty"`
	// Archive is the state of WAL archiving; nil if the server does not archive. A standby's backlog is the WAL that it
	// has not yet found in the repository.
	Archive *ArchiveReport `json:"archive,omitempty" compare:"-"`
	// SummarizerFailure is set from a failure of the WAL summarizer until it has run for 30 s again.
	SummarizerFailure string `json:"summarizer_failure,omitempty"`
	// DrainedArchives has the EndedArchive.Revision of each backlog that this node has sent.
	DrainedArchives []uint64 `json:"drained_archives,omitempty"`
	// UnusableBackups holds, by repository, the reason why this node cannot restore the newest backup.
	UnusableBackups map[string]UnusableBackup `json:"unusable_backups,omitempty"`
	// Rebuild is the result of the primary's latest check of the repository; nil if it found no problem.
	Rebuild *RebuildProblem `json:"rebuild,omitempty"`
	// Surveys has the primary's latest survey of each repository that it could list, by repository name.
	Surveys map[string]Survey `json:"surveys,omitempty" since:"8" compare:"-"`
	// Conditions are the lasting problems that the node has detected itself. No decision reads them.
	Conditions []Condition `json:"conditions,omitempty" compare:"-"`
	// FreeSpace is the free space beside the data directory, where verifications and extractions write.
	FreeSpace pg.Bytes `json:"free_space,omitempty"`
	// Terminated are the latest sessions that have recently filled a disk, oldest first.
	Terminated []TerminatedSession `json:"terminated,omitempty"`
	// FileSystems are the file systems that the node uses.
	FileSystems []FileSystem `json:"file_systems,omitempty"`
	// DiskSpeeds is empty while the server is idle. No decision reads it.
	DiskSpeeds []DiskSpeed `json:"disk_speeds,omitempty" compare:"-" since:"8"`
}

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
	Revision uint64 `json:"revision,omitempty" since:"7"`
	// Version is the PgBouncer version, and Server the node to which it connects its clients.
	Version string `json:"version,omitempty"`
	Server  string `json:"server,omitempty"`
	// OtherServers is ignored. Only ram 0.2 reports it, whose read_port could use several standbys.
	OtherServers []string `json:"other_servers,omitempty" since:"7"`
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

// Displayed returns the report as health checks, status and metrics show it. An agent does not observe its host
// during an activity, so Report.Server predates the activity; Displayed discards it if the server has stopped since.
// Decisions use the unmodified report, because only a full observation proves that a server has stopped.
func (r Report) Displayed() Report {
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
	AwaitingWALFor time.Duration `json:"awaiting_wal_for_ns,omitempty" since:"7"`
	// SinceWALAdvanced is the time from the first to the last of the primary's reports with its present end of WAL. Its
	// write probes move that, so the reports in between may only have repeated one observation. QuietFor is how long before
	// that time it has written no more WAL than an idle server does. Both are zero for other nodes.
	SinceWALAdvanced time.Duration `json:"since_wal_advanced_ns,omitempty" since:"7"`
	QuietFor         time.Duration `json:"quiet_for_ns,omitempty" since:"7"`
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
	// StandbyDisksStalled is set if no standby completes a test write either, or has only just done so; see
	// liveness.DiskWatch.
	StandbyDisksStalled bool `json:"-"`
	// LSN is the primary's last reported WAL position.
	LSN pg.LSN `json:"lsn,omitempty"`
	// FailoverFor is the time since this leader first observed the failover in progress.
	FailoverFor time.Duration `json:"failover_for_ns,omitempty"`
	// PromisesRequestedFor is the time since this leader first observed that nodes are assigned to disconnect from the
	// old primary. Unlike FailoverFor, it excludes the clean shutdown of the old primary.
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
	return !v.Reachable && (v.Reported || v.SinceReport >= FirstReportLimit)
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
		return v.Running() && (s.Receiver.Streaming() || a.AwaitsDelay(s))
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
		return false // it does not try to connect
	}
	return o.StreamLost(node, rec.Primary)
}

// receiverHangLimit exceeds ram's wal_receiver_timeout, after which a working WAL receiver has noticed a lost
// connection.
const receiverHangLimit = 15 * time.Second

// ReceiverHangs reports whether a standby still shows a connection that its upstream has long since closed. A new
// connection does not count, because the upstream's report may be older.
func (o Observed) ReceiverHangs(rec *Record, standby string) bool {
	sender := rec.SenderOf(standby)
	view := o.Nodes[standby]
	upstream := o.Nodes[sender]
	if a := rec.Assignments[standby]; a.KeepsOriginalUpstream() || a.Release() != nil {
		return false // it may replicate under another application name
	}
	if view.Report.Spool != nil {
		return false // its connection is to the local ramd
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
