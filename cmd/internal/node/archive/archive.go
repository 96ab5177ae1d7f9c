package archive

import (
	"cmp"
	"context"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/singleflight"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// Archive runs the WAL service of the local server. It is safe for concurrent use.
type Archive struct {
	env        local.Environment
	archiveLog zerolog.Logger
	server     *local.Server
	latest     *local.Latest
	lease      *local.Lease
	// observedSystem is the system identifier of the data directory at the last observation, or zero.
	observedSystem atomic.Uint64
	// released is set by Drain, and cleared by Resume.
	released atomic.Bool
	// withheld is the argument of the latest call of Withhold.
	withheld atomic.Bool
	// finishing is set by Finish.
	finishing atomic.Bool
	// unreadAt is the last time at which WAL was released without having been read back, or nil.
	unreadAt atomic.Pointer[time.Time]

	// positionReads is for FirstUnarchived.
	positionReads singleflight.Group

	// service is nil until Run has started one.
	service atomic.Pointer[walService]
	backlog *backlogCheck
	// lastStreaming is when the server was last observed to be streaming, or not to be a running standby. Only Update,
	// which the agent's goroutine calls, uses it.
	lastStreaming time.Time
}

// New returns an Archive, which moves no WAL until Run runs. archiveLog is for the archiving and restoring of WAL.
func New(
	env local.Environment, archiveLog zerolog.Logger, server *local.Server, latest *local.Latest, lease *local.Lease,
) *Archive {
	ar := &Archive{env: env, archiveLog: archiveLog, server: server, latest: latest, lease: lease}
	ar.backlog = newBacklogCheck(ar)
	return ar
}

// Workers returns the Archive and its check, which the caller must run.
func (ar *Archive) Workers() []local.Worker { return []local.Worker{ar, ar.backlog} }

// Run moves WAL between PostgreSQL and the repository until ctx is done, and then returns nil. It retries until it
// can create the directory for its socket, which requires PostgreSQL's system user to exist.
func (ar *Archive) Run(ctx context.Context) error {
	// An earlier ramd may have released WAL without reading it back from the archive. The warning about that must
	// survive the restart.
	if info, err := os.Stat(ar.unreadFile()); err == nil {
		ar.unreadAt.Store(new(info.ModTime()))
	}
	for ctx.Err() == nil {
		err := ar.runWALService(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, errRepositoryChanged) {
			// This is no failure: the service is restarted at once.
			continue
		}
		ar.warnUnserved(err)
		clock.Sleep(ctx, 5*time.Second)
	}
	return nil
}

// warnUnserved records whether the WAL service runs. Only a cluster with a repository needs it.
func (ar *Archive) warnUnserved(err error) {
	if c := ar.env.Record().Spec; c == nil || len(c.Repositories) == 0 {
		err = nil
	}
	ar.env.Warnings.Update(ar.env.Log, err, "PostgreSQL can neither archive WAL nor restore it from the repository",
		"remove the cause, and ramd retries")
}

// runWALService creates a WAL service for the current spec, and runs it until it fails, must be restarted
// (errRepositoryChanged), or ctx is done.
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
	inst := ar.server.Opened()
	if inst == nil || ar.finishing.Load() {
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(ar.env.Lifetime, 10*time.Second)
		defer cancel()
		if err := inst.Replication.WakeArchiver(ctx); err != nil {
			ar.archiveLog.Debug().Err(err).Msg("could not wake the archiver of PostgreSQL; it continues within a minute")
		}
	}()
}

// Update passes the agent's assignment and observation to the WAL service, which enables or disables restore_command
// accordingly. That depends in part on how long a standby has needed WAL without streaming it.
func (ar *Archive) Update(a state.Assignment, observed nodeplan.HostState) {
	now := time.Now()
	ar.observedSystem.Store(uint64(observed.Data.SystemID))
	ar.latest.SetAssignment(a)
	ar.forgetUnreadOnceVerified()
	if !nodeplan.LacksStream(a, observed.Server) {
		ar.lastStreaming = now
	}
	if service := ar.service.Load(); service != nil {
		service.update(a, observed, now.Sub(ar.lastStreaming))
	}
}

// Withhold sets whether a primary keeps its WAL out of the repository; see nodeplan.WithholdsWAL. It may be called at any
// time.
func (ar *Archive) Withhold(withheld bool) { ar.withheld.Store(withheld) }

// assignedSystem returns the system whose WAL this node archives and fetches. It differs from the cluster's on a standby
// that stays on the old version after a major upgrade.
func (ar *Archive) assignedSystem() pg.SystemID {
	return cmp.Or(ar.latest.Assignment().SystemID, ar.env.Record().SystemID)
}

