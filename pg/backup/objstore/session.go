package objstore

import (
	"context"
	"errors"

	"golang.org/x/sync/semaphore"
)

// Session holds an SDK client. It creates the client on the first request and recreates it when the store rejects the
// credentials as expired, so that credential files can be replaced while ramd is running. It is safe for concurrent
// use.
type Session[C any] struct {
	connect  func(context.Context) (*C, error)
	classify func(error) *Error
	lock     *semaphore.Weighted // guards client; unlike a mutex, it respects contexts
	client   *C
}

// NewSession returns a session. connect looks up credentials and creates a client; classify translates the errors of
// the SDK.
func NewSession[C any](connect func(context.Context) (*C, error), classify func(error) *Error) *Session[C] {
	return &Session[C]{connect: connect, classify: classify, lock: semaphore.NewWeighted(1)}
}

// Do calls request with the client, and once more with a new client if the credentials have expired. A non-nil error
// is an *Error.
func (s *Session[C]) Do(ctx context.Context, request func(*C) error) error {
	var expired *C
	for {
		client, err := s.get(ctx, expired)
		if err != nil {
			return s.Classify(err)
		}
		if err = request(client); err == nil {
			return nil
		}
		failure := s.Classify(err)
		if !failure.Expired || expired != nil {
			return failure
		}
		expired = client
	}
}

// Classify translates an error of the SDK, which must not be nil.
func (s *Session[C]) Classify(err error) *Error {
	if known, ok := errors.AsType[*Error](err); ok {
		return known
	}
	return s.classify(err)
}

// get returns the current client. It first creates a new client if there is none, or if the current client is expired.
func (s *Session[C]) get(ctx context.Context, expired *C) (client *C, err error) {
	if err := s.lock.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.lock.Release(1)
	if s.client == nil || s.client == expired {
		s.client, err = s.connect(ctx)
	}
	return s.client, err
}
