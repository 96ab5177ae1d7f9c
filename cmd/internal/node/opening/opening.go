// Package opening runs a private server on a backup, for "ramd open". It needs no cluster, and only reads the
// repository. The daemon must use StartChild instead of Run, so that it never serves or accesses a mount.
package opening

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/disks"
	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/lazy"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Request specifies the backup to open, and the server for it.
type Request struct {
	Repository spec.Repository
	// Source has the backup and the target. Of its other fields, only PointLSN and Timeline are used.
	Source state.RestoreSource
	// Record, if not nil, is the state of the cluster. It supplies the restore points.
	Record *state.Record `json:"-"`
	// ArchivesNoWAL is set if the cluster's spec is known, and has no archive block. It only selects the advice in messages.
	ArchivesNoWAL bool
	// BinDir and User are as in instance.Config. NodeBinDir is tried first if BinDir is empty; it may have another major
	// version than the backup.
	BinDir, NodeBinDir, User string
	// ScratchDir is the existing directory below which all large files are created. The default is TMPDIR or /var/tmp.
	ScratchDir string
	// CacheSize limits the downloaded blocks that are kept on disk. Zero means defaultCacheSize.
	CacheSize pg.Bytes
	// Database, if it exists, accepts connections even if it did not at the target.
	Database string
	// Keep, if not empty, is an empty or absent directory that becomes an ordinary data directory.
	Keep string
	// RetryFor is how long a request to the repository is retried. Zero means retryTimeout.
	RetryFor time.Duration
	// Workers is as in spec.Node. Zero means backup.DefaultWorkers.
	Workers int
	// Ramd is the program for restore_command. The default is that of this process.
	Ramd string
	// NodeSettings and Settings are as in recovery.CopyOptions.
	NodeSettings, Settings map[string]string
}

// Observer receives the events of Run. Its functions may be nil.
type Observer struct {
	// Chosen is called before the backup is fetched. Run returns its error.
	Chosen func(backup.Entry, program.Binaries) error
	// Progress receives the bytes of files or of WAL in Done and Total. It is never called concurrently.
	Progress func(recovery.RecoveryProgress)
	// Warn may be called concurrently.
	Warn func(text string)
}

func (o Observer) warn(format string, args ...any) {
	if o.Warn != nil {
		o.Warn(fmt.Sprintf(format, args...))
	}
}

func (o Observer) progress(p recovery.RecoveryProgress) {
	if o.Progress != nil {
		o.Progress(p)
	}
}

// Ready describes a server that accepts connections.
type Ready struct {
	// Host is the directory of the socket. User is a superuser, who can connect to Database without a password.
	Host           string
	Port           int
	User, Database string
	Recovered      datadir.Recovered
}

// Server is the running server of an opened backup.
type Server struct {
	*recovery.Copy
	Ready   Ready
	mounted *lazy.FS // may be nil
}

// Interrupt fails the queries that wait for an unresponsive repository. PostgreSQL cannot cancel a query while it reads
// a file. Interrupt may be called concurrently with other methods.
func (s *Server) Interrupt() {
	if s.mounted != nil {
		s.mounted.Interrupt()
	}
}

const (
	// port appears only in the name of the socket.
	port = 5432
	// retryTimeout is how long a request is retried.
	retryTimeout = 10 * time.Second
)

// opening is the state of Run.
type opening struct {
	Request
	observer Observer
	config   backup.Config
	choice
	user sysuser.User
	dirs *workDirs
	// mounted is nil if the whole backup is fetched.
	mounted *lazy.FS
	// readErr is the latest error of the file system, or nil.
	readErr atomic.Pointer[error]
}

// Run recovers a backup, and calls use with its server. It then removes the server and its files. With Request.Keep,
// the data remains if use returns nil. The context of use is canceled before a disk fills up. The process must be ramd,
// which is the server's restore_command.
func Run(ctx context.Context, r Request, observer Observer, use func(context.Context, *Server) error) error {
	return (&opening{Request: r, observer: observer}).run(ctx, use)
}

