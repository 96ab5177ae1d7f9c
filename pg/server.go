package pg

import (
	"path"
	"slices"
	"strings"
	"time"
)

// DirState classifies the contents of a data directory's path.
type DirState string

const (
	DirUnknown DirState = ""        // not inspected yet, or unreadable
	DirAbsent  DirState = "absent"  // the path does not exist, or is an empty directory
	DirForeign DirState = "foreign" // files that are not a data directory
	DirCluster DirState = "cluster" // a complete data directory
)

// DataDirectory is the state of a data directory on disk, whether or not a server is running.
type DataDirectory struct {
	State DirState `json:"state"`
	// Version is the major version in PG_VERSION. It is zero unless State is DirCluster.
	Version  int      `json:"version,omitempty"`
	SystemID SystemID `json:"system_id,omitempty"`
	// Timeline and Checkpoint are those of the latest checkpoint.
	Timeline   Timeline `json:"timeline,omitempty"`
	Checkpoint LSN      `json:"checkpoint,omitempty"`
	// RecoveryTimeline is ControlData.MinRecoveryEndTimeline. After a promotion it is the new timeline, until the first
	// checkpoint resets it to zero.
	RecoveryTimeline Timeline `json:"recovery_timeline,omitempty"`
	// SegmentSize is the size of a WAL segment; zero if the control file is unreadable.
	SegmentSize Bytes `json:"segment_size,omitempty"`
	// ControlState is ControlData.State, such as "shut down", "in production" or "in archive recovery".
	ControlState string `json:"control_state,omitempty"`
	// Standby is set if standby.signal exists.
	Standby bool `json:"standby,omitempty"`
	// BackupLabel is set if backup_label exists: the directory comes from a base backup and has not been recovered yet.
	BackupLabel bool `json:"backup_label,omitempty"`
	// StandbyMinimum holds the smallest values with which a standby can start on this directory.
	StandbyMinimum StandbyMinimum `json:"standby_minimum,omitzero"`
	// Generation is the number that the leader assigned to this data directory when it was created. Each new data
	// directory of a node has a higher generation; zero means that none was assigned. It is the only field that can be
	// set while State is DirUnknown: the directory is then damaged, but its ram.json shows that it belongs to this
	// node.
	Generation uint64 `json:"generation,omitempty"`
	// Rewinding is set if pg_rewind was interrupted. The directory is then unusable and must be re-cloned.
	Rewinding bool `json:"rewinding,omitempty"`
	// RewoundForTerm is the term of the primary to which the directory was last rewound; zero if it never was.
	RewoundForTerm uint64 `json:"rewound_for_term,omitempty"`
	// Standing is whether the WAL is known to be the cluster's (S11). It is set only for a node that is to be a standby.
	Standing WALStanding `json:"standing,omitempty" since:"9"`
	// ReceivedUpTo is set for a stopped server whose Standing is WALUnproven. The WAL that it has received from the
	// cluster, and may have confirmed, ends at or before this position.
	ReceivedUpTo LSN `json:"received_up_to,omitempty" since:"9"`
	// Copied is set if the directory was not created by this node's ramd: its ram.json is missing or belongs to another
	// node.
	Copied bool `json:"copied,omitempty"`
	// NextWAL is unused. It remains because ram 0.2 reports it.
	NextWAL LSN `json:"next_wal,omitempty"`
	// RestoreWarnings has the warnings of the restore that created the directory, one per line. It is for display only.
	RestoreWarnings string `json:"restore_warnings,omitempty"`
	// Restored describes the restore that created the directory, if any. It is for display only.
	Restored RestoredData `json:"restored,omitzero" since:"8"`
	// OldDefaults is set if the directory was restored for a configuration with PlainDefaultsSetting, from a backup
	// without it.
	OldDefaults bool `json:"old_defaults,omitempty" since:"8"`
	// WALLink is the absolute path to which pg_wal links. It is empty if pg_wal is not a symbolic link.
	WALLink string `json:"wal_link,omitempty"`
}

