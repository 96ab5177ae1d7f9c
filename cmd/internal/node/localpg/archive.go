package localpg

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/pg/sysuser"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// Names in runDir.
const (
	walSocket       = "wal.sock"     // of the walService
	restoreSwitch   = "wal.shut"     // exists while restore_command is disabled
	archivedMarkers = "wal-ahead"    // directory with a marker file for each segment that was archived before PostgreSQL asked
	recoverySocket  = "recover.sock" // of a recoverySource
)

// runDir is the directory for sockets. Only ramd and PostgreSQL's user may enter it.
func (m *Manager) runDir() string { return filepath.Join(m.stateDir, "run") }

func (m *Manager) walDir() string { return filepath.Join(m.dataDir(), "pg_wal") }

// program returns the path of this ramd, which PostgreSQL calls in its archive_command and
// restore_command.
func (m *Manager) program() string {
	if len(m.guardCommand) > 0 {
		return m.guardCommand[0]
	}
	path, err := os.Executable()
	if err != nil {
		return "ramd" // to be found in PATH
	}
	return path
}

// postgresUser returns the system user that runs PostgreSQL.
func (m *Manager) postgresUser() (sysuser.User, error) {
	m.mu.Lock()
	inst := m.inst
	m.mu.Unlock()
	if inst != nil {
		return inst.SystemUser(), nil
	}
	return sysuser.LookUp(m.configuredServer().User)
}

