package wal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Role is a node's role in WAL archiving.
type Role int

// Archiving roles.
const (
	// NoRole means that the node's role in the cluster is unconfirmed, for example because the primary has no valid
	// lease. The node neither uploads files nor reports them as archived.
	NoRole Role = iota
	// Primary uploads files. It is normally the role of the PostgreSQL primary.
	Primary
	// Standby reads back the files that the primary has archived. It uploads only those that are damaged or were skipped.
	Standby
	// Stopping means that the server is shutting down, which PostgreSQL's archiver must not delay.
	Stopping
	// ExternalPrimary is a primary whose files another tool archives. The Archiver only marks complete files that have
	// no status as ready, which PostgreSQL would do before it removes them, and the placeholders of skipped timelines.
	ExternalPrimary
)

// Errors returned by Push. Each message describes what happens next.
var (
	// ErrStopping is returned while the server shuts down. It makes PostgreSQL's archiver exit immediately.
	ErrStopping = errors.New("the server is shutting down; the file is archived after the next start")
	// ErrNotYetArchived is returned on a standby while the primary has not archived the file.
	ErrNotYetArchived = errors.New("the primary has not archived this file yet; PostgreSQL will try again")
	// ErrNoRole is returned while the node's role is NoRole.
	ErrNoRole = errors.New("the role of this node in the cluster is not confirmed at the moment; PostgreSQL will try again")
	// ErrContentMismatch is returned if the repository has a file with the same name but different content.
	ErrContentMismatch = errors.New("the repository has a file with this name and different content")
	// ErrNotReady is returned by PushBatch for a file that the node's own server is not waiting to archive.
	ErrNotReady = errors.New("the server that ramd manages has not marked this file as ready; " +
		"if this server is a copy of it, restart the copy with archive_mode = off")
	// ErrClosed is returned once Run has stopped.
	ErrClosed = errors.New("ramd is shutting down; PostgreSQL will try again")
)

// ArchiverConfig configures an Archiver.
type ArchiverConfig struct {
	// Open opens the repository and verifies that it belongs to this cluster. The Archiver calls it before first use
	// and again after errors, and closes the result.
	Open func(context.Context) (*backup.Repository, error)
	// Dir returns the path of the server's pg_wal.
	Dir func() string
	// Role returns the node's current role. It is polled every 25 ms while Push waits.
	Role func() Role
	// MarkerDir is the directory for marker files, which the command returned by ArchiveCommand checks. A marker is an
	// empty file with the name of a WAL file. It shows that the WAL file was archived before PostgreSQL requested that.
	// The directory is for the Archiver's exclusive use. If MarkerDir is empty, no markers are written.
	MarkerDir string
	// User is PostgreSQL's system user, which owns MarkerDir. The zero value is ramd's own user.
	User sysuser.User
	// Wake, if not nil, wakes PostgreSQL's archiver, which sleeps for a minute after three failures. It is called when a
	// file has become durable that PostgreSQL has not requested, unless its last request succeeded. It must not block.
	Wake func()
	// Forwarder, if not nil, sends the files that a primary has stored to further destinations.
	Forwarder *Forwarder
	// StandbyReadsBack reports whether a standby also has the files, and reads them back from the repository before it
	// releases them. Otherwise, or if it is nil, a primary does so itself.
	StandbyReadsBack func() bool
	// ShortOfSpace, if not nil, reports whether pg_wal is nearly full. A stored file that cannot be read back promptly is
	// then released nevertheless, after a call of Unread.
	ShortOfSpace func() bool
	Unread       func(file string, cause error)
	// Workers determines the number of concurrent requests to the repository, and their memory.
	Workers Workers
	// Wait is how long a standby waits for the primary before Push returns ErrNotYetArchived. Zero means five seconds.
	Wait time.Duration
	// Batch is the longest time by which PushBatch delays a success. Zero means one second.
	Batch  time.Duration
	Logger zerolog.Logger
}

// Archiver stores WAL files durably in a repository. It uploads files only while Run is running. Its methods are safe
// for concurrent use.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html#BACKUP-ARCHIVING-WAL.
type Archiver struct {
	cfg         ArchiverConfig
	repository  *repositoryCache
	throttle    *throttle
	requests    chan pushRequest
	done        chan struct{}    // closed by Run
	newTimeline chan struct{}    // capacity 1; signaled by the first Push, and by that of a history file
	requested   atomic.Bool      // set by the first Push, which shows that archive_mode is not off
	awake       atomic.Bool      // set if the last Push succeeded, or Wake was called since
	offer       placeholderOffer // only queueMissing uses it
	// uploaded has the names of the files that this Archiver has stored, and has yet to read back.
	uploaded sync.Map
	// lastReply is the time of the last success of PushBatch, or nil.
	lastReply atomic.Pointer[time.Time]

	mu sync.Mutex
	// status contains the results of archiving; its backlog fields are unused. failedFile is the file that caused the
	// error in status.
	status     State
	failedFile string
}

// pushRequest is a request from PostgreSQL to archive a file.
type pushRequest struct {
	file    string
	role    Role       // Primary or Standby
	overdue bool       // a standby has waited for ArchiverConfig.Wait
	reply   chan error // capacity 1
	// batchUntil is set if the file is already archived. The request then only waits, at most until that time.
	batchUntil time.Time
}