func (o *opening) run(ctx context.Context, use func(context.Context, *Server) error) (err error) {
	if o.user, err = sysuser.LookUp(o.User); err != nil {
		return err
	}
	o.dirs = &workDirs{user: o.user}
	defer func() { err = errors.Join(err, o.dirs.remove(ctx)) }()
	if err := o.dirs.create(ctx, o.ScratchDir, o.Keep, o.observer); err != nil {
		return err
	}
	o.config = repositories.ConfigOf(o.Repository)
	o.config.Workers = o.Workers
	o.config.Headers = new(backup.HeaderCache)
	o.config.Retry = backup.Retry{
		For: cmp.Or(o.RetryFor, retryTimeout), Notify: func(err error) { o.observer.warn("%v; retrying", err) },
	}
	repository, err := backup.Open(ctx, o.config)
	if err != nil {
		return err
	}
	defer repository.Close()
	if o.choice, err = choose(ctx, repository, o.Request, o.observer); err != nil {
		return err
	}
	inst, err := o.instance()
	if err != nil {
		return fmt.Errorf("backup %s is of PostgreSQL %d (see --bin-dir): %w", o.entry.ID, o.entry.Version, err)
	}
	defer inst.Close()
	if o.observer.Chosen != nil {
		if err := o.observer.Chosen(o.entry, inst.Binaries()); err != nil {
			return err
		}
	}
	written := func() []string { return []string{o.dirs.data, o.dirs.cache} }
	return disks.WhileSpare(ctx, written, func(ctx context.Context) error { return o.serve(ctx, inst, use) })
}

func (o *opening) instance() (*instance.Instance, error) {
	config := instance.Config{
		Major: o.entry.Version, BinDir: cmp.Or(o.BinDir, o.NodeBinDir), User: o.User, DataDir: o.dirs.data,
		StateDir: o.dirs.control, Port: port, Logger: zerolog.Nop(),
		StallTimeout: math.MaxInt64, // the server may be idle for any time
	}
	inst, err := instance.Open(config)
	if errors.Is(err, program.ErrNoBinaries) && config.BinDir != o.BinDir {
		config.BinDir = o.BinDir
		return instance.Open(config)
	}
	return inst, err
}

// serve starts the server, calls use, and stops the server.
func (o *opening) serve(ctx context.Context, inst *instance.Instance, use func(context.Context, *Server) error) (err error) {
	if err := inst.PrepareStateDir(); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	fetch, release, err := o.fetcher(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, release()) }()
	started, err := o.recover(ctx, inst, fetch)
	if err != nil {
		return errors.Join(err, o.readError())
	}
	defer func() {
		cancel() // a process that waits for a download cannot be killed
		started.Kill()
	}()
	conn, err := connectToCatalogs(ctx, started, "")
	if err != nil {
		return errors.Join(err, o.readError())
	}
	login := conn.Config()
	err = allowConnections(ctx, conn, o.Database)
	session.Close(conn)
	if err != nil {
		return errors.Join(err, o.readError())
	}
	if err := o.preloadForExtensions(ctx, started); err != nil {
		return errors.Join(err, o.readError())
	}
	server := &Server{Copy: started, mounted: o.mounted, Ready: Ready{
		Host: inst.SocketDir(), Port: port, User: login.User, Database: login.Database, Recovered: started.Recovered,
	}}
	if o.Keep == "" {
		return use(ctx, server)
	}
	warnings, err := started.Isolate(ctx)
	if err != nil {
		return err
	}
	for _, warning := range warnings {
		o.observer.warn("%s", warning)
	}
	if err := use(ctx, server); err != nil {
		return err
	}
	if err := started.Release(ctx, login.User); err != nil {
		return err
	}
	return o.dirs.keep()
}

// preloadForExtensions adds the libraries of well-known extensions to the server, and warns of any library that it lacks.
func (o *opening) preloadForExtensions(ctx context.Context, started *recovery.Copy) error {
	// The catalogs of other databases would have to be downloaded, except for a copy that is kept.
	databases := []string{o.Database}
	if o.Keep != "" {
		databases = nil
	}
	libraryOf := func(extension string) string { return spec.Extension{Name: extension}.Library() }
	if err := started.PreloadFor(ctx, databases, libraryOf); err != nil {
		return err
	}
	if lacking := started.Recovered.Warnings; lacking != "" {
		o.observer.warn("%s", lacking)
	}
	return nil
}

