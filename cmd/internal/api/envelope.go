package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Envelope wraps every response, successful or not. All fields are always present.
type Envelope struct {
	Success bool `json:"success"`
	// Data is null on error.
	Data json.RawMessage `json:"data"`
	// Code is a stable, machine-readable identifier of the kind of error. It is empty on success.
	Code state.Code `json:"code"`
	// Message describes the error and the next action. It is empty on success.
	Message   string    `json:"message"`
	Timestamp time.Time `json:"timestamp"`
}

// WriteData writes a successful response, or an error response if data cannot be encoded.
func WriteData(w http.ResponseWriter, data any) {
	raw, err := json.Marshal(data)
	if err != nil {
		WriteError(w, err)
		return
	}
	write(w, http.StatusOK, Envelope{Success: true, Data: raw, Timestamp: time.Now().UTC()})
}

// WriteError writes an error response with the status that HTTPStatus returns.
func WriteError(w http.ResponseWriter, err error) {
	write(w, HTTPStatus(err), Envelope{Code: CodeOf(err), Message: err.Error(), Timestamp: time.Now().UTC()})
}

func write(w http.ResponseWriter, status int, e Envelope) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(e)
}

// Errorf returns an *Error with an HTTP status and a message for the operator.
func Errorf(status int, format string, args ...any) error {
	return &Error{Status: status, Message: fmt.Sprintf(format, args...)}
}

// HTTPStatus returns the HTTP status for err. It is 200 for nil, the Status field for an *Error, and 500 for an unknown
// error.
func HTTPStatus(err error) int {
	var e *Error
	switch {
	case err == nil:
		return http.StatusOK
	case errors.As(err, &e):
		return e.Status
	case errors.Is(err, state.ErrStale):
		return http.StatusConflict
	case errors.Is(err, state.ErrLeadershipLost):
		return http.StatusMisdirectedRequest
	case errors.Is(err, state.ErrNotFormed), errors.Is(err, context.DeadlineExceeded):
		return http.StatusServiceUnavailable
	}
	return http.StatusInternalServerError
}

// Conflictf returns an *Error with status 409 and a specific code.
func Conflictf(code state.Code, format string, args ...any) error {
	return &Error{Status: http.StatusConflict, Code: code, Message: fmt.Sprintf(format, args...)}
}

var statusCodes = map[int]state.Code{
	http.StatusBadRequest:            state.CodeInvalidRequest,
	http.StatusMethodNotAllowed:      state.CodeInvalidRequest,
	http.StatusRequestEntityTooLarge: state.CodeInvalidRequest,
	http.StatusUnsupportedMediaType:  state.CodeInvalidRequest,
	http.StatusUnauthorized:          state.CodeUnauthenticated,
	http.StatusForbidden:             state.CodeForbidden,
	http.StatusNotFound:              state.CodeNotFound,
	http.StatusGone:                  state.CodeNotFound,
	http.StatusConflict:              state.CodeConflict,
	http.StatusPreconditionFailed:    state.CodeStalePlan,
	http.StatusMisdirectedRequest:    state.CodeLeaderChanged,
	http.StatusTooManyRequests:       state.CodeRateLimited,
	http.StatusServiceUnavailable:    state.CodeUnavailable,
}

// CodeOf returns the code of a non-nil error. If the error has no specific code, CodeOf returns the default code for
// its HTTP status.
func CodeOf(err error) state.Code {
	var e *Error
	var conflict *state.Conflict
	switch {
	case errors.As(err, &e) && e.Code != "":
		return e.Code
	case errors.As(err, &conflict):
		return conflict.Code
	case errors.Is(err, state.ErrStale):
		return state.CodeStateChanged
	case errors.Is(err, state.ErrNotFormed):
		return state.CodeNotFormed
	}
	return cmp.Or(statusCodes[HTTPStatus(err)], state.CodeInternal)
}
