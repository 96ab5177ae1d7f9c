package api

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/reconcile/state"
)

// Errors of Client that callers check with errors.Is.
var (
	// ErrUnauthorized: the token is missing or wrong.
	ErrUnauthorized = errors.New("unauthorized")
	// ErrForbidden: the token's role is insufficient.
	ErrForbidden = errors.New("forbidden")
	// ErrNotFound: there is no such run, revision or path.
	ErrNotFound = errors.New("not found")
	// ErrConflict: the cluster rejected the request because the plan is stale, it would destroy data without
	// permission, or the spec is not acceptable.
	ErrConflict = errors.New("conflict")
	// ErrStalePlan: the cluster has changed since the plan was made. It is an ErrConflict too.
	ErrStalePlan = errors.New("stale plan")
	// ErrUnavailable: there is no leader, or no quorum, at the moment.
	ErrUnavailable = errors.New("unavailable")
	// ErrUnreachable: no ramd responded.
	ErrUnreachable = errors.New("unreachable")

	// errLeaderChanging: leadership is changing, and the request had no effect. It is an ErrUnavailable too.
	errLeaderChanging = errors.New("leader changing")
	// errTooManyRequests: the request was rate-limited and had no effect.
	errTooManyRequests = errors.New("too many requests")
)

var statusErrors = map[int]error{
	http.StatusUnauthorized:       ErrUnauthorized,
	http.StatusForbidden:          ErrForbidden,
	http.StatusNotFound:           ErrNotFound,
	http.StatusConflict:           ErrConflict,
	http.StatusPreconditionFailed: ErrStalePlan,
	http.StatusServiceUnavailable: ErrUnavailable,
	http.StatusMisdirectedRequest: errLeaderChanging,
	http.StatusTooManyRequests:    errTooManyRequests,
}

// Error is an error response from ramd.
type Error struct {
	// Status is the HTTP status.
	Status int
	// Code identifies the kind of error. On a server, empty means the default code for Status; see CodeOf.
	Code state.Code
	// Message is the human-readable message.
	Message string
	// Addr is the host:port that responded.
	Addr string
}

// Error returns ramd's message.
func (e *Error) Error() string {
	if e.Message == "" {
		return fmt.Sprintf("%s returned HTTP %d", e.Addr, e.Status)
	}
	return e.Message
}

// Is reports whether target is the sentinel error for the status.
func (e *Error) Is(target error) bool {
	known, ok := statusErrors[e.Status]
	if !ok {
		return false
	}
	// Two sentinels are special cases of others.
	isConflict := known == ErrStalePlan && target == ErrConflict
	isUnavailable := known == errLeaderChanging && target == ErrUnavailable
	return known == target || isConflict || isUnavailable
}

// HasStatus reports whether err is an *Error with this HTTP status.
func HasStatus(err error, status int) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Status == status
}

// attemptError is the failure to get a response from one address. It matches ErrUnreachable.
type attemptError struct {
	addr string
	err  error
}

func (e *attemptError) Error() string { return e.addr + ": " + e.reason() }

// sent reports whether the request may have reached the server. A request that was not sent had no effect.
func (e *attemptError) sent() bool {
	op, ok := errors.AsType[*net.OpError](e.err)
	return !(ok && op.Op == "dial") && !e.unverified()
}

// unverified reports whether the server could not be verified as a ramd of this cluster.
func (e *attemptError) unverified() bool {
	_, ok := errors.AsType[*transport.AuthenticationError](e.err)
	return ok
}

// reason returns the innermost cause, such as "connection refused".
func (e *attemptError) reason() string {
	var timeout net.Error
	var op *net.OpError
	isOp := errors.As(e.err, &op)
	if isOp && op.Timeout() {
		return "timed out"
	}
	if errors.As(e.err, &timeout) && timeout.Timeout() {
		return "timed out"
	}
	if unverified, ok := errors.AsType[*transport.AuthenticationError](e.err); ok {
		return fmt.Sprintf("could not verify that the server is %s: %s", unverified.Wanted, unverified.Err)
	}
	if isOp {
		return strings.TrimPrefix(op.Err.Error(), "connect: ")
	}
	err := e.err
	for next := errors.Unwrap(err); next != nil; next = errors.Unwrap(err) {
		err = next
	}
	return err.Error()
}

func (e *attemptError) Is(target error) bool {
	return target == ErrUnreachable
}

// Unwrap returns the connection error.
func (e *attemptError) Unwrap() error { return e.err }

// unreachableError reports that no address responded. It matches ErrUnreachable.
type unreachableError struct{ attempts []*attemptError }

func (e *unreachableError) Error() string {
	var reasons []string
	addrs := map[string][]string{} // by reason
	for _, a := range e.attempts {
		reason := a.reason()
		if addrs[reason] == nil {
			reasons = append(reasons, reason)
		}
		addrs[reason] = append(addrs[reason], a.addr)
	}
	for i, reason := range reasons {
		reasons[i] = strings.Join(addrs[reason], ", ") + ": " + reason
	}
	if e.unverified() {
		return "could not reach any ramd of this cluster (" + strings.Join(reasons, "; ") + ")"
	}
	return "could not reach ramd (" + strings.Join(reasons, "; ") + "): check that ramd is running, or specify other nodes with --addr"
}

// unverified reports whether every address failed verification.
func (e *unreachableError) unverified() bool {
	return !slices.ContainsFunc(e.attempts, func(a *attemptError) bool { return !a.unverified() })
}

func (e *unreachableError) Is(target error) bool { return target == ErrUnreachable }