const (
	rolePollInterval = 25 * time.Millisecond
	// uploadTimeout limits the upload of one file, in case the connection hangs.
	uploadTimeout = 10 * time.Minute
)

// NewArchiver returns an Archiver without accessing the repository. It removes stale marker files, and returns an error
// if cfg.MarkerDir cannot be recreated.
func NewArchiver(cfg ArchiverConfig) (*Archiver, error) {
	if cfg.Wait == 0 {
		cfg.Wait = 5 * time.Second
	}
	if cfg.Batch == 0 {
		cfg.Batch = time.Second
	}
	// Markers from a previous run may refer to another server or repository.
	if err := recreateDir(cfg.User, cfg.MarkerDir); err != nil {
		return nil, fmt.Errorf("marker files of archived WAL: %w", err)
	}
	return newArchiver(cfg), nil
}

func newArchiver(cfg ArchiverConfig) *Archiver {
	return &Archiver{
		cfg: cfg, repository: newRepositoryCache(cfg.Open), throttle: &throttle{workers: cfg.Workers},
		requests: make(chan pushRequest), done: make(chan struct{}), newTimeline: make(chan struct{}, 1),
	}
}

// recreateDir replaces a directory with an empty one. It does nothing if dir is empty.
func recreateDir(as sysuser.User, dir string) error {
	if dir == "" {
		return nil
	}
	if err := as.RemoveAll(dir); err != nil {
		return err
	}
	return as.MakeDir(dir)
}

// Push archives a file in pg_wal, given by its base name, and returns nil once the file is durable in the repository.
// Before uploading, it verifies that the file belongs to this system and that its content matches its name. Backup
// history files, and timeline history files without entries, are accepted but not stored. So is an invalid or
// conflicting file that the server's history has superseded. A standby accepts every superseded file, and those that no
// backup needs.
//
// Depending on the node's role, Push may return ErrNotYetArchived, ErrNoRole or ErrStopping. It returns
// ErrContentMismatch if the repository has a conflicting file, and ErrClosed once Run has stopped. After an error the
// upload may continue in the background, and the next Push of the file uses its result.
func (a *Archiver) Push(ctx context.Context, file string) error {
	f, err := pg.ParseWALFile(file)
	if err != nil {
		return err
	}
	// Recovery reads no backup history files. A history file without entries only reserves a skipped timeline number.
	if f.Kind == pg.BackupHistoryFile || a.onlyReserves(f) {
		return nil
	}
	// Make queueMissing look for files that PostgreSQL does not request, as a crash or a promotion can leave them.
	if !a.requested.Swap(true) || f.Kind == pg.TimelineHistoryFile {
		select {
		case a.newTimeline <- struct{}{}:
		default:
		}
	}
	err = a.push(ctx, file)
	a.awake.Store(err == nil)
	a.recordPush(file, err)
	return err
}

// push uploads a file on a primary, and on a standby waits for a limited time until the file may be released. It starts
// over whenever the role changes. waited carries the time spent as a standby across such changes.
func (a *Archiver) push(ctx context.Context, file string) error {
	var waited time.Duration
	for {
		var err error
		switch a.cfg.Role() {
		case Primary:
			err = a.pushAsPrimary(ctx, file)
		case Standby:
			waited, err = a.confirm(ctx, file, waited)
		case Stopping:
			return ErrStopping
		default:
			return ErrNoRole
		}
		if !errors.Is(err, errRoleChanged) {
			return err
		}
	}
}

func (a *Archiver) pushAsPrimary(ctx context.Context, file string) error {
	if err := a.beginForwarding(ctx, file); err != nil {
		return err
	}
	return a.request(ctx, pushRequest{file: file, role: Primary})
}

// beginForwarding makes new destinations begin with the oldest file that PostgreSQL has yet to archive. If it has run
// the command of a destination until now, that command has received exactly the earlier ones. A destination is a
// further repository or an archive_command to which the Forwarder sends archived files.
func (a *Archiver) beginForwarding(ctx context.Context, requested string) error {
	// begun is also true if there is no Forwarder.
	if a.cfg.Forwarder.begun() {
		return nil
	}
	ready, err := readyFiles(a.cfg.User, a.cfg.Dir())
	if err != nil {
		return err
	}
	return a.repository.use(ctx, func(r *cachedRepository) error {
		return a.cfg.Forwarder.begin(ctx, r.Repository, slices.Min(append(ready, requested)))
	})
}

// errRoleChanged interrupts a wait when the node's role changes. Push then starts over.
var errRoleChanged = errors.New("the node's role in the cluster has changed")

// request submits a request to Run and waits for the result.
func (a *Archiver) request(ctx context.Context, request pushRequest) error {
	request.reply = make(chan error, 1)
	select {
	case a.requests <- request:
	case <-a.done:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	tick := time.NewTicker(rolePollInterval)
	defer tick.Stop()
	for {
		select {
		case err := <-request.reply:
			return err
		case <-a.done:
			return ErrClosed
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
			if a.cfg.Role() != request.role {
				return errRoleChanged
			}
		}
	}
}
