package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// walService moves WAL between the local PostgreSQL and the repository of the spec's archive block. PostgreSQL runs
// "ramd wal" as its archive_command and restore_command, and "ramd wal" sends each request to the walService through a
// socket.
type walService struct {
	archive      *Archive
	user         sysuser.User
	repositories repositories.Set // for the system that was assigned when the service started
	spec         *spec.Cluster    // at the start of the service; may be nil
	archiver     *wal.Archiver
	forwarder    *wal.Forwarder // nil without further destinations
	fetcher      *wal.Fetcher
	restore      wal.RestoreSwitch
	// observed is signaled after each observation of the host. Its capacity is 1.
	observed chan struct{}
	fetches  fetchProgress
	// drained is the result of drainedArchives, or nil. Only drainEndedArchives replaces it.
	drained atomic.Pointer[[]uint64]
	// rewinding is set while pg_rewind may request WAL.
	rewinding atomic.Bool
	// histories caches a wal.ClusterHistory for each pg.Timeline.
	histories sync.Map
	// transfer is nil unless the standby replays the archive in a failover.
	transfer atomic.Pointer[transfer]
	// downloads is nil while restore_command is disabled, so that a hanging repository delays no promotion.
	downloads atomic.Pointer[downloads]
}

// newWALService returns a service that the caller runs, for a server that runs as the given user. The directory for its
// socket has to exist.
func newWALService(ar *Archive, user sysuser.User) (*walService, error) {
	s := &walService{
		archive: ar, user: user, repositories: ar.env.Repositories, spec: ar.env.Record().Spec,
		restore:  wal.NewRestoreSwitch(user, filepath.Join(ar.env.RunDir(), local.RestoreSwitch)),
		observed: make(chan struct{}, 1),
	}
	s.repositories.System = ar.assignedSystem()
	s.forwarder = s.newForwarder(s.spec)
	log := ar.archiveLog
	var err error
	s.archiver, err = wal.NewArchiver(wal.ArchiverConfig{
		Open: s.openForWriting, Forwarder: s.forwarder,
		Dir: ar.server.WALDir, Role: s.role, MarkerDir: filepath.Join(ar.env.RunDir(), local.ArchivedMarkers),
		User: user, Logger: log, Wake: ar.wakeArchiver, Workers: ar.env.Workers,
		StandbyReadsBack: ar.standbyReadsBack, ShortOfSpace: ar.shortOfSpace, Unread: ar.recordUnread,
	})
	if err != nil {
		return nil, err
	}
	s.fetcher, err = wal.NewFetcher(wal.FetcherConfig{
		Open:     func(ctx context.Context) (*backup.Repository, error) { return s.repositories.Open(ctx, s.repository()) },
		CacheDir: filepath.Join(ar.env.StateDir, "wal-cache"), Workers: ar.env.Workers, Logger: log,
	})
	if err != nil {
		return nil, err
	}
	// restore_command begins disabled. update enables it when the server needs WAL from the archive.
	return s, s.restore.Disable()
}

// openForWriting opens the archive's repository. It returns errRepositoryChanged if the spec has changed so that a file
// which this service archived now would never reach one of the further destinations.
func (s *walService) openForWriting(ctx context.Context) (*backup.Repository, error) {
	if s.skipsDestination(s.repositories.Record().Spec) {
		return nil, errRepositoryChanged
	}
	return s.repositories.OpenForWriting(ctx, s.repository())
}

// servesData reports whether the service is for the system of the local data directory. If it is not, no file may be
// archived or fetched: WAL file names repeat after a major upgrade, and a history file does not identify its system.
func (s *walService) servesData() bool {
	if s.repositories.System != s.archive.assignedSystem() {
		return false
	}
	// Until a data directory has been observed, the assignment alone decides.
	observed := pg.SystemID(s.archive.observedSystem.Load())
	return observed == 0 || observed == s.repositories.System
}

// role returns the local server's role in archiving, as Archive.role does. It withholds a role that uses the repository
// if there is no repository, if the data directory is of another system than this service, or if the destinations may
// be out of date. It is called frequently.
func (s *walService) role() wal.Role {
	role := s.archive.role()
	// Until a restarted ramd has caught up with the Raft log, its spec may be an earlier one that names another
	// repository.
	outdated := s.skipsDestination(s.repositories.Record().Spec) || !s.archive.env.CatchUp.Done()
	if role == wal.Stopping || role == wal.ExternalPrimary {
		// Neither role uploads files, so the repository does not matter.
		return role
	}
	if s.repository() == "" || !s.servesData() || outdated {
		return wal.NoRole
	}
	return role
}

// skipsDestination reports whether a file that the service archived according to the current spec would never reach one
// of the destinations. Such a service is about to be restarted.
func (s *walService) skipsDestination(current *spec.Cluster) bool {
	if current.ForwardsToCommand() && !s.spec.ForwardsToCommand() {
		return true // the service was started before the spec had an archive_command
	}
	return len(s.spec.DestinationsToDrain(current)) > 0
}

