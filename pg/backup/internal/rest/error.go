package rest

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// What callers tell apart, through errors.Is.
var (
	ErrNotFound = errors.New("there is no such object")
	ErrNoBucket = errors.New("there is no such bucket")
	ErrExists   = errors.New("the object exists")
	// ErrConflict: another request creates the object at this moment.
	ErrConflict = errors.New("another request is writing the object")
	// ErrNoConditions: the server cannot create an object on condition that there is none.
	ErrNoConditions = errors.New("the server does not support conditional requests")
	ErrDenied       = errors.New("access denied")
	// ErrNoUpload: the upload in parts was completed or cancelled, or has expired.
	ErrNoUpload = errors.New("there is no such upload")
	// ErrTemporary: the same request may succeed later. The request may have taken effect.
	ErrTemporary = errors.New("temporary failure")
)

// maxRetryAfter limits how long a server can make a client wait.
const maxRetryAfter = 30 * time.Second

// Error is a request that failed. Its text has no credentials: neither a URL's
// parameters nor headers are in it.
type Error struct {
	Kind    error  // one of the errors above, or nil
	Status  int    // zero when there was no answer
	Code    string // the store's own name for the error
	Message string
	Again   bool          // the same request may succeed later
	After   time.Duration // how long the server asks to wait before that
	Expired bool          // the credentials have expired
	cause   error         // why there was no answer
}

// Error returns the store's code and message, or why there is no answer.
func (e *Error) Error() string {
	if e.cause != nil {
		return e.Message + ": " + e.cause.Error()
	}
	text := fmt.Sprintf("the server answers %d", e.Status)
	for _, part := range []string{e.Code, e.Message} {
		if part, _, _ = strings.Cut(strings.TrimSpace(part), "\n"); part != "" {
			text += ": " + part
		}
	}
	return text
}

// Unwrap returns the kind, the cause and, if Again is set, ErrTemporary.
func (e *Error) Unwrap() []error {
	var errs []error
	if e.Again {
		errs = append(errs, ErrTemporary)
	}
	for _, err := range []error{e.Kind, e.cause} {
		if err != nil {
			errs = append(errs, err)
		}
	}
	return errs
}

// unanswered is the error of a request without a complete answer. It leaves out the
// URL that net/http puts into its errors, because its parameters may be credentials.
func unanswered(r Request, err error) *Error {
	if wrapped := (*url.Error)(nil); errors.As(err, &wrapped) {
		err = wrapped.Err
	}
	return &Error{Message: r.Method + " " + r.URL.Scheme + "://" + r.URL.Host, Again: true, cause: err}
}

func (c *Client) failure(answer *Answer) *Error {
	e := &Error{Status: answer.Status}
	switch answer.Status {
	case http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusInternalServerError,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		e.Again = true
	case http.StatusUnauthorized, http.StatusForbidden:
		e.Kind = ErrDenied
	}
	if seconds, err := strconv.Atoi(answer.Header.Get("Retry-After")); err == nil && seconds > 0 {
		e.After = min(time.Duration(seconds)*time.Second, maxRetryAfter)
	}
	if c.Explain != nil {
		c.Explain(answer, e)
	}
	return e
}