// role returns the local server's role in archiving. It is called frequently.
func (ar *Archive) role() wal.Role {
	a, stopping := ar.latest.Activity()
	hasLease := ar.lease.Holds(a.Term)
	isPrimary := a.Role() == state.RolePrimary
	servesAsPrimary := isPrimary && hasLease && !stopping
	switch {
	case ar.released.Load():
		// The server runs without ram. With NoRole, files are neither uploaded nor reported as archived.
		return wal.NoRole
	case pgconf.HasExternalArchiver(a) && servesAsPrimary:
		return wal.ExternalPrimary
	case pgconf.HasExternalArchiver(a): // another tool archives the files in pg_wal
		return wal.NoRole
	case isPrimary && ar.withheld.Load():
		// The WAL may not be the cluster's. The agent stops a server that runs on it, which archiving must not delay.
		return wal.Stopping
	case isPrimary && nodeplan.AwaitsRestoredData(a, ar.latest.Observation().Data):
		// The assignment is for the restored data, and the WAL is still that of the directory which it replaces.
		return wal.Stopping
	case ar.finishing.Load():
		// Finish archives the WAL that a primary has left when it stopped together with ramd, and needs no lease.
		return wal.Primary
	case stopping, a.Role() == state.RoleRetired, a.Detached():
		// Archiving must not delay a shutdown. A retired node is leaving the cluster, and a detached one has no
		// upstream, like a primary that a switchover or failover is replacing.
		return wal.Stopping
	case isPrimary && !hasLease:
		// Another node may have become the primary.
		return wal.NoRole
	case isPrimary:
		return wal.Primary
	case a.Role() == state.RoleStandby:
		return wal.Standby
	}
	return wal.NoRole
}

// AddToReport adds the state of archiving, if the WAL service has started. r must already describe the server.
func (ar *Archive) AddToReport(r *state.Report) {
	ar.reportUnread(r)
	if service := ar.service.Load(); service != nil {
		r.Archive = service.report(r, ar.latestBacklog())
		r.DrainedArchives = service.drainedArchives()
		r.SinceArchiveFetch = service.fetches.since(time.Now())
		if t := service.transfer.Load(); t != nil {
			t.addTo(r)
		}
	}
}

// EnableRestoreCommand lets pg_rewind get WAL from the repository until disable is called. It
// returns false if there is no archive.
func (ar *Archive) EnableRestoreCommand() (enabled bool, disable func()) {
	service := ar.service.Load()
	if service == nil || service.repository() == "" {
		return false, func() {}
	}
	if err := service.restore.Enable(); err != nil {
		ar.env.Log.Warn().Err(err).
			Msg("could not enable the restore_command of PostgreSQL; pg_rewind runs without WAL from the repository")
		return false, func() {}
	}
	service.rewinding.Store(true)
	return true, func() {
		service.rewinding.Store(false)
		if err := service.restore.Disable(); err != nil {
			ar.env.Log.Warn().Err(err).Msg("could not disable the restore_command of PostgreSQL; retrying")
		}
	}
}

// OpenForRewind returns an archived file, which the caller must close. It may be called only while EnableRestoreCommand is
// in effect. It returns wal.ErrNotFound if the archive lacks the file.
func (ar *Archive) OpenForRewind(ctx context.Context, name string) (*os.File, error) {
	return ar.service.Load().fetch(ctx, name)
}

// AwaitBacklog waits until all currently completed WAL files have been archived. It returns an error if that takes
// longer than timeout, or if the WAL service has not started.
func (ar *Archive) AwaitBacklog(ctx context.Context, timeout time.Duration) error {
	service := ar.service.Load()
	if service == nil {
		return errors.New("WAL archiving has not started")
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errors.New("WAL archiving is too slow"))
	defer cancel()
	return service.archiver.AwaitBacklog(ctx)
}

// StoreLost is wal.Archiver.StoreLost. It does nothing if ramd does not archive the server's WAL.
func (ar *Archive) StoreLost(ctx context.Context, last string) error {
	service := ar.service.Load()
	if service == nil || service.repository() == "" {
		return nil
	}
	err := service.archiver.StoreLost(ctx, last)
	if err != nil {
		ar.archiveLog.Info().Err(err).Msg("could not supply all WAL that the repository may have lost")
	}
	return err
}

// Flush archives the files that a stopped primary has left, and calls archived after each. It returns an error if a
// file fails or takes longer than timeout. It does nothing if ramd does not archive the server's WAL.
func (ar *Archive) Flush(ctx context.Context, timeout time.Duration, archived func()) error {
	service := ar.service.Load()
	if service == nil || service.repository() == "" {
		return nil
	}
	return service.archiver.Flush(ctx, timeout, archived)
}