// repository returns the name of the repository that WAL is archived to, or an empty string.
func (s *walService) repository() string {
	c := s.repositories.Record().Spec
	if c == nil || c.Archive == nil {
		return ""
	}
	return c.Archive.Repository
}

// run serves PostgreSQL's commands until ctx is done or the repository changes.
func (s *walService) run(ctx context.Context) error {
	service, err := wal.Listen(wal.ServiceConfig{
		Socket: filepath.Join(s.archive.env.RunDir(), local.WALSocket), User: s.user,
		Push: s.archiver.PushBatch, Fetch: s.fetch, Logger: s.archive.archiveLog,
	})
	if err != nil {
		return fmt.Errorf("listen for PostgreSQL's archive_command: %w", err)
	}
	defer s.allowDownloads(false)
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return service.Serve(ctx) })
	group.Go(func() error { return s.archiver.Run(ctx) })
	group.Go(func() error { return s.forwarder.Run(ctx) })
	group.Go(func() error { return s.fetcher.Run(ctx) })
	group.Go(func() error {
		s.drainEndedArchives(ctx)
		return nil
	})
	group.Go(func() error { return s.awaitRepositoryChange(ctx) })
	return group.Wait()
}

// errRepositoryChanged stops a walService that must be restarted, because its repository, destinations or system have
// changed or its socket was deleted. After such a change, files that were archived to the old repository may be missing
// from the new one.
var errRepositoryChanged = errors.New("the repository of the archive has changed")

// specCheckInterval is how often the repository is compared with the spec while the host is not
// observed, for example during a restore.
const specCheckInterval = 5 * time.Second

// targets describes the places to which a spec sends WAL.
type targets struct {
	command      bool
	repositories []spec.Repository // that of the archive first
	keyVersions  []string
}

// targetsOf returns the targets of a spec, which may be nil.
func targetsOf(c *spec.Cluster) (t targets) {
	if c == nil || c.Archive == nil {
		return t
	}
	t.command = c.ForwardsToCommand()
	for _, name := range append([]string{c.Archive.Repository}, c.Archive.CopyTo...) {
		for _, r := range c.Repositories {
			if r.Name == name {
				t.repositories, t.keyVersions = append(t.repositories, r), append(t.keyVersions, repositories.KeyFileVersion(r))
			}
		}
	}
	return t
}

// awaitRepositoryChange returns errRepositoryChanged once the service must be restarted, or nil when ctx is done.
func (s *walService) awaitRepositoryChange(ctx context.Context) error {
	initial := targetsOf(s.spec)
	ticker := time.NewTicker(specCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.observed:
		case <-ticker.C:
		}
		if !reflect.DeepEqual(targetsOf(s.repositories.Record().Spec), initial) {
			return errRepositoryChanged
		}
		// A major upgrade or its rollback changes the system identifier, and each system has its own part of a
		// repository.
		if s.repositories.System != s.archive.assignedSystem() {
			return errRepositoryChanged
		}
		// PostgreSQL's commands cannot connect to a deleted socket. The next service creates it again.
		if _, err := os.Lstat(filepath.Join(s.archive.env.RunDir(), local.WALSocket)); errors.Is(err, fs.ErrNotExist) {
			return errRepositoryChanged
		}
	}
}

// rewindLimit is how long pg_rewind waits for one file. It does not repeat a request, and its failure leads to a clone.
const rewindLimit = time.Minute

// fetch serves one restore_command within a limited time, whatever the state of the repository.
func (s *walService) fetch(ctx context.Context, name string) (*os.File, error) {
	// The files of another system have the same names.
	if !s.servesData() {
		return nil, wal.ErrNoRole
	}
	// In a failover, the next primary may first replay the archive. That transfer tracks the requests, in order to
	// detect the end of the archive.
	if t := s.transfer.Load(); t != nil {
		return t.fetch(name)
	}
	// pg_rewind does not repeat a request, so this one waits for the download, up to rewindLimit.
	if s.rewinding.Load() {
		ctx, cancel := context.WithTimeoutCause(ctx, rewindLimit, errSlowArchive)
		defer cancel()
		return s.open(ctx, name)
	}
	d := s.downloads.Load()
	if d == nil {
		return nil, wal.ErrNotFound // restore_command was disabled after this one had begun
	}
	return d.fetchPromptly(name)
}

// allowDownloads begins or ends the period in which a standby may receive WAL from the archive.
func (s *walService) allowDownloads(allowed bool) {
	if allowed && s.downloads.Load() == nil {
		s.downloads.Store(newDownloads(s.archive.env.Lifetime, s.open))
	}
	if allowed {
		return
	}
	if d := s.downloads.Swap(nil); d != nil {
		d.close()
	}
}

// open returns a file of the archive. It returns wal.ErrNotFound for a file of an abandoned timeline.
func (s *walService) open(ctx context.Context, name string) (*os.File, error) {
	file, err := s.fetcher.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	if s.isAbandoned(ctx, name, file) {
		file.Close()
		return nil, fmt.Errorf("%w: %s belongs to a timeline that the cluster has abandoned", wal.ErrNotFound, name)
	}
	if f, err := pg.ParseWALFile(name); err == nil && f.Kind == pg.WALSegment {
		s.fetches.record(name, time.Now())
	}
	return file, nil
}

