package pg

import (
	"fmt"
	"time"
)

// Diagnostics are the results of the periodic checks of a running server: whether it can write, whether it has detected
// corruption, and which settings its sessions inherit. The zero value has no findings.
type Diagnostics struct {
	// XID and MultiXact describe the database that is closest to the wraparound of each counter.
	XID       DatabaseAge `json:"xid,omitzero"`
	MultiXact DatabaseAge `json:"multixact,omitzero"`
	// MultiXactMembers is the size of pg_multixact/members. It is zero on a standby, and from PostgreSQL 19 on, where that
	// storage cannot wrap around.
	MultiXactMembers MemberSpace `json:"multixact_members,omitempty" since:"9"`
	// Horizon is the object that holds back VACUUM the most. It is nil if that object is younger than MinHorizonAge, and on
	// a standby without hot_standby_feedback.
	Horizon *Horizon `json:"horizon,omitempty"`
	// CommitWait is a lower bound on the time for which the oldest pending commit has waited for synchronous standbys.
	CommitWait time.Duration `json:"commit_wait_ns,omitempty"`
	// WriteError is the error with which a primary rejected the latest test transaction; empty if it committed.
	WriteError string `json:"write_error,omitempty"`
	// ChecksumFailures is the sum of pg_stat_database.checksum_failures. ChecksumDatabase is the database with the most
	// failures, or empty for the shared catalogs.
	ChecksumFailures int64  `json:"checksum_failures,omitempty"`
	ChecksumDatabase string `json:"checksum_database,omitempty"`
	// LoggedFault names the kind of the latest I/O or corruption error that the server has logged within the last hour,
	// such as "an invalid page"; empty for none. It never contains text from the log.
	LoggedFault string `json:"logged_fault,omitempty"`
	// Stopped lists the server processes that are stopped by a signal, apart from the startup process and sessions.
	Stopped []ServerProcess `json:"stopped,omitempty"`
	// RoleSettings are at most 50 entries of pg_db_role_setting that may conflict with the spec, followed by the
	// synchronous_commit of at most 10 subscriptions.
	RoleSettings []RoleSetting `json:"role_settings,omitempty"`
	// FailingSubscriptions describes at most 10 subscriptions of a primary that do not receive all changes. Each text
	// begins with the name of the subscription, and continues with the cause.
	FailingSubscriptions []string `json:"failing_subscriptions,omitempty"`
	// Load is for display only.
	Load Load `json:"load,omitzero"`
	// Error is set if the checks have failed for a minute. The other fields are then out of date.
	Error string `json:"error,omitempty"`
}

// Load is a measurement of the use of a server. It includes ramd's own sessions. The zero value means unknown.
type Load struct {
	// At is the time of the measurement, on the server's clock.
	At time.Time `json:"at"`
	// Connections is the number of client sessions, which MaxConnections limits.
	Connections    int `json:"connections"`
	MaxConnections int `json:"max_connections"`
	// Commits is the sum of pg_stat_database.xact_commit, which counts read-only transactions too. It falls after a
	// crash, a reset of the statistics and DROP DATABASE.
	Commits int64 `json:"commits"`
}

// ServerProcess is a child process of the postmaster.
type ServerProcess struct {
	PID int `json:"pid"`
	// Type is pg_stat_activity.backend_type, such as "checkpointer".
	Type string `json:"type"`
}

// These ages are numbers of transaction IDs or multixact IDs. PostgreSQL stops assigning IDs shortly before an age
// reaches WraparoundAge.
//
// See https://www.postgresql.org/docs/current/routine-vacuuming.html#VACUUM-FOR-WRAPAROUND.
const (
	WraparoundAge = 1<<31 - 1
	overdueAge    = 1_000_000_000
	criticalAge   = 2_000_000_000
	// freezeAllowance is the margin by which the age may exceed FreezeMaxAge while autovacuum freezes the database.
	freezeAllowance = 100_000_000
)

// DatabaseAge is the age of the oldest unfrozen transaction ID or multixact ID of a database.
type DatabaseAge struct {
	Database string `json:"database"`
	Age      int64  `json:"age"`
	// FreezeMaxAge is the age at which autovacuum begins to freeze.
	FreezeMaxAge int64 `json:"freeze_max_age"`
}

