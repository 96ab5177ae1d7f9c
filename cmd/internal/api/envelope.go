package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/ramhq/ram/reconcile/state"
)

// Envelope contains every answer, of success and of error. All fields are always there.
type Envelope struct {
	Success bool `json:"success"`
	// Data is null on error.
	Data json.RawMessage `json:"data"`
	// Message says what went wrong and what to do. It is empty on success.
	Message   string    `json:"message"`
	Timestamp time.Time `json:"timestamp"`
}

// WriteData writes an answer of success.
func WriteData(w http.ResponseWriter, data any) {
	raw, err := json.Marshal(data)
	if err != nil {
		WriteError(w, err)
		return
	}
	write(w, http.StatusOK, Envelope{Success: true, Data: raw, Timestamp: time.Now().UTC()})
}

// WriteError writes an answer of error, with the status that HTTPStatus returns.
func WriteError(w http.ResponseWriter, err error) {
	write(w, HTTPStatus(err), Envelope{Message: err.Error(), Timestamp: time.Now().UTC()})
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

// HTTPStatus returns the HTTP status that stands for err: that of an *Error, 200 for nil, and 500
// for an unknown error.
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
