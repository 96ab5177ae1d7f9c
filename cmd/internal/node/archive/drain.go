package archive

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Drain ends archiving on a primary that now runs without ram, and sends the destinations the WAL that they lack. It
// returns an error if one of them fails, and can then be repeated.
func (ar *Archive) Drain(ctx context.Context) error {
	rec := ar.env.Record()
	if len(rec.EndedArchives) > 0 {
		return errors.New("the backlog of the previous archive is still being sent")
	}
	destinations := rec.Spec.Destinations()
	if len(destinations) == 0 {
		return nil
	}
	ar.released.Store(true)
	service := ar.service.Load()
	if service == nil || !slices.Equal(service.spec.Destinations(), destinations) {
		return errors.New("WAL archiving has not started")
	}
	return drain(ctx, service.forwarder, destinations, func() bool { return true })
}

// Resume continues archiving after Drain, for a server that has returned to ram.
func (ar *Archive) Resume() { ar.released.Store(false) }

// drain calls wal.Forwarder.Drain for each destination.
func drain(ctx context.Context, f *wal.Forwarder, destinations []spec.Destination, maySend func() bool) error {
	var failures []error
	for _, d := range destinations {
		if err := f.Drain(ctx, d.Name, maySend); err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", state.DescribeDestination(d.Name), err))
		}
	}
	return errors.Join(failures...)
}

// repositoriesOf returns the repositories of a spec, which the current one may lack.
func (s *walService) repositoriesOf(c *spec.Cluster) repositories.Set {
	set := s.repositories
	set.Record = func() *state.Record {
		rec := *s.repositories.Record()
		rec.Spec = c
		return &rec
	}
	return set
}

// The range of the delay between two attempts of drainEndedArchives.
const minDrainDelay, maxDrainDelay = time.Second, 30 * time.Second

// drainEndedArchives sends the backlogs of state.Record.EndedArchives whenever the node is the primary, until ctx is
// done.
func (s *walService) drainEndedArchives(ctx context.Context) {
	ar := s.archive
	for failures := 0; ; {
		err := s.drainEndedOnce(ctx)
		if ctx.Err() != nil {
			return
		}
		ar.env.Warnings.Update(ar.archiveLog, err, "a destination lacks WAL that only the previous archive has",
			"remove the cause, and ramd retries for a week; otherwise take a new backup for that destination")
		delay := specCheckInterval
		if err != nil {
			delay = backoff.Delay(minDrainDelay, maxDrainDelay, failures)
			failures++
		} else {
			failures = 0
		}
		if !clock.Sleep(ctx, delay) {
			return
		}
	}
}

// drainEndedOnce makes one attempt for each ended archive, and adds those that are finished to s.drained.
func (s *walService) drainEndedOnce(ctx context.Context) error {
	rec := s.repositories.Record()
	var failures []error
	for _, e := range rec.EndedArchives {
		// An ended archive is one that the spec has removed or moved. then is the spec that had it.
		then, destinations := rec.BacklogOf(e)
		// This service may still add files to that archive. It is about to be restarted.
		stillArchives := then.ArchiveURL() == s.spec.ArchiveURL()
		if stillArchives || !s.mayDrain() || slices.Contains(s.drainedArchives(), e.Revision) {
			continue
		}
		if err := s.drainArchiveOf(ctx, then, destinations); err != nil {
			hasExpired := time.Since(e.Ended) > state.DrainPeriod
			if !hasExpired || ctx.Err() != nil {
				failures = append(failures, err)
				continue
			}
			s.archive.archiveLog.Warn().Err(err).
				Msg("abandoning the backlog of the previous archive; take a new backup for its destinations")
		}
		s.drained.Store(new(append(slices.Clone(s.drainedArchives()), e.Revision)))
	}
	return errors.Join(failures...)
}

// drainArchiveOf sends destinations their backlog from the archive of an earlier spec.
func (s *walService) drainArchiveOf(ctx context.Context, c *spec.Cluster, destinations []spec.Destination) error {
	limited, cancel := context.WithTimeout(ctx, time.Minute) // its file system may hang
	defer cancel()
	// A repository that was never written to has no backlog, and must not be claimed now.
	if used, err := s.repositoriesOf(c).HasOwner(limited, c.Archive.Repository); !used {
		return err
	}
	return drain(ctx, s.newForwarder(c), destinations, s.mayDrain)
}

// mayDrain reports whether this node is the one that sends the backlog of an ended archive.
func (s *walService) mayDrain() bool {
	ar := s.archive
	if !ar.env.CatchUp.Done() || !s.servesData() {
		// The cluster state may be outdated, or the service may be for the other system of a major upgrade.
		return false
	}
	if rec := s.repositories.Record(); rec.Releasing() {
		return rec.Primary == ar.env.Node // a released server has no lease
	}
	role := ar.role()
	return role == wal.Primary || role == wal.ExternalPrimary
}

// drainedArchives returns state.Report.DrainedArchives.
func (s *walService) drainedArchives() []uint64 {
	if revisions := s.drained.Load(); revisions != nil {
		return *revisions
	}
	return nil
}
