package recovery

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// Workspace is the scratch directory with its temporary server, for callers that read a recovered backup. It is valid
// only during WithWorkspace, and is not safe for concurrent use.
type Workspace struct {
	dir     *scratchDir
	limit   pg.Bytes
	server  *tempServer // nil before Restore
	running bool
}

// ErrDiskLimit is returned when a Workspace needs more disk space than it may use.
var ErrDiskLimit = errors.New("the disk limit was reached")

const (
	// minFreeSpace is the free space below which work in a Workspace is canceled, because the node's own server shares
	// its disk.
	minFreeSpace = 256 * pg.MB
	// diskCheckInterval is the shortest time between two measurements of a Workspace.
	diskCheckInterval = 200 * time.Millisecond
)

// WithWorkspace calls use with the empty scratch directory, and removes the directory and its processes afterwards, as
// Verify does. It returns ErrScratchBusy if the directory is in use.
//
// If the directory occupies more than limit bytes, or its file system is nearly full, the context of use is canceled
// and WithWorkspace returns ErrDiskLimit. The space is measured periodically, so the limit can be exceeded briefly.
func (r *Recoverer) WithWorkspace(ctx context.Context, limit pg.Bytes, use func(context.Context, *Workspace) error) error {
	// The empty path selects the default scratch directory, next to the data directory.
	return r.useScratch(ctx, "", func(s *scratchDir) error {
		w := &Workspace{dir: s, limit: limit}
		defer w.kill()
		ctx, cancel := context.WithCancelCause(ctx)
		watched := make(chan struct{})
		go func() {
			defer close(watched)
			cancel(w.watchDisk(ctx))
		}()
		err := use(ctx, w)
		cancel(nil)
		<-watched
		if cause := context.Cause(ctx); err != nil && errors.Is(cause, ErrDiskLimit) {
			return cause
		}
		return err
	})
}

// watchDisk returns ErrDiskLimit as soon as CheckDisk does, or nil when ctx is done. It spends at most a tenth of its
// time measuring.
func (w *Workspace) watchDisk(ctx context.Context) error {
	for pause := diskCheckInterval; clock.Sleep(ctx, pause); {
		started := time.Now()
		if err := w.CheckDisk(0); err != nil {
			return err
		}
		pause = max(diskCheckInterval, 10*time.Since(started))
	}
	return nil
}

// CheckDisk returns ErrDiskLimit if the workspace has no room for the given number of additional bytes. Only the
// allocated blocks of sparse files count. It may be called concurrently with other methods.
func (w *Workspace) CheckDisk(more pg.Bytes) error {
	as, needed := w.dir.r.dir.User, more
	add := func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil // the server has removed it
		}
		if info, err := entry.Info(); err == nil {
			needed += pg.Bytes(info.Sys().(*syscall.Stat_t).Blocks) * 512
		}
		return nil
	}
	// growth has the additional bytes for each directory of the workspace.
	growth := map[string]pg.Bytes{w.dir.path: more}
	if wal := datadir.LinkedWAL(as, w.dir.data()); wal != "" {
		growth[wal] = 0
	}
	for dir := range growth {
		_ = as.Do(func() error { return filepath.WalkDir(dir, add) })
	}
	if needed > w.limit {
		return fmt.Errorf("%w: %s needs at least %s, and the limit is %s; raise --disk-limit, or choose another --node",
			ErrDiskLimit, w.dir.path, needed.Human(), w.limit.Human())
	}
	for dir, bytes := range growth {
		var stat syscall.Statfs_t
		if syscall.Statfs(dir, &stat) == nil && pg.Bytes(stat.Bavail)*pg.Bytes(stat.Bsize) < bytes+minFreeSpace {
			return fmt.Errorf("%w: less than %s would remain free on the file system of %s; free some space, or "+
				"choose another --node", ErrDiskLimit, minFreeSpace.Human(), dir)
		}
	}
	return nil
}

// Path returns the path of the scratch directory, in which the caller may create files.
func (w *Workspace) Path() string { return w.dir.path }

// DataDir returns the path of the temporary server's data directory.
func (w *Workspace) DataDir() string { return w.dir.data() }

// Clear kills the server and empties the directory. It returns an error if the files cannot be removed.
func (w *Workspace) Clear(ctx context.Context) error {
	w.kill()
	if err := w.dir.clear(ctx); err != nil {
		return err
	}
	return w.dir.prepare()
}

// Restore fetches a backup into the empty workspace and recovers it. The server is shut down afterwards. The arguments
// and errors are as in Verify, except that the default target is the end of all WAL.
func (w *Workspace) Restore(
	ctx context.Context, id pg.SystemID, fetch FetchFunc, o RecoveryOptions,
) (datadir.Recovered, error) {
	if err := o.check(); err != nil {
		return datadir.Recovered{}, err
	}
	w.server = w.dir.server("extract", o.Progress)
	recovered, err := w.dir.restore(ctx, w.server, id, fetch, o)
	// Replay of CREATE TABLESPACE is made to fail in a scratch directory.
	if err != nil && tablespaceDenied.MatchString(err.Error()) {
		err = fmt.Errorf("%w; a tablespace was created after the backup began, and the node's own server uses its location; "+
			"choose a later backup or an earlier target, or restore the backup as a new cluster", err)
	}
	if err != nil {
		return recovered, err
	}
	return recovered, w.CheckDisk(0)
}

// Connect opens a superuser session in a database of the restored server, which it starts if necessary. Triggers do not
// fire, and search_path is pg_catalog. The caller must close the session. Connect returns an error if the server does
// not start or rejects the connection.
func (w *Workspace) Connect(ctx context.Context, database string) (*pgx.Conn, error) {
	if !w.running {
		if err := w.server.start(ctx); err != nil {
			return nil, fmt.Errorf("start the recovered server: %w", err)
		}
		w.running = true
	}
	conn, err := w.server.session(ctx, database)
	if err != nil {
		return nil, err
	}
	if _, err := conn.Exec(ctx, "SET search_path = pg_catalog"); err != nil {
		return nil, errors.Join(err, conn.Close(ctx))
	}
	return conn, nil
}

// Reconfigure shuts the restored server down, and adds settings with which Connect starts it again. The caller must
// have closed its sessions. Reconfigure returns an error if the shutdown fails.
func (w *Workspace) Reconfigure(ctx context.Context, settings map[string]string) error {
	maps.Copy(w.server.settings, settings)
	if !w.running {
		return nil
	}
	w.running = false
	return w.server.stop(ctx)
}

func (w *Workspace) kill() {
	if w.running {
		w.server.process.Kill()
		w.running = false
	}
}