// isAbandoned reports whether a segment is outside the history of the current timeline. A standby may request such a
// segment before it has received the new timeline from the primary, and would diverge from the primary by replaying it.
// pg_rewind needs such segments, so isAbandoned returns false during a rewind.
func (s *walService) isAbandoned(ctx context.Context, name string, file *os.File) bool {
	info, err := file.Stat()
	rec := s.repositories.Record()
	// The cluster's timeline does not apply to another system, such as that of a standby which a major upgrade has left
	// on the old version.
	if err != nil || s.rewinding.Load() || rec.SystemID != s.repositories.System {
		return false
	}
	// In a takeover, one site has continued without the others. The old site may have archived more WAL, and timelines
	// of its own, up to the timeline superseded (zero without a takeover). Only the history of a later timeline shows
	// which of its files are ours.
	superseded := rec.LastSupersededTimeline()
	f, err := pg.ParseWALFile(name)
	suspect := err == nil && f.Timeline <= superseded
	// The newest history in the repository decides, because that of the current timeline may not be archived yet.
	// Timeline 1 has no history file.
	for t := rec.Timeline; t > max(1, superseded); t-- {
		history, known := s.historyOf(ctx, t)
		if !known {
			continue
		}
		if history.IsAbandoned(name, info.Size()) {
			return true
		}
		// A timeline that the old site began by itself is not in this history at all.
		return suspect && !history.ReachableFrom(f.Timeline, 0)
	}
	// No history is available, so every file that the old site may have written is rejected. The repository may also
	// belong to a rival takeover, whose history files would lead a standby to its timelines.
	mayBeRivals := superseded > 0 && f.Kind == pg.TimelineHistoryFile
	return suspect || mayBeRivals
}

// historyOf returns the history of a timeline, if the repository has it. A history never changes, so it is cached.
func (s *walService) historyOf(ctx context.Context, t pg.Timeline) (wal.ClusterHistory, bool) {
	if history, ok := s.histories.Load(t); ok {
		return history.(wal.ClusterHistory), true
	}
	file, err := s.fetcher.Open(ctx, fmt.Sprintf("%08X.history", uint32(t)))
	if err != nil {
		return wal.ClusterHistory{}, false
	}
	defer file.Close()
	text, err := io.ReadAll(file)
	if err != nil {
		return wal.ClusterHistory{}, false
	}
	history, known, err := wal.ParseClusterHistory(t, string(text))
	// A file without entries only reserves the timeline ID. No failure is cached, so the next call reads again.
	if err != nil || !known {
		return wal.ClusterHistory{}, false
	}
	s.histories.Store(t, history)
	return history, true
}

// report returns the state of archiving, or nil if the server does not archive.
func (s *walService) report(r *state.Report, backlog wal.Backlog) *state.ArchiveReport {
	if r.Server.State != pg.ServerRunning || !s.hasArchiver() {
		return nil
	}
	if r.Server.Recovery && !s.standbyArchives() {
		return nil
	}
	if s.repository() == "" {
		// Of an external tool, only the backlog is known.
		return state.BacklogReport(backlog.Files, backlog.Bytes, backlog.Oldest)
	}
	archived := s.archiver.State()
	report := &state.ArchiveReport{
		Backlog: backlog.Files, Bytes: backlog.Bytes, Oldest: backlog.Oldest,
		Last: archived.Last, LastAt: archived.LastAt, Failure: archived.Error,
	}
	if archived.Error != "" && !archived.ErrorSince.IsZero() {
		report.Failing = time.Since(archived.ErrorSince)
	}
	if !r.Server.Recovery {
		report.Destinations = s.destinationReports()
	}
	return report
}

// standbyArchives reports whether a server in recovery keeps WAL until the primary has archived it. The standby that a
// major upgrade leaves on the old version has no primary.
func (s *walService) standbyArchives() bool {
	rec := s.repositories.Record()
	a := rec.Assignments[s.archive.env.Node]
	hasPrimary := a.Role() == state.RoleStandby && a.Upstream() != nil
	return pgconf.StandbyArchives(a) && hasPrimary && s.repositories.System == rec.SystemID
}

// update enables restore_command while the repository may have WAL that the server needs. It is
// disabled otherwise, because each unnecessary request delays a failover by milliseconds.
func (s *walService) update(a state.Assignment, observed nodeplan.HostState, notStreamingFor time.Duration) {
	select {
	case s.observed <- struct{}{}:
	default:
	}
	s.fetches.observe(observed.Server.PID)
	s.followTransfer(a)
	s.warnOfDestinations()
	enable := s.repository() != "" && nodeplan.MayFetchWAL(a, observed, notStreamingFor)
	s.allowDownloads(enable)
	if enable != s.restore.Disabled() {
		return // already in the desired state
	}
	change, what := s.restore.Disable, "disable"
	if enable {
		change, what = s.restore.Enable, "enable"
	}
	if err := change(); err != nil {
		s.archive.env.Log.Warn().Err(err).Msgf("could not %s the restore_command of PostgreSQL; retrying", what)
	}
}
