package guard

import (
	"errors"
	"fmt"
	"time"
)

// Protocol is the version of the protocol between ramd and the guard. A guard outlives the ramd that started it, so
// either side may be the older one. Fields and operations may be added without a new version: an unknown operation
// is rejected with CodeUnknownOp. An unknown field must not prevent the renewal of a lease, so it is ignored and
// reported in Status.Ignored. An argument that must not be ignored therefore needs a new operation.
const Protocol = 1

// Mode is a shutdown mode of PostgreSQL.
type Mode string

const (
	Smart     Mode = "smart"     // waits until all clients have disconnected
	Fast      Mode = "fast"      // disconnects all clients and shuts down cleanly
	Immediate Mode = "immediate" // no checkpoint, so the next start needs crash recovery
)

// State is the state of the server.
type State string

const (
	Running        State = "running"   // the postmaster is running
	Suspended      State = "suspended" // a guard of version 0.2 has stopped the postmaster until the next renewal
	Stopping       State = "stopping"  // the postmaster is shutting down
	Killing        State = "killing"   // all processes of the server are being killed
	KillingOrphans State = "clearing"  // the postmaster has exited; its orphans are being killed
	Ended          State = "ended"     // all processes have exited
)

// Status is a guard's report about its server.
type Status struct {
	Protocol int `json:"protocol"`
	// Version is the version of the ramd that started the guard.
	Version  string    `json:"version,omitempty"`
	GuardPID int       `json:"guard_pid"`
	DataDir  string    `json:"data_dir"`
	PID      int       `json:"pid"`
	Started  time.Time `json:"started"`
	State    State     `json:"state"`
	// Lease is nil if the server runs without a lease.
	Lease *Lease `json:"lease,omitempty"`
	// WatchdogError is why Config.Watchdog could not be opened; empty otherwise.
	WatchdogError string `json:"watchdog_error,omitempty"`
	// Ignored describes a field that the guard or the Client has received and does not support; empty if there is none.
	Ignored string `json:"ignored,omitempty"`
	// Exit is set if State is KillingOrphans or Ended.
	Exit *Exit `json:"exit,omitempty"`
}

// Lease is the remaining lease of a server.
type Lease struct {
	// Term is the term for which the server is the primary.
	Term uint64 `json:"term"`
	// Left is the time that remained when the guard sent the status. It is zero if the lease has expired.
	Left time.Duration `json:"left_ns"`
}

// Exit is the exit status of a postmaster.
type Exit struct {
	PID int `json:"pid"`
	// Code is the exit code. It has no meaning if Signal is set.
	Code int `json:"code"`
	// Signal is the name of the signal that terminated the postmaster, such as "killed". It is empty if the postmaster
	// exited normally.
	Signal string    `json:"signal,omitempty"`
	Core   bool      `json:"core,omitempty"`
	At     time.Time `json:"at"`
	// Requested is the request that stopped the server: "smart", "fast", "immediate" or "kill", or "lease" if its lease
	// expired. It is empty if the guard did not stop the postmaster.
	Requested string `json:"requested,omitempty"`
	// Cleared is the number of processes that were killed after the postmaster had exited.
	Cleared int `json:"cleared,omitempty"`
}

// Clean reports whether the server was shut down cleanly, so that the next start needs no crash recovery. PostgreSQL
// exits with 0 after a smart or fast shutdown.
func (e Exit) Clean() bool { return e.Signal == "" && e.Code == 0 && e.Requested != string(Immediate) }

// String describes the exit in words.
func (e Exit) String() string {
	if e.Signal != "" {
		return fmt.Sprintf("postmaster %d was terminated by a signal (%s)", e.PID, e.Signal)
	}
	return fmt.Sprintf("postmaster %d exited with code %d", e.PID, e.Code)
}

// The operations of a request.
const (
	opStatus = "status"
	opStop   = "stop"
	opKill   = "kill"
	opRenew  = "renew"

	opRenewDelegable = "renew_suspendable" // the name is from version 0.2
	opRenewWithGrace = "renew_with_grace"
	opDelegate       = "delegate"
)

// endedByLease is the value of Exit.Requested if the lease expired.
const endedByLease = "lease"

// request is one line from ramd to the guard.
type request struct {
	Version int    `json:"v"`
	ID      uint64 `json:"id"`
	Op      string `json:"op"`
	Mode    Mode   `json:"mode,omitempty"`
	// TimeoutMS is the time in milliseconds after which a shutdown is escalated to an immediate one, or a
	// delegation ends. Zero means no timeout. For opRenewWithGrace, it is the grace period.
	TimeoutMS int64 `json:"timeout_ms,omitempty"`
	// Term and TTLMS are the arguments of the renewals and of opDelegate. SentNS is the time at which the request was
	// sent, on CLOCK_BOOTTIME. If it is zero, the lease starts on receipt.
	Term   uint64 `json:"term,omitempty"`
	TTLMS  int64  `json:"ttl_ms,omitempty"`
	SentNS int64  `json:"sent_ns,omitempty"`
	// Hold is ignored.
	Hold *Hold `json:"hold,omitempty"`
	// Login is an argument of opDelegate.
	Login *Login `json:"login,omitempty"`

	ignored string // the result of strictjson.DecodeMessage
}

// Events that a guard sends to every connection.
const (
	eventHello    = "hello"    // the first line of a connection
	eventClearing = "clearing" // the postmaster has exited; its orphans are being killed
	eventEnded    = "ended"    // the exit event: all server processes have exited
)

// message is one line from the guard to ramd: either the response to the request with the same ID, or an event.
type message struct {
	Version int     `json:"v"`
	ID      uint64  `json:"id,omitempty"`
	Event   string  `json:"event,omitempty"`
	Status  *Status `json:"status,omitempty"`
	Error   *Error  `json:"error,omitempty"`
}

// The codes of an Error.
const (
	CodeUnknownOp = "unknown_op"
	CodeBadMode   = "bad_mode"
	CodeEnded     = "ended"
	CodeSignal    = "signal"
	CodeStaleTerm = "stale_term"
	CodeLate      = "late"
	CodeTimer     = "timer"

	CodeNotDelegable = "not_delegable"
)

// The errors that errors.Is recognizes in an Error.
var (
	// ErrUnknownOp is returned by the guard of an older ramd that does not support the operation. Restarting PostgreSQL
	// starts a new guard.
	ErrUnknownOp = errors.New("the guard is older than this ramd and does not support the operation")
	// ErrEnded is returned when the server has exited or is being killed.
	ErrEnded = errors.New("the guarded server has exited")
	// ErrStaleTerm is returned for a renewal whose term is lower than that of the lease.
	ErrStaleTerm = errors.New("the lease belongs to a later term")
	// ErrLate is returned for a renewal that had expired when it arrived. The lease is unchanged.
	ErrLate = errors.New("the renewal arrived too late")
	// ErrNotDelegable is returned for a delegation unless the lease has its term and its Policy permits one.
	ErrNotDelegable = errors.New("the standbys may not renew the lease")
)

// Error is an error that a guard has sent.
type Error struct {
	Code    string `json:"code"`
	Message string `json:"message"`
}

// Error returns the message.
func (e *Error) Error() string { return "guard: " + e.Message }

// Is compares the code with the errors above.
func (e *Error) Is(target error) bool {
	sentinels := map[string]error{
		CodeUnknownOp: ErrUnknownOp, CodeEnded: ErrEnded, CodeStaleTerm: ErrStaleTerm, CodeLate: ErrLate,
		CodeNotDelegable: ErrNotDelegable,
	}
	return sentinels[e.Code] == target
}