// RestoredData identifies the result of a restore.
type RestoredData struct {
	// Backup is the ID of the backup; empty if it was not recorded.
	Backup string `json:"backup"`
	// LastCommit is the time, in UTC, of the last transaction that was replayed. It is zero if none followed the
	// checkpoint at which replay began or resumed.
	LastCommit time.Time `json:"last_commit,omitzero"`
}

// String names the backup and the last commit.
func (r RestoredData) String() string {
	if r.LastCommit.IsZero() {
		return "backup " + r.Backup + ", with no commit since the last checkpoint"
	}
	return "backup " + r.Backup + ", with the last commit at " + r.LastCommit.Format(time.RFC3339Nano)
}

// WALDirPrefix begins the name of each directory that ram creates in a node's wal_dir.
const WALDirPrefix = "ram-wal."

// IsInWALDir reports whether a path names a directory that ram has created in a node's wal_dir.
func IsInWALDir(dir string) bool { return strings.HasPrefix(path.Base(dir), WALDirPrefix) }

// HasWALIn reports whether the WAL is where a wal_dir, given as a clean path, requires it. Without a wal_dir, that is
// the data directory or the target of an operator's link.
func (d DataDirectory) HasWALIn(walDir string) bool {
	if walDir == "" {
		return !IsInWALDir(d.WALLink)
	}
	return d.WALLink == walDir || path.Dir(d.WALLink) == walDir
}

// WasPrimary reports whether the last server on this data directory was a primary, according to the control file. The
// result is correct even if the server was killed. It returns false if the role is unknown.
func (d DataDirectory) WasPrimary() bool { return d.HasControlFileOfPrimary() && !d.BackupLabel }

// HasControlFileOfPrimary is like WasPrimary, but is also true for a base backup of a primary, and for a primary that
// stopped during an exclusive backup.
func (d DataDirectory) HasControlFileOfPrimary() bool {
	switch d.ControlState {
	case "in production", "shutting down", "shut down", "in crash recovery":
		return d.State == DirCluster
	}
	return false
}

// IsShutDownAt reports whether the last server on this data directory was a primary whose shutdown checkpoint begins at
// the given position. It returns false for zero.
func (d DataDirectory) IsShutDownAt(checkpoint LSN) bool {
	return checkpoint != 0 && d.ControlState == "shut down" && d.Checkpoint == checkpoint
}

// OfAnotherNode reports whether the directory was copied from another node, and so may lack writes made on this node.
func (d DataDirectory) OfAnotherNode() bool { return d.Copied && d.Generation != 0 }

// NotAdopted reports whether ram has neither created nor adopted the directory. ram does not stop such a server or move
// its directory.
func (d DataDirectory) NotAdopted(running Server) bool {
	return d.State == DirCluster && d.Generation == 0 && !running.Guarded
}

// StandbyMinimum holds the smallest setting values with which a standby starts. They are the primary's values according
// to the last replayed WAL. If the primary restarts with a smaller value, it writes a WAL record with that value, and a
// standby may use the smaller value only after replaying the record. Zero means unknown.
//
// See https://www.postgresql.org/docs/current/hot-standby.html#HOT-STANDBY-ADMIN.
type StandbyMinimum struct {
	MaxConnections          int64 `json:"max_connections"`
	MaxLocksPerTransaction  int64 `json:"max_locks_per_transaction"`
	MaxPreparedTransactions int64 `json:"max_prepared_transactions"`
	MaxWALSenders           int64 `json:"max_wal_senders"`
	MaxWorkerProcesses      int64 `json:"max_worker_processes"`
}

// Of returns the smallest value of the named setting, or zero if the setting has none.
func (l StandbyMinimum) Of(setting string) int64 {
	switch setting {
	case "max_connections":
		return l.MaxConnections
	case "max_locks_per_transaction":
		return l.MaxLocksPerTransaction
	case "max_prepared_transactions":
		return l.MaxPreparedTransactions
	case "max_wal_senders":
		return l.MaxWALSenders
	case "max_worker_processes":
		return l.MaxWorkerProcesses
	}
	return 0
}

