package restore

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/ident"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Options configures Fetch.
type Options struct {
	Repository *backup.Repository
	// Entry is the backup, from the repository's catalog.
	Entry backup.Entry
	// Dir becomes the data directory. It must be empty or absent, and its parent must exist. As an exception, it may
	// have pg_wal as a link to an empty directory, which then receives the WAL.
	Dir string
	// Resume allows Dir to have the files of an interrupted call for the same backup, but no others. Its tablespaces
	// keep their locations. The files are compared with the backup, so they need not have been flushed.
	Resume bool
	// Tablespace returns the new location of a tablespace: an absolute path outside Dir that is empty or absent. If
	// Tablespace is nil, the original locations are used.
	Tablespace func(backup.Tablespace) string
	// User is the system user that PostgreSQL runs as, and owns all restored files. The files are written with this
	// user's privileges even if the process runs as root, because file names and tablespace locations come from the
	// repository and are untrusted. The zero value is the process's own user.
	User sysuser.User
	// MakeTablespace creates a tablespace directory if it does not exist. If MakeTablespace is nil, the directory is
	// created with the privileges of User.
	MakeTablespace func(path string) error
	// Select, if not nil, chooses the files to restore by their path relative to the data directory, such as
	// "base/5/1259" or "pg_tblspc/16400/PG_18_202506291/5/16401". It may be called several times for a file, and
	// concurrently. Directories are always created.
	Select func(path string, size int64) Choice
	// Basis is the path of an older data directory, or empty. Blocks that have the same content and position there are
	// copied instead of downloaded. The directory is only read, and may be damaged, absent or in use by a server.
	Basis string
	// NoFlush omits the flush of the file systems, which also waits for the writes of all other processes.
	NoFlush bool
	// NeedsWriteBack, if not nil, is called after every 32 MB, never concurrently. If it reports true, the work pauses until
	// the open files have been written to disk in small steps. Blocks that wait for their neighbors otherwise stay in the
	// page cache.
	NeedsWriteBack func() bool
	// Workers determines the number of concurrent downloads, as in backup.Transfers.
	Workers int
	// Progress, if not nil, is called with the bytes written so far and the total, every 200 ms and once at the end. It
	// is never called concurrently.
	Progress func(done, total pg.Bytes)
	// Pace, if not nil, is called concurrently after about each megabyte with its size, and may delay the work. It must
	// return when ctx is done.
	Pace   func(ctx context.Context, bytes int) error
	Logger zerolog.Logger

	// linkedWAL is the target of the link pg_wal in Dir, or empty. Fetch sets it.
	linkedWAL string
}

func (o *Options) downloads() int { return backup.Transfers(o.Workers) }

// ErrNoSpace is returned when a file system has too little free space, usually before Fetch has written anything. The
// message includes the required and available bytes, if known.
var ErrNoSpace = errors.New("not enough free space")

// Fetch creates a data directory from a backup. Every file must match the size and CRC-32C that the backup lists, or
// the digests of its blocks. When Fetch returns nil, all files are durable, unless Options.NoFlush is set.
//
// PG_VERSION and the control file are written last, so PostgreSQL rejects a directory left by a failed or canceled
// call. The caller must remove such a directory, or continue with Options.Resume.
//
// The error may wrap backup.ErrDamaged (with the name of the object or file), backup.ErrKey, backup.ErrUnauthenticated,
// backup.ErrFormat, backup.ErrNotFound, backup.ErrUnavailable or ErrNoSpace.
func Fetch(ctx context.Context, o Options) error {
	if err := o.Entry.CheckUsable(); err != nil {
		return err
	}
	// Earlier versions of ram have listed in-place tablespaces too. They stay in the data directory.
	o.Entry.Tablespaces = slices.DeleteFunc(slices.Clone(o.Entry.Tablespaces), func(t backup.Tablespace) bool {
		return t.Location == fmt.Sprint("pg_tblspc/", t.OID)
	})
	o.linkedWAL, _ = o.User.Readlink(filepath.Join(o.Dir, "pg_wal")) // usually it does not exist
	started := time.Now()
	if err := fetchFiles(ctx, o); err != nil {
		return fmt.Errorf("backup %s: %w", o.Entry.ID, err)
	}
	o.Logger.Info().Str("backup", o.Entry.ID).Int64("bytes", o.Entry.Size).Dur("took", time.Since(started)).Msg("fetched a backup")
	return nil
}

// checkEntry verifies that a catalog entry refers only to its own objects and tablespaces. An attacker with write
// access to the repository may have modified the entry.
func checkEntry(e backup.Entry) error {
	if err := ident.ValidID(e.ID); err != nil {
		return err
	}
	known := map[uint32]bool{0: true, walOID: true}
	for _, t := range e.Tablespaces {
		if t.OID == 0 || known[t.OID] {
			return fmt.Errorf("%w: the catalog lists tablespace %d twice, or without an OID", backup.ErrDamaged, t.OID)
		}
		known[t.OID] = true
	}
	if name := backup.MapName(e.ID); !strings.HasPrefix(e.Map.Object, name+".") {
		return fmt.Errorf("%w: the catalog lists %q instead of %s", backup.ErrDamaged, e.Map.Object, name)
	}
	return nil
}

const progressInterval = 200 * time.Millisecond

// reportProgress calls report periodically until stop is called, and then once more.
func reportProgress(report func(done, total pg.Bytes), done *atomic.Int64, total int64) (stop func()) {
	if report == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var reporter sync.WaitGroup
	reporter.Go(func() {
		for more := true; more; {
			more = clock.Sleep(ctx, progressInterval)
			report(pg.Bytes(min(done.Load(), total)), pg.Bytes(total))
		}
	})
	return func() {
		cancel()
		reporter.Wait()
	}
}
