package wal

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// ErrNotFound indicates that the repository is available but does not contain the file.
var ErrNotFound = errors.New("the archive does not have this file")

// FetcherConfig configures a Fetcher.
type FetcherConfig struct {
	// Open opens the repository. The Fetcher calls it before first use and again after errors, and closes the result.
	Open func(context.Context) (*backup.Repository, error)
	// CacheDir is the directory for fetched files, for the Fetcher's exclusive use. NewFetcher creates and empties it.
	// Its files are readable only by User.
	CacheDir string
	// User owns CacheDir. The zero value is ramd's own user.
	User sysuser.User
	// Shared is set if the command of RecoveryCommand takes prefetched segments out of CacheDir. User must then be
	// PostgreSQL's user. PostgreSQL then needs no request to ramd for them.
	Shared bool
	// Workers determines the number of segments that are prefetched.
	Workers Workers
	Logger  zerolog.Logger
}

// Fetcher fetches WAL files from a repository. While Run is running and segments are requested in
// order, it prefetches the next ones. Its methods are safe for concurrent use.
type Fetcher struct {
	cfg        FetcherConfig
	repository *repositoryCache
	// plans holds the latest plan that Run has not yet received. It has capacity 1; observe replaces a pending plan.
	plans chan plan

	mu         sync.Mutex
	sequence   sequence
	prefetches map[string]*prefetch // by file name
	hits       int                  // requests served from the cache
	// end is the first segment that a prefetch has not found, or empty. It limits only the prefetching.
	end string
}

// prefetch is a running or finished prefetch of one segment. If err is nil when done is closed, the segment is in the
// cache.
type prefetch struct {
	done chan struct{}
	err  error
}

// NewFetcher returns a Fetcher without accessing the repository. It returns an error if the cache directory cannot be
// created or emptied.
func NewFetcher(cfg FetcherConfig) (*Fetcher, error) {
	f := &Fetcher{cfg: cfg, repository: newRepositoryCache(cfg.Open), plans: make(chan plan, 1), prefetches: map[string]*prefetch{}}
	if err := recreateDir(cfg.User, cfg.CacheDir); err != nil {
		return nil, fmt.Errorf("cache of fetched WAL: %w", err)
	}
	return f, nil
}

// createTemp creates a file in the cache whose name is not that of a WAL file. The caller must close and remove it.
func (f *Fetcher) createTemp(name string) (file *os.File, path string, err error) {
	path = filepath.Join(f.cfg.CacheDir, name+"."+rand.Text())
	err = f.cfg.User.At(path, func(path string) (err error) {
		file, err = os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
		return err
	})
	return file, path, err
}

// Open fetches an archived file, verifies that its content matches its name, and returns it. The returned file is
// already unlinked, so closing it frees its space. Open returns ErrNotFound if the repository is available but does
// not contain the file. After any other error, it is unknown whether the file exists.
func (f *Fetcher) Open(ctx context.Context, name string) (*os.File, error) {
	parsed, err := pg.ParseWALFile(name)
	if err != nil {
		return nil, err
	}
	if parsed.Kind == pg.BackupHistoryFile { // never stored
		return nil, ErrNotFound
	}
	if parsed.Kind == pg.WALSegment {
		f.mu.Lock()
		// Record the segments that PostgreSQL has moved out of a shared cache, and then this request. Sequential
		// requests start the prefetching.
		f.observeTaken()
		f.observe(parsed)
		f.mu.Unlock()
		if file, err := f.openPrefetched(ctx, name); file != nil || err != nil {
			return file, err
		}
	}
	return f.openStored(ctx, name, parsed)
}

// openPrefetched returns a prefetched segment. It returns nil if there is none, or if prefetching has failed.
func (f *Fetcher) openPrefetched(ctx context.Context, name string) (*os.File, error) {
	f.mu.Lock()
	p := f.prefetches[name]
	f.mu.Unlock()
	if p == nil {
		return nil, nil
	}
	select {
	case <-p.done:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.err != nil || f.prefetches[name] != p { // it failed, or another request consumed it
		return nil, nil
	}
	delete(f.prefetches, name)
	f.hits++
	path := filepath.Join(f.cfg.CacheDir, name)
	file, err := f.cfg.User.OpenRegular(path)
	if err != nil {
		// The caller fetches the segment again. PostgreSQL may have taken it from a shared cache.
		return nil, nil
	}
	_ = f.cfg.User.Remove(path)
	return file, nil
}

// openStored fetches a file that was not prefetched.
func (f *Fetcher) openStored(ctx context.Context, name string, parsed pg.WALFile) (*os.File, error) {
	file, temp, err := f.createTemp(name)
	if err != nil {
		return nil, err
	}
	_ = f.cfg.User.Remove(temp)
	if err := f.copyStored(ctx, name, parsed, file); err != nil {
		file.Close()
		return nil, err
	}
	_, err = file.Seek(0, io.SeekStart)
	return file, err
}

// copyStored copies a file from the repository into to, and checks that its content matches its name.
func (f *Fetcher) copyStored(ctx context.Context, name string, parsed pg.WALFile, to *os.File) error {
	return f.repository.use(ctx, func(r *cachedRepository) error {
		if err := copyFromArchive(ctx, r, name, parsed, to); err != nil || parsed.Kind != pg.WALSegment {
			return err
		}
		return f.rememberSegment(name, to)
	})
}

// copyFromArchive is like Fetcher.copyStored for an open repository. It returns ErrNotFound if that lacks the file.
func copyFromArchive(ctx context.Context, r *cachedRepository, name string, parsed pg.WALFile, to *os.File) error {
	object, err := backup.WALName(name)
	if err != nil {
		return err
	}
	in, err := r.Read(ctx, object)
	if errors.Is(err, backup.ErrNotFound) {
		// A missing file ends a recovery, so first rule out an unmounted or foreign repository.
		if err := r.checkOwner(ctx); err != nil {
			return err
		}
		return ErrNotFound
	}
	if err != nil {
		return err
	}
	defer in.Close()
	// The limit keeps a forged object from filling the disk. The extra byte makes checkFile reject it.
	if _, err := io.Copy(to, io.LimitReader(in, maxSize(parsed)+1)); err != nil {
		return fmt.Errorf("fetch %s: %w", name, err)
	}
	if err := checkFile(to, parsed, r.owner.SystemID); err != nil {
		return fileError{fmt.Errorf("object %s: %w: its content does not match its name: %w", object, backup.ErrDamaged, err)}
	}
	return nil
}

// maxSize returns the maximum size in bytes of this kind of file.
func maxSize(f pg.WALFile) int64 {
	if f.Kind == pg.TimelineHistoryFile {
		return maxHistorySize
	}
	return 1 << 30
}

// rememberSegment records that a segment exists. Its size is needed to compute the names of the following segments.
func (f *Fetcher) rememberSegment(name string, file *os.File) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sequence.segmentSize = info.Size()
	if f.isPastEnd(name) {
		f.end = "" // the archive has grown, or continues on another timeline
	}
	return nil
}

// isPastEnd reports whether a segment is probably not archived yet. The caller holds mu.
func (f *Fetcher) isPastEnd(name string) bool { return f.end != "" && name >= f.end }