// DefaultStandbyMinimum returns the built-in defaults of these settings in a major version. For a running server, use
// Server.Defaults.
func DefaultStandbyMinimum(major int) StandbyMinimum {
	defaults := StandbyMinimum{MaxConnections: 100, MaxLocksPerTransaction: 64, MaxWALSenders: 10, MaxWorkerProcesses: 8}
	if major >= 19 {
		defaults.MaxLocksPerTransaction = 128
	}
	return defaults
}

// ServerState is the state of a local server.
type ServerState string

const (
	ServerStopped      ServerState = "stopped"  // no process
	ServerStarting     ServerState = "starting" // a postmaster that does not accept connections yet
	ServerRunning      ServerState = "running"  // a query has succeeded
	ServerStopping     ServerState = "stopping" // the server is shutting down
	ServerUnresponsive ServerState = "hung"     // a postmaster that should accept connections does not respond
	ServerUnknown      ServerState = "unknown"  // the latest probe failed or is overdue; the server may be in any state
)

// Server is the observed state of a local server. The fields after PID are known only while State is
// ServerRunning, except Guarded, KillingOrphans, AwaitedWAL, Crashes, CrashRecoveryFor, CrashSignal and
// RecoveryAbandoned, and those that AwaitsSnapshot lists.
type Server struct {
	State ServerState `json:"state"`
	PID   int         `json:"pid,omitempty"`
	// Guarded is set if the postmaster is the child of a guard, the supervisor process of package guard.
	Guarded bool `json:"guarded,omitempty"`
	// KillingOrphans is set while the remaining processes of an exited postmaster are being killed. State is then
	// ServerStopping.
	KillingOrphans bool     `json:"killing_orphans,omitempty"`
	Recovery       bool     `json:"recovery,omitempty"`
	Timeline       Timeline `json:"timeline,omitempty"`
	// LSN is the end of WAL: the flush position on a primary, and the greater of the receive and replay positions on a
	// standby.
	LSN LSN `json:"lsn,omitempty"`
	// AllWALRead is set if LSN is the end of all WAL that a standby has. After a start this is not known until the
	// standby has read all WAL on its disk.
	AllWALRead bool `json:"all_wal_read,omitempty"`
	// SwitchPoint is the position at which the primary's timeline branched off from its parent; zero on the first
	// timeline.
	SwitchPoint  LSN  `json:"switch_point,omitempty"`
	ReplayLSN    LSN  `json:"replay_lsn,omitempty"`
	ReplayPaused bool `json:"replay_paused,omitempty"`
	// ReplayPending is set if a standby does not stream and has complete WAL records left to replay. ReplayLSN can be
	// less than LSN without such records, because the received WAL may end within a record.
	ReplayPending bool `json:"replay_pending,omitempty"`
	// ReplayWait is why ReplayLSN has not advanced since an earlier probe, and ReplayWaitFor is how long that has
	// lasted. Both are zero if replay advances or waits for more WAL.
	ReplayWait    ReplayWait    `json:"replay_wait,omitempty" compare:"-"`
	ReplayWaitFor time.Duration `json:"replay_wait_for_ns,omitempty"`
	// DamagedUpTo is set if a standby does not stream and cannot replay beyond ReplayLSN, although its WAL continues at
	// least up to this position. It is zero if no damage is known.
	DamagedUpTo LSN `json:"damaged_up_to,omitempty"`
	// ReplayedAt is the commit time of the last transaction that a standby has replayed; zero if there is none.
	ReplayedAt time.Time    `json:"replayed_at,omitzero"`
	Receiver   *WALReceiver `json:"receiver,omitempty"`
	Senders    []WALSender  `json:"senders,omitempty"`
	// Slots are the persistent physical replication slots, and LogicalSlots the logical ones. Both are sorted by name.
	Slots        []Slot `json:"slots,omitempty"`
	LogicalSlots []Slot `json:"logical_slots,omitempty"`
	// OldestWAL is the position from which the server has all WAL of its history; zero if it is not known.
	OldestWAL LSN `json:"oldest_wal,omitempty"`
	// AwaitedWAL is set while State is ServerStarting and the server waits for WAL that it needs to reach consistency.
	// It is the beginning of the segment that the server needs next.
	AwaitedWAL LSN `json:"awaited_wal,omitempty"`
	// Crashes is the number of child process crashes, each of which makes PostgreSQL terminate all sessions and need
	// crash recovery. It is reset ten minutes after the last crash, when ramd restarts, and when the postmaster exits
	// for another reason.
	Crashes int `json:"crashes,omitempty"`
	// CrashRecoveryFor is how long the server has been recovering from such a crash; zero if it is not.
	CrashRecoveryFor time.Duration `json:"crash_recovery_for_ns,omitempty"`
	// CrashSignal is the signal that caused the crash from which the server recovers; zero if there was none, or if the
	// log does not show it.
	CrashSignal int `json:"crash_signal,omitempty"`
	// RecoveryAbandoned is set if that recovery has no startup process, and so cannot end. It is not reported to other
	// nodes.
	RecoveryAbandoned bool `json:"-" compare:"-"`
	// Settings are the current values of the requested settings, as SHOW prints them.
	Settings map[string]string `json:"settings,omitempty"`
	// Defaults are the server's built-in defaults of the settings in StandbyMinimum.
	Defaults StandbyMinimum `json:"defaults,omitzero"`
	// PendingRestart lists the settings whose new value needs a restart, sorted by name.
	PendingRestart []string `json:"pending_restart,omitempty"`
	// LibraryStartSettings lists the settings that the loaded libraries define, and whose change needs a restart, in
	// lower case and sorted. LookupSetting has no context for them.
	LibraryStartSettings []string `json:"library_start_settings,omitempty" since:"8"`
	// Size is the total size of all databases. It is updated periodically.
	Size Bytes `json:"size,omitempty"`
	// DatabaseSizes breaks Size down by database. It is not reported to other nodes.
	DatabaseSizes map[string]Bytes `json:"-" compare:"-"`
	StartedAt     time.Time        `json:"started_at,omitzero"`
	// Version is the server's version as a number, such as 150018 for 15.18.
	Version int `json:"version,omitempty"`
	// Binaries compares the running binaries with the installed ones; nil if unknown. It is updated periodically.
	Binaries *BinaryVersions `json:"binaries,omitempty"`
	// Transactions are the oldest open transactions. They are updated periodically.
	Transactions Transactions `json:"transactions,omitzero" compare:"-"`
}

