package pg

import (
	"strings"
	"time"
)

// Encryption is the transport encryption of a connection. The zero value means none.
type Encryption string

// Kinds of encryption.
const (
	EncryptionTLS Encryption = "tls"
	EncryptionGSS Encryption = "gss"
)

// Backend is a server process, as pg_stat_activity shows it. Clients choose its texts, so they are untrusted.
//
// See https://www.postgresql.org/docs/current/monitoring-stats.html#MONITORING-PG-STAT-ACTIVITY-VIEW.
type Backend struct {
	PID int `json:"pid"`
	// Type is backend_type, such as "client backend".
	Type        string `json:"type"`
	User        string `json:"user,omitempty"`
	Database    string `json:"database,omitempty"`
	Application string `json:"application,omitempty"`
	// Client is the client's IP address; empty for a Unix socket.
	Client string `json:"client,omitempty"`
	// Encryption is "tls" or "gss"; empty if the connection is not encrypted.
	Encryption Encryption `json:"encryption,omitempty"`
	// State is, for example, "active" or "idle in transaction".
	State     string `json:"state,omitempty"`
	WaitType  string `json:"wait_event_type,omitempty"`
	WaitEvent string `json:"wait_event,omitempty"`
	// Started distinguishes processes with the same PID.
	Started time.Time `json:"started"`
	// TransactionStarted is zero outside a transaction.
	TransactionStarted time.Time `json:"transaction_started,omitzero"`
	// StateChanged is when State last changed. For an active session, that is the start of its statement.
	StateChanged time.Time `json:"state_changed,omitzero"`
	// SnapshotAge is the age of the oldest snapshot, in transactions; nil if the process has none.
	SnapshotAge *int64 `json:"snapshot_age,omitempty"`
	// BlockedBy has up to 10 processes that hold the lock for which this one waits, or precede it in the queue. The PID 0
	// stands for a prepared transaction.
	BlockedBy []int `json:"blocked_by,omitempty"`
	// Statement is the current or latest statement. It may contain secrets, and is empty unless it was requested.
	Statement string `json:"statement,omitempty"`
}

// Values of Backend.Type.
const (
	BackendClient     = "client backend"
	BackendAutovacuum = "autovacuum worker"
	BackendStartup    = "startup"
	BackendWALSender  = "walsender"
	// BackendPrepared is not a process. It represents the prepared transactions that block others, and has the PID 0.
	BackendPrepared = "prepared transaction"
)

// WaitsForLock reports whether the process waits for a heavyweight lock.
func (b Backend) WaitsForLock() bool { return b.WaitType == "Lock" }

// WaitsForStandby reports whether the process has committed, and waits for synchronous replication.
func (b Backend) WaitsForStandby() bool { return b.WaitEvent == "SyncRep" }

// OfRamd reports whether ramd has opened the session.
func (b Backend) OfRamd() bool {
	return b.User == OwnSuperuser && strings.HasPrefix(b.Application, "ramd")
}

// Activity is a snapshot of the processes of a server.
type Activity struct {
	// At is the time of the snapshot on the server's clock.
	At time.Time `json:"at"`
	// MaxConnections is max_connections. Only privileged roles get the last ReservedConnections of them.
	MaxConnections      int `json:"max_connections"`
	ReservedConnections int `json:"reserved_connections"`
	// Synchronous is set on a primary whose commits may wait for standbys.
	Synchronous bool `json:"synchronous,omitempty"`
	// Backends are ordered by the start of their transactions, oldest first. Those without a transaction are last.
	Backends []Backend `json:"sessions"`
}

// ConnectionLimit returns the number of clients from which the server rejects the logins of applications.
func (a Activity) ConnectionLimit() int { return a.MaxConnections - a.ReservedConnections }

// Clients returns the processes that count towards MaxConnections, in the order of Backends.
func (a Activity) Clients() []Backend {
	var clients []Backend
	for _, b := range a.Backends {
		if b.Type == BackendClient {
			clients = append(clients, b)
		}
	}
	return clients
}

// Blockers maps the PID of each blocked process to one process that blocks it, preferably one that does not wait itself.
// The result has no cycles: one member of each deadlock is omitted.
func (a Activity) Blockers() map[int]Backend {
	byPID := make(map[int]Backend, len(a.Backends))
	for _, b := range a.Backends {
		byPID[b.PID] = b
	}
	blockers := map[int]Backend{}
	for _, waiter := range a.Backends {
		var chosen *Backend
		for _, pid := range waiter.BlockedBy {
			candidate, exists := byPID[pid]
			// A candidate that already waits for this waiter would close a cycle.
			if !exists || RootBlocker(blockers, candidate).PID == waiter.PID {
				continue
			}
			switch {
			case chosen == nil:
				chosen = &candidate
			case chosen.WaitsForLock() && !candidate.WaitsForLock():
				chosen = &candidate // the candidate holds its lock, whereas the other is only ahead in the queue
			}
		}
		if chosen != nil {
			blockers[waiter.PID] = *chosen
		}
	}
	return blockers
}

// RootBlocker returns the process at the head of the queue in which b waits, or b if it is not blocked. blockers is a
// result of Activity.Blockers.
func RootBlocker(blockers map[int]Backend, b Backend) Backend {
	for {
		next, blocked := blockers[b.PID]
		if !blocked {
			return b
		}
		b = next
	}
}

// BackendSignal is a request to cancel the statement of a session, or to terminate the session.
type BackendSignal struct {
	PID       int  `json:"pid"`
	Terminate bool `json:"terminate,omitempty"`
	// Started and StateChanged are as in Backend. They prevent a signal to a later session, and to a later statement. If
	// StateChanged is zero, the signal applies to any statement.
	Started      time.Time `json:"started"`
	StateChanged time.Time `json:"state_changed,omitzero"`
}
