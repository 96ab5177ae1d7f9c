package localpg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// Names in runDir.
const (
	walSocket       = "wal.sock"  // socket of the walService
	restoreSwitch   = "wal.shut"  // exists while restore_command is disabled
	archivedMarkers = "wal-ahead" // directory with a marker for each segment archived ahead of archive_command
)

// Names of the recoverySources, which can run concurrently. Each has a socket in runDir, and a spool in ramd's
// directory.
const (
	restoreService = "recover"
	extractService = "extract"
	spoolSuffix    = "-spool"
)

// Archive runs the WAL service of the local server. It is safe for concurrent use.
type Archive struct {
	environment
	archiveLog zerolog.Logger
	server     *Server
	latest     *latest
	lease      *Lease
	// observedSystem is the system identifier of the data directory at the last observation, or zero.
	observedSystem atomic.Uint64

	// service is nil until Serve has started one.
	service atomic.Pointer[walService]
	// lastStreaming is when the server was last observed to be streaming, or not to be a running standby. Only update,
	// which the agent's goroutine calls, uses it.
	lastStreaming time.Time
}

// Serve moves WAL between PostgreSQL and the repository until ctx is done, and then returns nil. It retries until it
// can create the directory for its socket, which requires PostgreSQL's system user to exist.
func (ar *Archive) Serve(ctx context.Context) error {
	for ctx.Err() == nil {
		err := ar.runWALService(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, errRepositoryChanged) {
			continue
		}
		ar.warnUnserved(err)
		clock.Sleep(ctx, 5*time.Second)
	}
	return nil
}

// warnUnserved records whether the WAL service runs. Only a cluster with a repository needs it.
func (ar *Archive) warnUnserved(err error) {
	if c := ar.repositories.Record().Spec; c == nil || len(c.Repositories) == 0 {
		err = nil
	}
	ar.warnings.Update(ar.log, err, "PostgreSQL can neither archive WAL nor restore it from the repository",
		"remove the cause, and ramd retries")
}

func (ar *Archive) runWALService(ctx context.Context) error {
	inst, err := ar.server.Instance(ctx)
	if err != nil {
		return err
	}
	if err := inst.PrepareStateDir(); err != nil {
		return err
	}
	service, err := newWALService(ar, inst.SystemUser())
	if err != nil {
		return err
	}
	ar.service.Store(service)
	// A service that cannot listen fails at once, which must not resolve the warning.
	defer time.AfterFunc(time.Second, func() { ar.warnUnserved(nil) }).Stop()
	return service.run(ctx)
}

// wakeArchiver wakes PostgreSQL's archiver in the background.
func (ar *Archive) wakeArchiver() {
	inst := ar.server.opened()
	if inst == nil {
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(ar.lifetime, 10*time.Second)
		defer cancel()
		if err := inst.Replication.WakeArchiver(ctx); err != nil {
			ar.archiveLog.Debug().Err(err).Msg("could not wake the archiver of PostgreSQL; it continues within a minute")
		}
	}()
}

// update passes the server's state to the WAL service.
func (ar *Archive) update(a state.Assignment, observed nodeplan.HostState) {
	now := time.Now()
	ar.observedSystem.Store(uint64(observed.Data.SystemID))
	ar.latest.setAssignment(a)
	if !nodeplan.LacksStream(a, observed.Server) {
		ar.lastStreaming = now
	}
	if service := ar.service.Load(); service != nil {
		service.update(a, observed, now.Sub(ar.lastStreaming))
	}
}

// assignedSystem returns the system whose WAL this node archives and fetches. It differs from the cluster's on a standby
// that stays on the old version after a major upgrade.
func (ar *Archive) assignedSystem() pg.SystemID {
	return cmp.Or(ar.latest.currentAssignment().SystemID, ar.repositories.Record().SystemID)
}

// role returns the local server's role in archiving. It is called frequently.
func (ar *Archive) role() wal.Role {
	a, stopping := ar.latest.activity()
	// Before a restore replaces a primary, its last WAL still has to be archived.
	restoring := a.Data.KeepOldCopy
	hasLease := ar.lease.holds(a.Term)
	switch {
	case pgconf.HasExternalArchiver(a): // another tool archives the files in pg_wal
		return wal.NoRole
	case stopping && !restoring, a.Role() == state.RoleRetired, a.Detached() && !restoring:
		return wal.Stopping
	case a.Role() == state.RolePrimary && !hasLease && !restoring:
		return wal.NoRole
	case a.Role() == state.RolePrimary, restoring:
		return wal.Primary
	case a.Role() == state.RoleStandby:
		return wal.Standby
	}
	return wal.NoRole
}