// AwaitsSnapshot reports whether a standby is consistent, but accepts no connections. If a transaction on the primary
// has more than 64 subtransactions when a standby starts, that lasts until the transaction ends. The standby streams,
// confirms commits and can be promoted meanwhile. Recovery, Timeline, LSN, AllWALRead, ReplayLSN, DamagedUpTo and the
// Status of Receiver are then derived from its files and processes. Both positions are the end of its valid WAL, all of
// which a promotion replays.
//
// See https://www.postgresql.org/docs/current/hot-standby.html#HOT-STANDBY-ADMIN.
func (s Server) AwaitsSnapshot() bool { return s.State == ServerStarting && s.Recovery }

// IsStandby reports whether the server is a consistent standby, whether or not it accepts connections.
func (s Server) IsStandby() bool {
	isUp := s.State == ServerRunning || s.State == ServerStarting
	return s.Recovery && isUp
}

// Replaying reports whether a running standby is not streaming and either has local WAL left to replay or has replay
// paused or stuck. PostgreSQL does not connect to an upstream in that state.
func (s Server) Replaying() bool {
	isStandby := s.State == ServerRunning && s.Recovery
	if !isStandby || s.Receiver.Streaming() {
		return false
	}
	hasWALLeft := s.ReplayPending || !s.AllWALRead
	return hasWALLeft || s.ReplayPaused || s.ReplayStuck()
}

