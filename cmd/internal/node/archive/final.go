package archive

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/backup/objstore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// RejectRequests responds to PostgreSQL's commands with wal.ErrStopping until stop is called. It is for a shutdown after
// Run has returned: without a response, PostgreSQL's archiver retries for several seconds, which delays a successor.
func (ar *Archive) RejectRequests(ctx context.Context, user sysuser.User) (stop func()) {
	service, err := wal.Listen(wal.ServiceConfig{
		Socket: filepath.Join(ar.env.RunDir(), local.WALSocket), User: user, Logger: ar.archiveLog,
		Push:  func(context.Context, string) error { return wal.ErrStopping },
		Fetch: func(context.Context, string) (*os.File, error) { return nil, wal.ErrClosed },
	})
	if err != nil {
		ar.archiveLog.Debug().Err(err).Msg("the archiver of PostgreSQL may delay the shutdown")
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var server sync.WaitGroup
	server.Go(func() { _ = service.Serve(ctx) }) // it always returns nil
	return func() {
		cancel()
		server.Wait()
	}
}

// FinalTimeout limits Finish.
const FinalTimeout = 30 * time.Second

// finalAttempts is how often Finish tries after errors that are not known to be transient, such as a missing directory.
const finalAttempts = 5

// Finish archives the WAL that a primary has left when it stopped together with ramd, and sends it to the further
// destinations. It does nothing on other nodes. Run must have returned, and the server must have exited. After an
// error, the files remain for the next start. It is also an error if the server did not shut down cleanly.
//
// Finish needs no lease, which the last node of a cluster cannot have. No other server writes on this one's timeline, and
// WAL that a successor lacks is abandoned like any that was archived just before a failover.
func (ar *Archive) Finish(ctx context.Context) error {
	rec, previous := ar.env.Record(), ar.service.Load()
	// In a switchover or failover, the old primary is responsible until there is a new one.
	isResponsible := ar.latest.Assignment().Role() == state.RolePrimary || liveness.MonitoredNode(rec) == ar.env.Node
	if !isResponsible || previous == nil || previous.repository() == "" {
		return nil
	}
	if ar.withheld.Load() {
		return errors.New("the WAL has not been shown to be the cluster's since ramd started")
	}
	ar.finishing.Store(true)
	service, err := newWALService(ar, previous.user)
	if err != nil {
		return err
	}

	var uploader sync.WaitGroup
	defer uploader.Wait()
	ctx, cancel := context.WithTimeout(ctx, FinalTimeout)
	defer cancel()
	uploader.Go(func() { _ = service.archiver.Run(ctx) }) // it always returns nil

	incomplete := ar.checkCleanShutdown(ctx) // the complete segments are archived in any case
	if errors.Is(incomplete, errNoData) {
		return nil
	}
	flush := func() error { return service.archiver.Flush(ctx, FinalTimeout, func() {}) }
	if err := retryFinal(ctx, flush); err != nil {
		return errors.Join(incomplete, err)
	}
	if incomplete == nil {
		ar.archiveLog.Info().Msg("the archive has all commits of the stopped primary")
	}
	forward := func() error { return drain(ctx, service.forwarder, finalDestinations(rec), service.mayDrain) }
	return errors.Join(incomplete, retryFinal(ctx, forward))
}

// errNoData is the result of checkCleanShutdown for a first primary that was never initialized or restored.
var errNoData = errors.New("the cluster has no data yet")

// checkCleanShutdown returns an error unless the server has shut down cleanly as a primary, which completes its last
// segment. An incomplete one must not be archived, because the server continues it after crash recovery.
func (ar *Archive) checkCleanShutdown(ctx context.Context) error {
	inst, err := ar.server.Instance(ctx)
	if err != nil {
		return err
	}
	control, err := inst.Data.Control.Read(ctx)
	switch {
	case errors.Is(err, fs.ErrNotExist) && ar.env.Record().SystemID == 0:
		return errNoData
	case err != nil:
		return err
	case control.State != "shut down":
		return errors.New("the primary did not shut down cleanly, so its last WAL segment is incomplete")
	}
	return nil
}

// retryFinal calls attempt once a second until it succeeds or ctx is done. After finalAttempts, it continues only during
// an outage of an object store. It returns the last error that the end of ctx has not caused, if there is one.
func retryFinal(ctx context.Context, attempt func() error) error {
	var previous error
	for attempts := 1; ; attempts++ {
		err := attempt()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return cmp.Or(previous, err)
		}
		mayRetry := attempts < finalAttempts || errors.Is(err, objstore.ErrTemporary)
		if !mayRetry || !clock.Sleep(ctx, time.Second) {
			return err
		}
		previous = err
	}
}

// finalDestinations returns the further destinations to which a stopped primary sends its last WAL.
func finalDestinations(rec *state.Record) []spec.Destination {
	expectsSuccessor := len(rec.DataNodes()) > 1 && rec.Spec.Failover.Automatic && rec.Pause == nil
	if !expectsSuccessor && rec.Failover == nil {
		return rec.Spec.Destinations()
	}
	// A successor would run the command for the same files at the same time, which only a repository is known to allow.
	return slices.DeleteFunc(rec.Spec.Destinations(), func(d spec.Destination) bool { return d.Name == spec.ArchiveCommand })
}