func (ar *Archive) addToReport(r *state.Report) {
	if service := ar.service.Load(); service != nil {
		r.Archive, r.SinceArchiveFetch = service.report(r), service.sinceFetch()
	}
}

// enableRestoreCommand lets pg_rewind get WAL from the repository until disable is called. It
// returns false if there is no archive.
func (ar *Archive) enableRestoreCommand() (enabled bool, disable func()) {
	service := ar.service.Load()
	if service == nil || service.repository() == "" {
		return false, func() {}
	}
	if err := service.restore.Enable(); err != nil {
		ar.log.Warn().Err(err).Msg("could not enable the restore_command of PostgreSQL; pg_rewind runs without WAL from the repository")
		return false, func() {}
	}
	return true, func() {
		if err := service.restore.Disable(); err != nil {
			ar.log.Warn().Err(err).Msg("could not disable the restore_command of PostgreSQL; retrying")
		}
	}
}

// recoverySource serves the WAL of any repository to a server that recovers from a backup.
type recoverySource struct {
	restoreCommand string
	cancel         context.CancelFunc
	done           chan struct{} // closed when its goroutine has exited
	// fetchErr is the error for a required file that could not be served, or nil.
	fetchErr atomic.Pointer[error]
}

// explain adds to a recovery error the reason why a file could not be served. PostgreSQL only reports the file's name.
func (s *recoverySource) explain(err error) error {
	if rejected := s.fetchErr.Load(); err != nil && rejected != nil {
		return fmt.Errorf("%w: %w", *rejected, err)
	}
	return err
}

// newRecoverySource starts a recoverySource, which the caller must close. needed reports whether the recovery requires
// a segment from the archive. Any other segment is treated as missing if it is damaged or not authentic: either the
// backup contains it, or it lies beyond the target or the end of the archive.
func (env *environment) newRecoverySource(ctx context.Context, server *Server, name, repository string, system pg.SystemID,
	needed func(pg.WALFile) bool,
) (*recoverySource, error) {
	from := env.repositories
	from.System = system
	socket := filepath.Join(env.runDir(), name+".sock")
	fetcher, err := wal.NewFetcher(wal.FetcherConfig{
		Open:  func(ctx context.Context) (*backup.Repository, error) { return from.Open(ctx, repository) },
		Spool: filepath.Join(env.stateDir, name+spoolSuffix), Logger: env.log,
	})
	if err != nil {
		return nil, err
	}
	user, err := server.postgresUser()
	if err != nil {
		return nil, err
	}
	s := &recoverySource{restoreCommand: wal.RecoveryCommand(env.executable(), socket), done: make(chan struct{})}
	fetch := func(ctx context.Context, name string) (*os.File, error) {
		file, err := fetcher.Open(ctx, name)
		if !errors.Is(err, backup.ErrUnauthenticated) && !errors.Is(err, backup.ErrKey) && !errors.Is(err, backup.ErrDamaged) {
			return file, err
		}
		if segment, _ := pg.ParseWALFile(name); segment.Kind == pg.WALSegment && !needed(segment) {
			env.log.Warn().Err(err).Msg("skipping an unusable archive file that the recovery does not need")
			return nil, wal.ErrNotFound
		}
		s.fetchErr.Store(&err)
		return nil, err
	}
	service, err := wal.Listen(wal.ServiceConfig{
		Socket: socket, User: user, Fetch: fetch, Logger: env.log,
		Push: func(context.Context, string) error { return wal.ErrNoRole },
	})
	if err != nil {
		return nil, fmt.Errorf("listen for PostgreSQL's restore_command: %w", err)
	}
	ctx, s.cancel = context.WithCancel(ctx)
	go func() {
		defer close(s.done)
		group, ctx := errgroup.WithContext(ctx)
		group.Go(func() error { return service.Serve(ctx) })
		group.Go(func() error { return fetcher.Run(ctx) })
		if err := group.Wait(); err != nil {
			env.log.Warn().Err(err).Msg("stopped serving WAL from the repository; the recovery may fail")
		}
	}()
	return s, nil
}

func (s *recoverySource) close() {
	s.cancel()
	<-s.done
}

// awaitBacklog waits until all currently completed WAL files have been archived.
func (ar *Archive) awaitBacklog(ctx context.Context) error {
	service := ar.service.Load()
	if service == nil {
		return errors.New("WAL archiving has not started")
	}
	ctx, cancel := context.WithTimeoutCause(ctx, pointArchiveTimeout, errors.New("WAL archiving is too slow"))
	defer cancel()
	return service.archiver.AwaitBacklog(ctx)
}
