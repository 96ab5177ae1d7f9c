package pitr

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance/recovery"
)

// Names of the sources, which can run concurrently. Each has a socket and a cache in the run directory.
const (
	RestoreService = "recover"
	StageService   = "stage"
	ScratchService = "scratch" // verifications
)

// CacheDir returns the directory in which the named Source stores the WAL that it has fetched.
func CacheDir(env *local.Environment, name string) string {
	return filepath.Join(env.RunDir(), name+"-cache")
}

// Source serves the WAL of any repository to a server that recovers from a backup.
type Source struct {
	// RestoreCommand is the restore_command for the recovering server.
	RestoreCommand string

	cancel context.CancelFunc
	done   chan struct{} // closed when its goroutine has exited
	// fetchErr is the error for a required file that could not be served, or nil.
	fetchErr atomic.Pointer[fileError]
}

// Explain adds to a recovery error the reason why a file could not be served. PostgreSQL only reports the file's name.
func (s *Source) Explain(err error) error {
	if rejected := s.fetchErr.Load(); err != nil && rejected != nil {
		return fmt.Errorf("%w: %w", *rejected, err)
	}
	return err
}

// NewSource starts a Source, which the caller must close. needed reports whether the recovery requires
// a segment from the archive. Any other segment is treated as missing if it is damaged or not authentic: either the
// backup contains it, or it lies beyond the target or the end of the archive.
func NewSource(
	ctx context.Context, env *local.Environment, server *local.Server, name, repository string, system pg.SystemID,
	needed func(pg.WALFile) bool,
) (*Source, error) {
	from := env.Repositories
	from.System = system
	user, err := server.PostgresUser()
	if err != nil {
		return nil, err
	}
	archive := wal.FetcherConfig{
		Open:     func(ctx context.Context) (*backup.Repository, error) { return from.Open(ctx, repository) },
		CacheDir: CacheDir(env, name), User: user, Workers: env.Workers, Logger: env.Log,
	}
	return Serve(ctx, archive, env.Executable(), filepath.Join(env.RunDir(), name+".sock"), needed)
}

// Serve is like NewSource, but needs no node. ramd is the path of that program.
func Serve(
	ctx context.Context, archive wal.FetcherConfig, ramd, socket string, needed func(pg.WALFile) bool,
) (*Source, error) {
	archive.Shared = true
	fetcher, err := wal.NewFetcher(archive)
	if err != nil {
		return nil, err
	}
	s := &Source{RestoreCommand: wal.RecoveryCommand(ramd, socket, archive.CacheDir), done: make(chan struct{})}
	fetch := func(ctx context.Context, name string) (*os.File, error) {
		file, err := fetcher.Open(ctx, name)
		if !errors.Is(err, backup.ErrUnauthenticated) && !errors.Is(err, backup.ErrKey) && !errors.Is(err, backup.ErrDamaged) {
			return file, err
		}
		if segment, _ := pg.ParseWALFile(name); segment.Kind == pg.WALSegment && !needed(segment) {
			archive.Logger.Warn().Err(err).Msg("skipping an unusable archive file that the recovery does not need")
			return nil, wal.ErrNotFound
		}
		s.fetchErr.Store(&fileError{err, name})
		return nil, err
	}
	service, err := wal.Listen(wal.ServiceConfig{
		Socket: socket, User: archive.User, Fetch: fetch, Logger: archive.Logger,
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
			archive.Logger.Warn().Err(err).Msg("stopped serving WAL from the repository; the recovery may fail")
		}
	}()
	return s, nil
}

// Close stops serving WAL, and waits until the source has stopped.
func (s *Source) Close() {
	s.cancel()
	<-s.done
}

// NeededSegments returns a function that reports whether a recovery must get a segment from the archive. PostgreSQL
// reads ahead, so it also requests segments after its target. The function is only called for damaged segments; the
// first call reads the WAL to find the target.
func NeededSegments(ctx context.Context, r *backup.Repository, e backup.Entry, window wal.RecoveryWindow,
	target recovery.Target,
) func(pg.WALFile) bool {
	neededUpTo := sync.OnceValue(func() pg.LSN {
		if goal := (wal.Target{LSN: target.LSN, Time: target.Time}); goal != (wal.Target{}) {
			// The zero sets no time limit.
			if chain, err := wal.VerifyChain(ctx, r, e, window, goal, 0); err == nil && chain.Reached {
				return chain.To
			}
		}
		return window.To
	})
	return func(segment pg.WALFile) bool {
		end := segment.StartLSN(e.SegmentSize) + pg.LSN(e.SegmentSize)
		return end > e.StopLSN && end <= window.To && end <= neededUpTo()
	}
}