// StuckAtDamage reports whether a standby has found damage in WAL that it has received since its last start. PostgreSQL
// then rereads the damaged file forever, and requests that WAL again only after a restart. Damage beyond s.LSN does not
// count, because the standby is already requesting that WAL from its upstream.
func (s Server) StuckAtDamage() bool {
	return s.DamagedUpTo != 0 && s.LSN > s.ReplayLSN && s.LSN >= s.DamagedUpTo
}

// Transactions describes the oldest open transaction, which is aborted when the server stops, and the prepared
// transactions, which survive on the next primary. The zero value means that there are none.
type Transactions struct {
	// PID and User are those of the session with the oldest transaction.
	PID  int           `json:"pid,omitempty"`
	User string        `json:"user,omitempty"`
	Age  time.Duration `json:"age_ns,omitempty"`
	// Prepared is the number of prepared transactions. PreparedAge and PreparedBy are the age and the owner of the
	// oldest.
	Prepared    int           `json:"prepared,omitempty"`
	PreparedAge time.Duration `json:"prepared_age_ns,omitempty"`
	PreparedBy  string        `json:"prepared_by,omitempty"`
}

// WALReceiver is a standby's connection to its upstream (pg_stat_wal_receiver).
type WALReceiver struct {
	Status   string   `json:"status"`
	Host     string   `json:"host,omitempty"`
	Port     int      `json:"port,omitempty"`
	Slot     string   `json:"slot,omitempty"`
	Timeline Timeline `json:"timeline,omitempty"`
	// Blocked is set if the process is stopped or waits for its disk, and so cannot read from the network.
	Blocked bool `json:"blocked,omitempty" compare:"-"`
}

// Streaming reports whether the standby is receiving WAL. It returns false if r is nil.
func (r *WALReceiver) Streaming() bool { return r != nil && r.Status == "streaming" }

// WALSender is the connection of one standby or other client that receives WAL (pg_stat_replication).
type WALSender struct {
	Application string `json:"application"`
	State       string `json:"state"`
	SyncState   string `json:"sync_state"`
	SentLSN     LSN    `json:"sent_lsn,omitempty"`
	FlushLSN    LSN    `json:"flush_lsn,omitempty"`
	ReplayLSN   LSN    `json:"replay_lsn,omitempty"`
	// ReplayLag is the time that the standby took to replay the most recent WAL. It is zero if there was no recent WAL.
	ReplayLag time.Duration `json:"replay_lag_ns,omitempty"`
}

// ConfirmedBy reports whether a node has caught up with the server's WAL sender, and has confirmed WAL to it.
func (s Server) ConfirmedBy(node string) bool {
	return slices.ContainsFunc(s.Senders, func(x WALSender) bool {
		return x.Application == ApplicationName(node) && x.State == "streaming" && x.FlushLSN != 0
	})
}

// SendsTo reports whether the server has a WAL sender for the standby of the given node.
func (s Server) SendsTo(node string) bool {
	return slices.ContainsFunc(s.Senders, func(w WALSender) bool { return w.Application == ApplicationName(node) })
}

// ConflictSlot is the physical slot that a primary of PostgreSQL ConflictSlotVersion or later maintains while a
// subscription has retain_dead_tuples. Nothing advances its xmin on a standby, and SQL cannot drop it.
//
// See https://www.postgresql.org/docs/19/sql-createsubscription.html.
const (
	ConflictSlot        = "pg_conflict_detection"
	ConflictSlotVersion = 19
)

