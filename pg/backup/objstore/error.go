package objstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Sentinel errors, for use with errors.Is.
var (
	ErrNotFound = errors.New("there is no such object")
	ErrNoBucket = errors.New("there is no such bucket")
	ErrExists   = errors.New("the object exists")
	// ErrConflict indicates that another request is creating the object concurrently.
	ErrConflict = errors.New("another request is writing the object")
	// ErrNoConditions indicates that the server does not support WriteOptions.IfAbsent.
	ErrNoConditions = errors.New("the server does not support conditional requests")
	ErrDenied       = errors.New("access denied")
	// ErrNoUpload indicates that the multipart upload was completed or canceled, or has expired.
	ErrNoUpload = errors.New("there is no such upload")
	// ErrTemporary indicates that a retry may succeed. The failed request may have taken effect.
	ErrTemporary = errors.New("temporary failure")
)

// Error describes a failed request. Its message is a single line and omits URL query parameters, which may contain
// credentials.
type Error struct {
	Kind      error // one of the errors above, or nil
	Temporary bool  // makes the error wrap ErrTemporary
	Expired   bool  // the request may succeed with new credentials
	text      string
	cause     error
}

// ResponseError returns the error for an HTTP status, with the store's own error code and message, which may be empty.
// The caller may then set the error's fields according to the code.
func ResponseError(status int, code, message string) *Error {
	e := &Error{text: fmt.Sprintf("the server returned status %d", status), Temporary: isTemporaryStatus(status)}
	for _, part := range []string{code, message} {
		if part, _, _ = strings.Cut(strings.TrimSpace(part), "\n"); part != "" {
			e.text += ": " + part
		}
	}
	if status == http.StatusUnauthorized || status == http.StatusForbidden {
		e.Kind, e.Expired = ErrDenied, status == http.StatusUnauthorized
	}
	return e
}

func isTemporaryStatus(status int) bool {
	return slices.Contains([]int{
		http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusInternalServerError,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout,
	}, status)
}

// RequestError returns the error for a request that got no complete response. It is temporary if the network failed.
func RequestError(err error) *Error {
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return &Error{text: failed.Error(), cause: failed.Err, Temporary: true}
	}
	_, network := errors.AsType[*net.OpError](err)
	temporary := network || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, context.DeadlineExceeded)
	return &Error{text: err.Error(), cause: err, Temporary: temporary}
}

// CredentialsError returns the error for a failure to obtain credentials. The status argument is the HTTP status from
// the credential service, or zero. The error has no Kind, because a 404 from that service must not be mistaken for a
// missing object.
func CredentialsError(err error, status int) *Error {
	temporary := isTemporaryStatus(status) || RequestError(err).Temporary
	// If the service rejects a key, the key file may already contain a new one, so treat the key as expired.
	return &Error{text: "credentials: " + err.Error(), Temporary: temporary, Expired: !temporary}
}

var urlParameters = regexp.MustCompile(`(://[^\s"?]*)\?[^\s"]*`)

// Error implements error.
func (e *Error) Error() string {
	return urlParameters.ReplaceAllString(strings.Join(strings.Fields(e.text), " "), "$1")
}

// Unwrap returns the kind, the cause and ErrTemporary, omitting those that do not apply.
func (e *Error) Unwrap() []error {
	errs := []error{e.Kind, e.cause}
	if e.Temporary {
		errs = append(errs, ErrTemporary)
	}
	return slices.DeleteFunc(errs, func(err error) bool { return err == nil })
}