// ServeArchive moves WAL between PostgreSQL and the repository until ctx ends. It waits until
// the directory for its socket can be made, for which the system user of PostgreSQL has to
// exist.
func (m *Manager) ServeArchive(ctx context.Context) error {
	for ctx.Err() == nil {
		err := m.runWALService(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if errors.Is(err, errRepositoryChanged) {
			continue
		}
		m.log.Warn().Err(err).Msg("PostgreSQL can neither archive WAL nor restore it from the repository; trying again in 5 s")
		clock.Sleep(ctx, 5*time.Second)
	}
	return nil
}

func (m *Manager) runWALService(ctx context.Context) error {
	inst, err := m.instance(ctx, state.Server{})
	if err != nil {
		return err
	}
	if err := inst.PrepareStateDir(); err != nil {
		return err
	}
	service, err := newWALService(m, inst.SystemUser())
	if err != nil {
		return err
	}
	m.mu.Lock()
	m.walService = service
	m.mu.Unlock()
	return service.run(ctx)
}

// updateWALService tells the WAL service in which state the server is.
func (m *Manager) updateWALService(a state.Assignment, observed nodeplan.HostState) {
	now := time.Now()
	m.mu.Lock()
	m.assignment = a
	if !nodeplan.LacksStream(a, observed.Server) {
		m.lastStreaming = now
	}
	notStreamingFor, service := now.Sub(m.lastStreaming), m.walService
	m.mu.Unlock()
	if service != nil {
		service.update(a, observed, notStreamingFor)
	}
}

// archiveRole returns what the local server may do in the archive. It is called often.
func (m *Manager) archiveRole() wal.Role {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.assignment
	// Before a restore replaces a primary, its last WAL still has to be archived.
	restoring := a.KeepOldCopy
	hasLease := m.confirmedLease.term == a.Term && time.Now().Before(m.confirmedLease.expires)
	switch {
	case pgconf.ArchivedByOther(a): // what waits in pg_wal is not for ramd
		return wal.NoRole
	case m.stopping && !restoring, a.Role == state.RoleRetired, a.Detached() && !restoring:
		return wal.Stopping
	case a.Role == state.RolePrimary && !hasLease && !restoring:
		return wal.NoRole
	case a.Role == state.RolePrimary, restoring:
		return wal.Primary
	case a.Role == state.RoleStandby:
		return wal.Standby
	}
	return wal.NoRole
}

// AddToReport adds to a report the state of the archive, backups that cannot be restored, the disk space, what is kept on disk, the
// superuser role for people, and what a removed node leaves.
func (m *Manager) AddToReport(r *state.Report) {
	m.mu.Lock()
	service := m.walService
	r.SuperuserRole, r.FileSystems, r.SlotProblem = m.needs.peoplesRole, m.disks, m.logicalSlots.problem
	r.TLSVerified, r.TLSProblem = m.certificate.proved, m.certificate.problem
	r.UnusableBackups, r.Diagnostics = m.unusableBackups, m.reportedDiagnostics(r.Server)
	r.CertificateProblem = cmp.Or(r.CertificateProblem, m.certificate.endsSoon)
	r.Certificates = slices.Concat(r.Certificates, m.certificate.inUse)
	m.mu.Unlock()
	if service != nil {
		r.Archive = service.report(r)
		r.SinceArchiveFetch = service.sinceFetch()
	}
	r.FreeSpace, r.Kept = freeSpace(m.dataDir()), m.kept()
	if r.Retired {
		remains := m.Remains()
		r.Remains = &remains
	}
}

// freeSpace returns the free space of the file system of a directory. If the directory does not
// exist, the nearest parent that does counts.
func freeSpace(dir string) pg.Bytes {
	var s unix.Statfs_t
	for ; ; dir = filepath.Dir(dir) {
		if err := unix.Statfs(dir, &s); err == nil {
			return pg.Bytes(s.Bavail) * pg.Bytes(s.Bsize)
		}
		if dir == filepath.Dir(dir) {
			return 0
		}
	}
}

// enableRestoreCommand lets pg_rewind get WAL from the repository until disable is called. It
// returns false if there is no archive.
func (m *Manager) enableRestoreCommand() (enabled bool, disable func()) {
	m.mu.Lock()
	service := m.walService
	m.mu.Unlock()
	if service == nil || service.repository() == "" {
		return false, func() {}
	}
	if err := service.restore.Enable(); err != nil {
		m.log.Warn().Err(err).Msg("could not enable the restore_command of PostgreSQL; pg_rewind has to do without WAL from the repository")
		return false, func() {}
	}
	return true, func() {
		if err := service.restore.Disable(); err != nil {
			m.log.Warn().Err(err).Msg("could not disable the restore_command of PostgreSQL; trying again")
		}
	}
}

// recoverySource serves the WAL of any repository to a server that recovers from a backup.
type recoverySource struct {
	restoreCommand string
	cancel         context.CancelFunc
	done           chan struct{} // closed when its goroutine has ended
	// refused is why the recovery did not get a file that it needs; nil if there was none.
	refused atomic.Pointer[error]
}

// explain adds to the error of a recovery why it did not get a file from the repository. PostgreSQL only says which.
func (s *recoverySource) explain(err error) error {
	if refused := s.refused.Load(); err != nil && refused != nil {
		return fmt.Errorf("%w: %w", *refused, err)
	}
	return err
}

// newRecoverySource starts a recoverySource. The caller closes it. needed says whether the recovery must have a segment
// from the archive. Any other one counts as missing if it is damaged or not authentic: the backup has a copy of it, or
// it lies behind the target or the end of the archive.
func (m *Manager) newRecoverySource(ctx context.Context, repository string, needed func(pg.WALFile) bool) (*recoverySource, error) {
	socket := filepath.Join(m.runDir(), recoverySocket)
	fetcher, err := wal.NewFetcher(wal.FetcherConfig{
		Open:  func(ctx context.Context) (*backup.Repository, error) { return m.repositories.Open(ctx, repository) },
		Spool: filepath.Join(m.stateDir, "recover-spool"), Logger: m.log,
	})
	if err != nil {
		return nil, err
	}
	user, err := m.postgresUser()
	if err != nil {
		return nil, err
	}
	s := &recoverySource{restoreCommand: wal.RecoveryCommand(m.program(), socket), done: make(chan struct{})}
	fetch := func(ctx context.Context, name string) (*os.File, error) {
		file, err := fetcher.Open(ctx, name)
		if !errors.Is(err, backup.ErrUnauthenticated) && !errors.Is(err, backup.ErrKey) && !errors.Is(err, backup.ErrDamaged) {
			return file, err
		}
		if segment, _ := pg.ParseWALFile(name); segment.Kind == pg.WALSegment && !needed(segment) {
			m.log.Warn().Err(err).Msg("the recovery does without a file in the archive")
			return nil, wal.ErrNotFound
		}
		s.refused.Store(&err)
		return nil, err
	}
	service, err := wal.Listen(wal.ServiceConfig{
		Socket: socket, User: user, Fetch: fetch, Logger: m.log,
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
			m.log.Warn().Err(err).Msg("PostgreSQL gets no more WAL from the repository for its recovery, which may fail now")
		}
	}()
	return s, nil
}

func (s *recoverySource) close() {
	s.cancel()
	<-s.done
}