// Slot is one replication slot (pg_replication_slots).
type Slot struct {
	Name       string `json:"name"`
	Active     bool   `json:"active,omitempty"`
	RestartLSN LSN    `json:"restart_lsn,omitempty"`
	// Plugin is the output plugin of a logical slot; empty for a physical one.
	Plugin string `json:"plugin,omitempty"`
	// WALStatus is "reserved", "extended", "unreserved" or "lost". It is empty if the slot has never reserved WAL.
	WALStatus string `json:"wal_status,omitempty"`
	// The remaining fields are zero for a physical slot. ConfirmedLSN is the position up to which the consumer has
	// confirmed the changes. The others are as in SlotDefinition.
	ConfirmedLSN LSN    `json:"confirmed_lsn,omitempty"`
	Database     string `json:"database,omitempty"`
	TwoPhase     bool   `json:"two_phase,omitempty"`
	Failover     bool   `json:"failover,omitempty"`
}

// HeldBy returns how much WAL the server retains for a slot: none for a lost slot, or for one that was never used.
func (s Server) HeldBy(slot Slot) Bytes {
	if slot.RestartLSN == 0 || slot.WALStatus == "lost" {
		return 0
	}
	return slot.RestartLSN.Behind(s.LSN)
}

// ConfigFiles are the contents of a server's configuration files. ramd writes all of them.
type ConfigFiles struct {
	Main    string `json:"main"`    // postgresql.conf, which only includes ram.conf
	Managed string `json:"managed"` // ram.conf, with all settings
	Auto    string `json:"auto"`    // postgresql.auto.conf, which ALTER SYSTEM writes
	HBA     string `json:"hba"`     // pg_hba.conf
	Ident   string `json:"ident"`   // pg_ident.conf
	Standby bool   `json:"standby"` // standby.signal exists
}

// ExistingServer describes a running server that ram did not create and is to adopt.
type ExistingServer struct {
	// Settings lists all settable parameters, sorted by name.
	Settings []RunningSetting `json:"settings"`
	// Files are the configuration files in the data directory that ram replaces, and SavedDir is the directory in which
	// it saves the originals.
	Files    []string `json:"files,omitempty"`
	SavedDir string   `json:"saved_dir,omitempty"`
	// Unarchived is the number of WAL segments that archive_command has yet to archive.
	Unarchived int `json:"unarchived,omitempty"`
	// Manager is sent only by ram 0.2 and earlier, which adopt a server beside its paused Patroni or repmgrd.
	Manager string `json:"manager,omitempty"`
	// Application is the name of a standby in pg_stat_replication.
	Application string `json:"application,omitempty"`
	// Environment lists the sorted names of the server's environment variables.
	Environment []string `json:"environment,omitempty"`
	// HBA are the rules of pg_hba.conf, without options.
	HBA []string `json:"hba,omitempty"`
	// Log is the server's current log file; empty if it does not log to a file. NextLog is its log file after adoption;
	// empty if a logging collector continues to write its own files.
	Log     string `json:"log,omitempty"`
	NextLog string `json:"next_log,omitempty"`
	// StartConf is the Debian configuration file that makes the host start the server at boot; empty if there is none.
	StartConf string `json:"start_conf,omitempty"`
}

// Setting returns the value of a setting, or an empty string.
func (s ExistingServer) Setting(name string) string {
	i := slices.IndexFunc(s.Settings, func(s RunningSetting) bool { return s.Name == name })
	if i < 0 {
		return ""
	}
	return s.Settings[i].Value
}

// Archives reports whether the server archives its WAL.
func (s ExistingServer) Archives() bool {
	return s.Setting("archive_mode") != "off" && s.Setting("archive_command")+s.Setting("archive_library") != ""
}

// RunningSetting is a setting of a running server.
type RunningSetting struct {
	Name  string `json:"name"`
	Value string `json:"value"` // as SHOW prints it
	// Default is the value that applies if no configuration sets it. Numbers may lack their unit.
	Default string `json:"default,omitempty"`
	// Configured is set if the value comes from a file or from the command line.
	Configured bool `json:"configured,omitempty"`
}