// allowConnections reopens a database, which operators often close before they drop it. It ignores one that is absent,
// or that DROP DATABASE has already marked as invalid.
func allowConnections(ctx context.Context, conn *pgx.Conn, database string) error {
	const query = "SELECT EXISTS (SELECT FROM pg_database WHERE datname = $1::text AND NOT datallowconn AND datconnlimit <> -2)"
	var isClosed bool
	if err := conn.QueryRow(ctx, query, database).Scan(&isClosed); err != nil || !isClosed {
		return err
	}
	_, err := conn.Exec(ctx, "ALTER DATABASE "+pgx.Identifier{database}.Sanitize()+" ALLOW_CONNECTIONS true")
	return err
}

// readError returns the reason why the server could not access a file, or nil. PostgreSQL reports only an I/O error.
func (o *opening) readError() error {
	if err := o.readErr.Load(); err != nil {
		return *err
	}
	return nil
}

var errDamagedWAL = errors.New("the recovery needs this WAL; choose an earlier target or a later backup")

// recover fetches the backup, replays the archive up to the target, and starts the server.
func (o *opening) recover(ctx context.Context, inst *instance.Instance, fetch recovery.FetchFunc) (*recovery.Copy, error) {
	options := recovery.CopyOptions{
		Fetch: fetch, DownloadsReads: o.mounted != nil, NodeSettings: o.NodeSettings, Settings: o.Settings,
	}
	options.RecoveryOptions = recovery.RecoveryOptions{
		Target: o.target, Backup: o.entry.ID, BackupEnded: o.entry.Finished,
		AtLeast: pitr.MinRecoveredLSN(o.target, o.entry, o.window), Progress: o.reportReplay,
		Buffers: func() pg.Bytes { return pitr.BuffersBeside(o.NodeSettings, o.entry, o.end) },
	}
	if o.target.Kind == recovery.TargetImmediate {
		return inst.Recovery.StartCopy(ctx, options) // the backup has all the WAL
	}
	ramd, err := os.Executable()
	if err != nil {
		return nil, err
	}
	archive := wal.FetcherConfig{
		Open: o.reopen, CacheDir: filepath.Join(o.dirs.cache, "wal"), User: o.user, Logger: zerolog.Nop(),
		Workers: func() int { return cmp.Or(o.Workers, backup.DefaultWorkers()) },
	}
	replaying, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	isNeeded := pitr.NeededSegments(ctx, o.repository, o.entry, o.window, o.target)
	abortIfNeeded := func(damaged pg.WALFile) bool {
		if !isNeeded(damaged) {
			return false
		}
		abort(errDamagedWAL) // restore_command would retry for a minute
		return true
	}
	source, err := pitr.Serve(ctx, archive, cmp.Or(o.Ramd, ramd), filepath.Join(inst.SocketDir(), "wal.sock"), abortIfNeeded)
	if err != nil {
		return nil, err
	}
	options.RestoreCommand = source.RestoreCommand
	started, err := inst.Recovery.StartCopy(replaying, options)
	source.Close()
	if err != nil && context.Cause(replaying) == errDamagedWAL {
		err = errDamagedWAL
	}
	return started, o.explain(o.Request, source.Explain(err))
}

// reopen returns the chosen system of the repository, with connections of its own.
func (o *opening) reopen(ctx context.Context) (*backup.Repository, error) {
	repository, err := backup.Open(ctx, o.config)
	if err != nil {
		return nil, err
	}
	system, err := repository.System(ctx, o.repository.SystemID())
	if err != nil {
		repository.Close()
	}
	return system, err
}

func (o *opening) reportReplay(p recovery.RecoveryProgress) {
	start := o.entry.StartLSN
	p.Total = int64(o.end - start)
	p.Done = min(int64(max(p.LSN, start)-start), p.Total)
	if p.Replayed {
		p.Done = p.Total
	}
	o.observer.progress(p)
}
