package state

import (
	"time"

	"github.com/ramhq/ram/pg"
)

// Report is an agent's observation of its host. The groups of facts are embedded, so their fields are members of one
// JSON object. A field can move to another group without a change of the format, but its name must be unique among all
// groups.
type Report struct {
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`

	Data   pg.DataDirectory `json:"data"`
	Server pg.Server        `json:"server"`

	RamdFacts
	AgentFacts
	HealthFacts
	ReplicationFacts
	ConfigFacts
	NetworkFacts
	BackupFacts
	DiskFacts
	OperationFacts

	// Conditions are the lasting problems that the node has detected itself. No decision reads them.
	Conditions []Condition `json:"conditions,omitempty" compare:"-"`
}

// RamdFacts identify the reporting ramd, its host, and the keys that it uses.
type RamdFacts struct {
	// ClusterID identifies the node's Raft group. After a takeover, there can be two with the same secrets.
	ClusterID string `json:"cluster_id,omitempty"`
	// Ramd is the version of the reporting ramd, and RecordFormat the newest format of the cluster state that it
	// supports.
	Ramd         string `json:"ramd,omitempty"`
	RecordFormat int    `json:"record_format,omitempty"`
	// BootID changes with each boot of the node's host; empty if unknown.
	BootID string `json:"boot_id,omitempty"`
	// ListenAddress is the address on which the reporting ramd listens.
	ListenAddress RamdAddress `json:"listen_address,omitzero"`
	// SincePreviousLeader is the time since the node last observed the previous Raft leader; zero if unknown.
	SincePreviousLeader time.Duration `json:"since_previous_leader_ns,omitempty"`

	// SecretsVersion is the version of the cluster's secrets that the node uses.
	SecretsVersion uint64 `json:"secrets_version,omitempty"`
	// KeyID identifies the latest cluster key of the node's host; empty if it has none.
	KeyID string `json:"key_id,omitempty"`
	// PreviousKeyID identifies the previous cluster key while it remains in the host's key file.
	PreviousKeyID string `json:"previous_key_id,omitempty"`
	// LacksPasswordKey is set if the host has a cluster key file, but its password key is not Secrets.PasswordKey, or it
	// lacks a retired key while there are RetiredPasswords.
	LacksPasswordKey bool `json:"lacks_password_key,omitempty"`
	// RetiredPasswords names the roles whose password in the spec needs one of Secrets.RetiredPasswordKeys.
	RetiredPasswords []string `json:"retired_passwords,omitempty" since:"9"`
}

// AgentFacts describe the agent's progress with its assignment, and its permission to run a primary.
type AgentFacts struct {
	// Serial and Epoch are the stamp of the observation: the serial of the agent's assignment, and its latest epoch,
	// when the observation began. Decisions read them through NodeView.Freshness.
	Serial uint64 `json:"serial"`
	Epoch  Epoch  `json:"epoch,omitzero" compare:"-"`
	// PendingSerial is the serial of an assignment that the agent has received since then; zero for none.
	PendingSerial uint64 `json:"pending_serial,omitempty"`
	// AppliedSerial is the serial of the last assignment that the agent has fully applied, including roles and
	// replication slots.
	AppliedSerial uint64 `json:"applied_serial"`
	// WrittenSerial is the serial in the configuration on disk, LoadedSerial the one that the running server has
	// loaded, and StartedSerial the one with which it was started.
	WrittenSerial uint64 `json:"written_serial"`
	LoadedSerial  uint64 `json:"loaded_serial"`
	StartedSerial uint64 `json:"started_serial"`

	// UsedStartPermit is the last StartPermit with which the server was started, or promoted, as a
	// primary.
	UsedStartPermit uint64 `json:"used_start_permit,omitempty"`
	// ColdStartID identifies this ramd process, from its first assignment until it has seen its server accept writes or
	// stream; it is empty otherwise. The host's disks may have returned to an earlier state before the process started,
	// and UsedStartPermit with them.
	ColdStartID string `json:"cold_start_id,omitempty"`
	// Lease identifies the failover.lease that the agent uses.
	Lease LeaseReport `json:"lease,omitzero" compare:"-"`

	Activity *Activity `json:"activity,omitempty"`
	Problem  *Problem  `json:"problem,omitempty"`
}

// HealthFacts describe whether the running server responds and serves clients.
type HealthFacts struct {
	// Admission is whether the running server admits applications.
	Admission Admission `json:"admission,omitempty"`
	// UnresponsiveFor is how long the server has not responded to new sessions; zero if it responds.
	UnresponsiveFor time.Duration `json:"unresponsive_for_ns,omitempty"`
	// UnknownFor is how long the state of the server has been unknown, if Server.State is pg.ServerUnknown. Time during
	// which ramd itself was suspended is not counted.
	UnknownFor time.Duration `json:"unknown_for_ns,omitempty"`
	// Unbound are the items of listen_addresses on which the running server does not listen.
	Unbound []UnboundAddress `json:"unbound,omitempty"`
	// Unproven is set until the running server has been seen to accept new connections of clients and of another node.
	Unproven *Unproven `json:"unproven,omitempty"`
	// LoginFailure is set while the running server rejects every login.
	LoginFailure *LoginFailure `json:"login_failure,omitempty"`

	// Diagnostics are the latest results of the checks of the running server; nil if there are none yet.
	Diagnostics *pg.Diagnostics `json:"diagnostics,omitempty" compare:"-"`
	// Undiagnosed is set while the first of these checks is due, but has no result.
	Undiagnosed bool `json:"undiagnosed,omitempty"`
	// Databases is the latest check of the running server's databases; nil if there is none yet.
	Databases *pg.DatabaseCheck `json:"databases,omitempty" compare:"-"`
	// Cache is nil except on a standby that follows the primary's hot blocks.
	Cache *CacheReport `json:"cache,omitempty" compare:"-"`
}

// ReplicationFacts describe the WAL that the node has, and how it receives more.
type ReplicationFacts struct {
	// WALEnd is the end of the WAL of a stopped primary, or the zero Position while the agent reads that WAL. It is nil
	// for any other server.
	WALEnd *Position `json:"wal_end,omitempty"`
	// UnwatchedRun is set together with WALEnd if a server that ram did not observe may have written the last of that WAL.
	UnwatchedRun pg.UnwatchedRun `json:"unwatched_run,omitzero" since:"9"`
	// SyncEffectiveLSN is the end of WAL at the time when a new session first observed the current value of
	// synchronous_standby_names; zero until then.
	SyncEffectiveLSN pg.LSN `json:"sync_effective_lsn,omitempty"`
	// ManualPromotion is the WAL that a standby has written since a manual promotion; nil for none. Such a node is not
	// rewound: an operator decides which writes to keep.
	ManualPromotion *pg.DivergedWAL `json:"manual_promotion,omitempty"`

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
	// SlotCopies is the progress of a standby with the copies of logical slots.
	SlotCopies SlotCopies `json:"slot_copies,omitzero"`

	// WALStore is nil except on a witness that has opened its WAL store.
	WALStore *WALStoreReport `json:"wal_store,omitempty"`
	// Spool is nil except on a standby in DataSpooled.
	Spool *SpoolReport `json:"spool,omitempty"`
}

// ConfigFacts compare the settings, SQL objects, certificates and files of the node with the spec.
type ConfigFacts struct {
	// Drift lists the manual changes to the assigned configuration that are to be reverted, and KeptDrift those that
	// the drift policy reports or ignores.
	Drift     []Drift `json:"drift,omitempty"`
	KeptDrift []Drift `json:"kept_drift,omitempty"`
	// Rejected is set if PostgreSQL does not start with the assigned settings on this node.
	Rejected *RejectedSettings `json:"rejected,omitempty"`
	// RejectedReload is set if PostgreSQL rejects an assigned line of pg_hba.conf or pg_ident.conf, or a parameter that
	// needs no restart. The assignment counts as applied nevertheless.
	RejectedReload *RejectedSettings `json:"rejected_reload,omitempty"`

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
	ExpiringCertificate CertificateUse `json:"expiring_certificate,omitempty"`
	// Certificates are the server certificates in use on this node.
	Certificates []Certificate `json:"certificates,omitempty"`
	// TLSProblem is why PostgreSQL on this node cannot use TLS as assigned; empty if it can.
	TLSProblem string `json:"tls_problem,omitempty"`

	// Files has the versions of the node's SpecFilesOf, by path. A file that the node has yet to read has no entry.
	Files map[string]FileVersion `json:"files,omitempty"`
	// WatchesSpec is set if the ramd watches a spec file (ramd start --watch).
	WatchesSpec bool `json:"watches_spec,omitempty"`
	// SpecFileEdit is the [spec.Cluster.PublicDigest] of the watched spec file while it has an edit that is not applied
	// yet; empty otherwise.
	SpecFileEdit string `json:"spec_file_edit,omitempty"`
	// SpecFileProblem is why the watched spec file cannot be applied. It is empty if there is no problem or no
	// watched file.
	SpecFileProblem string `json:"spec_file_problem,omitempty"`
}

// NetworkFacts describe the node's connections to other hosts, and the routes of clients to the node.
type NetworkFacts struct {
	// UnresolvedHosts are the host names of nodes whose lookup fails or is slow on this node, sorted.
	UnresolvedHosts []UnresolvedHost `json:"unresolved_hosts,omitempty"`
	// Links are the node's latest checks of the connections that it needs. A link without an entry has no result yet.
	Links []LinkResult `json:"links,omitempty"`
	// Paths are the network paths from this node that are not good.
	Paths []PathResult `json:"paths,omitempty"`
	// Saturated is set while the host's network carries about as much traffic as it ever has, or its servers cannot
	// accept connections as fast as they arrive.
	Saturated bool `json:"saturated,omitempty" compare:"-"`
	// ListenProblem is why other hosts cannot reach the address on which ramd listens, with the remedy; empty if no
	// reason is known.
	ListenProblem string `json:"listen_problem,omitempty"`

	// Pooler is the state of PgBouncer; nil on a witness, or if the spec has no pooler.
	Pooler *PoolerReport `json:"pooler,omitempty"`
	// ReadPooler is the state of the PgBouncer on the pooler's read_port; nil if the spec has none, and on a witness.
	ReadPooler *PoolerReport `json:"read_pooler,omitempty"`
	// Pools is the latest check of what Pooler and ReadPooler have cached; nil if Pooler is.
	Pools *PoolsReport `json:"pools,omitempty"`
	// PoolerHook is the state of the hook commands that pause the clients of external poolers; nil on a witness, or if
	// the spec has no hook.
	PoolerHook *HookReport `json:"pooler_hook,omitempty"`
	// Endpoint is nil on a witness, and if the spec's endpoint has no address or command.
	Endpoint *EndpointReport `json:"endpoint,omitempty"`
	// SlowBalancers holds, by IP address, the health check interval of each load balancer that checks too infrequently
	// whether this node is the primary.
	SlowBalancers map[string]time.Duration `json:"slow_balancers_ns,omitempty"`
}

// BackupFacts describe the node's jobs, its WAL archiving, and its checks of the repositories.
type BackupFacts struct {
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
}

// DiskFacts describe the node's file systems, and the files that fill them.
type DiskFacts struct {
	// FileSystems are the file systems that the node uses.
	FileSystems []FileSystem `json:"file_systems,omitempty"`
	// DiskSpeeds is empty while the server is idle. No decision reads it.
	DiskSpeeds []DiskSpeed `json:"disk_speeds,omitempty" compare:"-" since:"8"`
	// FreeSpace is the free space beside the data directory, where verifications and extractions write.
	FreeSpace pg.Bytes `json:"free_space,omitempty"`
	// Kept are the files that this node keeps although its server no longer uses them.
	Kept []pg.KeptFiles `json:"kept,omitempty"`
	// Terminated are the latest sessions that have recently filled a disk, oldest first.
	Terminated []TerminatedSession `json:"terminated,omitempty"`
}

// OperationFacts describe the node's part in an upgrade, a restore, a release or its own removal.
type OperationFacts struct {
	// Upgrade is the state of a major upgrade on the host.
	Upgrade pg.LocalUpgrade `json:"upgrade,omitzero"`
	// UpgradeCheck is the latest check for a major upgrade; nil if there is none, or if it is outdated.
	UpgradeCheck *UpgradeCheck `json:"upgrade_check,omitempty"`
	// UpgradeAnalyzed is the Upgrade.Attempt after which this primary has updated extensions and planner statistics.
	UpgradeAnalyzed uint64 `json:"upgrade_analyzed,omitempty"`
	// UpgradeUnfinished describes the statements of that update that failed; empty if there are none.
	UpgradeUnfinished string `json:"upgrade_unfinished,omitempty"`
	// Repairs has the results for those of Record.Repairs that this node has examined as the primary, sorted by ID.
	Repairs []RepairReport `json:"repairs,omitempty"`

	// Staging is the state of the copy that the node stages for a restore; nil if it has no such task.
	Staging *StagingReport `json:"staging,omitempty"`
	// ReleasedTo is the service or command to which ramctrl spec release has handed this node's server. For Patroni it is
	// the path of the configuration file. It is empty while ramd manages the server.
	ReleasedTo string `json:"released_to,omitempty"`
	// Retired is set if a node that is being removed has stopped its server and moved its data aside.
	Retired bool `json:"retired,omitempty"`
	// Leftovers lists the files that a retired node leaves on its host; nil for other nodes.
	Leftovers *Leftovers `json:"leftovers,omitempty"`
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