// Overdue reports whether about half of the IDs are used up, although autovacuum should have frozen the database.
func (a DatabaseAge) Overdue() bool {
	return a.Critical() || a.Age >= max(overdueAge, a.FreezeMaxAge+freezeAllowance)
}

// Critical reports whether PostgreSQL rejects writes, or is about to.
func (a DatabaseAge) Critical() bool { return a.Age >= criticalAge }

// MemberSpace is the storage that the members of all multixacts occupy, in bytes. It can be used up long before the
// multixact IDs are, and PostgreSQL then rejects a lock on a row that another transaction has locked too.
//
// See https://www.postgresql.org/docs/18/routine-vacuuming.html#VACUUM-FOR-MULTIXACT-WRAPAROUND.
type MemberSpace int64

// maxMemberSpace is the approximate size at which that storage wraps around.
const maxMemberSpace = 20 << 30

// Percent returns the share of the possible storage that is used.
func (s MemberSpace) Percent() int64 { return int64(s) * 100 / maxMemberSpace }

// Overdue reports whether the storage has grown far beyond the half at which autovacuum begins to free it.
func (s MemberSpace) Overdue() bool { return s.Percent() >= 75 }

// Critical reports whether PostgreSQL rejects new multixacts, or is about to.
func (s MemberSpace) Critical() bool { return s.Percent() >= 95 }

// HorizonKind is a kind of object that keeps VACUUM from freezing rows.
type HorizonKind string

const (
	HorizonSession  HorizonKind = "session"
	HorizonPrepared HorizonKind = "prepared_transaction"
	HorizonSlot     HorizonKind = "slot"
	// HorizonSlotFeedback is a physical slot that stores the xmin of a standby with hot_standby_feedback.
	HorizonSlotFeedback HorizonKind = "slot_feedback"
	// HorizonFeedback is a standby with hot_standby_feedback that uses no slot.
	HorizonFeedback HorizonKind = "feedback"
)

// Horizon is the object that holds the oldest transaction ID of a server.
type Horizon struct {
	Kind HorizonKind `json:"kind"`
	// Name is a process ID, the identifier of a prepared transaction, a slot's name or a standby's application_name.
	Name string `json:"name"`
	// Database is empty for physical replication.
	Database string `json:"database,omitempty"`
	// Age is the number of transaction IDs that have been assigned since the one that the object holds.
	Age int64 `json:"age"`
	// HeldFor is a lower bound on the time for which the horizon has not advanced.
	HeldFor time.Duration `json:"held_for_ns,omitempty"`
}

// MinHorizonAge is the age, in transaction IDs, below which a Horizon has kept too few dead rows to matter.
const MinHorizonAge = 10_000

// Old reports whether the object has held back VACUUM for an hour, or for the default of vacuum_freeze_min_age, at which
// VACUUM would begin to freeze rows. That is about 2% of the way to a wraparound.
func (h Horizon) Old() bool { return h.Age >= 50_000_000 || h.HeldFor >= time.Hour }

// RoleSetting is a session default from pg_db_role_setting. It takes precedence over the configuration files.
//
// See https://www.postgresql.org/docs/current/sql-alterrole.html.
type RoleSetting struct {
	// Role is empty for all roles, and Database for all databases.
	Role     string `json:"role,omitempty"`
	Database string `json:"database,omitempty"`
	// Scope is the SQL that precedes SET or RESET, with quoted identifiers, such as "ALTER ROLE ALL".
	Scope string `json:"scope"`
	Name  string `json:"name"`
	// Value is truncated to 1,000 characters.
	Value string `json:"value"`
	// Subscription is set if the setting is instead an option of a subscription, which applies to its workers.
	Subscription bool `json:"subscription,omitempty"`
}

// AllRolesScope is the Scope of a setting that applies to every session.
const AllRolesScope = "ALTER ROLE ALL"

// Global reports whether the setting applies to every session.
func (s RoleSetting) Global() bool { return s.Role == "" && s.Database == "" }

// String returns the SQL statement that creates the setting, except that the value is not quoted.
func (s RoleSetting) String() string { return fmt.Sprintf("%s SET %s = %s", s.Scope, s.Name, s.Value) }

// CannotFork describes the only error that the postmaster itself sends to a new client. It has the format of protocol
// version 2, so drivers cannot decode it.
const CannotFork = "the server cannot start a process (see the host's limits on processes and memory)"
