package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// This file sends the destinations their backlog when the archive from which they get WAL ends.

// Drain ends archiving on a primary that now runs without ram, and sends the destinations the WAL that they lack. It
// returns an error if one of them fails, and can then be repeated.
func (ar *Archive) Drain(ctx context.Context) error {
	destinations := ar.env.Record().Spec.Destinations()
	if len(destinations) == 0 {
		return nil
	}
	ar.released.Store(true)
	service := ar.service.Load()
	if service == nil || !slices.Equal(service.spec.Destinations(), destinations) {
		return errors.New("WAL archiving has not started")
	}
	return service.drain(ctx, destinations)
}

// Resume continues archiving after Drain, for a server that has returned to ram.
func (ar *Archive) Resume() { ar.released.Store(false) }

func (s *walService) drain(ctx context.Context, destinations []spec.Destination) error {
	var failures []error
	for _, d := range destinations {
		if err := s.forwarder.Drain(ctx, d.Name); err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", state.DescribeDestination(d.Name), err))
		}
	}
	return errors.Join(failures...)
}

// initialRepositories returns the repositories of the spec with which the service started, which a later one may lack.
func (s *walService) initialRepositories() repositories.Set {
	set := s.repositories
	set.Record = func() *state.Record {
		rec := *s.repositories.Record()
		rec.Spec = s.spec
		return &rec
	}
	return set
}

// The range of the delay between two attempts of drainPrevious.
const minDrainDelay, maxDrainDelay = time.Second, 30 * time.Second

// drainPrevious sends the backlog of a stopped service to the destinations that now get their WAL in another way. It
// retries until that succeeds, no such destination is left, or ctx is done.
func (s *walService) drainPrevious(ctx context.Context) {
	ar := s.archive
	for failures := 0; ; failures++ {
		var err error
		if s.servesData() { // a major upgrade abandons the backlog
			err = s.drain(ctx, s.spec.DestinationsToDrain(ar.env.Record().Spec))
		}
		if ctx.Err() != nil {
			return
		}
		ar.env.Warnings.Update(ar.archiveLog, err, "a destination lacks WAL that only the previous archive has",
			"remove the cause, and ramd retries until it is restarted; otherwise take a new backup for that destination")
		if err == nil || !clock.Sleep(ctx, backoff.Delay(minDrainDelay, maxDrainDelay, failures)) {
			return
		}
	}
}
