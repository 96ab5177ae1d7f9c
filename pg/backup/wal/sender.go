package wal

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/flock"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// sender sends files to one destination in the order of their names. A command receives one at a time, and a
// repository batches of segments.
type sender struct {
	cfg         ForwarderConfig
	destination Destination
	source      *repositoryCache
	target      *Archiver     // stores files in a repository; nil for a command
	woken       chan struct{} // capacity 1
	begun       atomic.Bool   // set once the destination is known to have a position

	// stepping is held during each step, and guards the fields of this group.
	stepping sync.Mutex
	draining bool      // the step belongs to drain
	listAt   time.Time // of the next listing
	unsaved  bool      // the stored position is outdated
	term     uint64    // in which position was read
	// batchLimit is the largest number of files in the next step. Zero means one.
	batchLimit int

	mu         sync.Mutex
	position   *position // nil until this primary has read it
	backlog    []waitingFile
	failure    string
	failedFrom time.Time
}

// waitingFile is a file that a destination lacks. A backlog is sorted by name.
type waitingFile struct {
	name     string
	archived time.Time
}

// idleInterval is how often an idle sender checks the node's role.
const idleInterval = time.Second

func newSender(cfg ForwarderConfig, d Destination) *sender {
	s := &sender{cfg: cfg, destination: d, source: newRepositoryCache(cfg.Open), woken: make(chan struct{}, 1)}
	s.cfg.Logger = cfg.Logger.With().Str("destination", d.Name).Logger()
	if d.URL != "" {
		s.target = newArchiver(ArchiverConfig{
			Open: func(ctx context.Context) (*backup.Repository, error) {
				return cfg.OpenDestination(ctx, d.Name, s.state().Last != "")
			},
			Dir: s.dir, User: cfg.User, Workers: cfg.Workers, Logger: s.cfg.Logger,
		})
	}
	return s
}

// tempDir is PostgreSQL's directory for temporary files, relative to the data directory. Backup tools and pg_rewind
// skip it, and the server empties it when it starts.
const tempDir = "base/pgsql_tmp"

// relativeDir returns the directory for the files that are being sent, which is laid out like pg_wal. It is inside the
// data directory, because pgBackRest's asynchronous mode reads nothing else.
func (s *sender) relativeDir() string {
	source := sha256.Sum256([]byte(s.cfg.URL)) // a previous archive may be drained meanwhile
	return fmt.Sprintf("%s/pgsql_tmp.ram-%s-%x", tempDir, s.destination.Name, source[:4])
}

func (s *sender) dir() string { return filepath.Join(s.cfg.DataDir(), s.relativeDir()) }

// run repeats step until ctx is done: immediately after a file was sent, with a backoff after an error, and otherwise
// when it is woken or idleInterval has passed.
func (s *sender) run(ctx context.Context) {
	defer s.close()
	for failures := 0; ; {
		s.stepping.Lock()
		sent, err := s.step(ctx)
		s.stepping.Unlock()
		if ctx.Err() != nil {
			return
		}
		s.record(err)
		if err != nil {
			clock.Sleep(ctx, backoff.Delay(minBackoff, maxBackoff, failures))
			failures++
			continue
		}
		if failures = 0; sent {
			continue
		}
		select {
		case <-ctx.Done():
		case <-s.woken:
		case <-time.After(idleInterval):
		}
	}
}

// close closes the repositories, which a later step opens again.
func (s *sender) close() {
	s.source.close()
	if s.target != nil {
		s.target.repository.close()
	}
}

// drain implements Forwarder.Drain.
func (s *sender) drain(ctx context.Context, maySend func() bool) error {
	s.stepping.Lock()
	defer s.stepping.Unlock()
	defer s.close()
	s.draining = true
	defer func() { s.draining = false }()
	s.listAt = time.Time{} // the last uploads may not have been announced
	for maySend() {
		if sent, err := s.step(ctx); !sent || err != nil {
			return err
		}
	}
	return ErrNoRole
}

func (s *sender) wake() {
	select {
	case s.woken <- struct{}{}:
	default:
	}
}

// step sends the first pending placeholder or else a batch of the backlog, and reports whether there was one. A
// file that the archive lacks is skipped and recorded as a gap, because waiting would block all later ones.
func (s *sender) step(ctx context.Context) (sent bool, err error) {
	if s.mayHaveSuccessor() {
		// Discard the cached state. With the term updated, the second check is true if this node may not send.
		s.mu.Lock()
		s.position = nil
		s.backlog = nil
		s.unsaved = false
		s.term = s.cfg.Term()
		s.mu.Unlock()
		if s.mayHaveSuccessor() {
			return false, nil
		}
	}
	ctx, cancel := context.WithTimeout(ctx, uploadTimeout)
	defer cancel()
	if err := s.save(ctx); err != nil {
		return false, err
	}
	if err := s.refresh(ctx); err != nil {
		return false, err
	}
	if s.commandRuns() {
		return false, errCommandRuns
	}
	if s.position != nil && len(s.position.Placeholders) > 0 {
		return true, s.sendPlaceholder(ctx)
	}
	batch := s.nextBatch()
	if len(batch) == 0 {
		return false, nil
	}
	return s.send(ctx, batch)
}

// nextBatch returns the first file of the backlog, and the segments that may be sent together with it.
func (s *sender) nextBatch() []waitingFile {
	s.mu.Lock()
	defer s.mu.Unlock()
	batch := s.backlog[:min(len(s.backlog), max(s.batchLimit, 1))]
	// A history file is sent alone, so that a destination has it before any segment of its timeline.
	if i := slices.IndexFunc(batch, func(w waitingFile) bool { return !isSegment(w.name) }); i >= 0 {
		batch = batch[:max(i, 1)]
	}
	return slices.Clone(batch)
}

// send sends a batch concurrently, and advances the position up to the first file that fails. It returns an error only
// for the first file of the batch. A later one that fails is the first of the next batch.
func (s *sender) send(ctx context.Context, batch []waitingFile) (sent bool, err error) {
	defer s.cleanUp(ctx)
	s.batchLimit = 1
	first := batch[0].name
	if err := s.prepareDir(); err != nil {
		return false, fmt.Errorf("read %s from the archive: %w", first, err)
	}
	sizes := make([]int64, len(batch))
	fetched, err := leadingSuccesses(len(batch), func(i int) (err error) {
		sizes[i], err = s.fetch(ctx, batch[i])
		return err
	})
	if errors.Is(err, ErrNotFound) {
		s.dequeue(first, func(p position) position { return s.withGap(p, first) })
		return true, s.save(ctx)
	} else if errors.Is(err, backup.ErrDamaged) {
		return false, fmt.Errorf("read %s from the archive: %w; replace that object with an intact copy, or delete it "+
			"and take new backups", first, err)
	} else if err != nil {
		return false, fmt.Errorf("read %s from the archive: %w", first, err)
	}
	// These are the unused timeline numbers before a history file. withSkipped queues their placeholders.
	skipped, err := s.skippedBefore(ctx, first)
	if err != nil {
		return false, fmt.Errorf("read the archive: %w", err)
	}
	delivered, err := leadingSuccesses(fetched, func(i int) error { return s.deliver(ctx, batch[i].name) })
	if err != nil {
		return false, fmt.Errorf("send %s: %w", first, err)
	}
	for i, w := range batch[:delivered] {
		s.dequeue(w.name, func(p position) position {
			missing := p.missingBefore(s.destination, w.name, sizes[i])
			if missing != "" && time.Since(w.archived) > maxDisorder {
				p = s.withGap(p, missing) // it was deleted before this primary listed the archive
			}
			return s.withSkipped(p, w.name, skipped).with(w.name, sizes[i])
		})
	}
	// A command expects its files one at a time.
	if s.target != nil && delivered == len(batch) && isSegment(first) {
		workers := s.cfg.Workers.count()
		// Batches grow gradually, so that a slow link does not run into uploadTimeout with each.
		s.batchLimit = min(2*delivered, backup.Transfers(workers), int(int64(workers)*workerDisk/sizes[0]))
	}
	// Some commands reject a file that they have, so the position is stored even if ramd is stopping.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	return true, s.save(ctx)
}

// leadingSuccesses calls f concurrently with 0 to count-1, and returns the lowest number for which f has failed, or else
// count. The error is that of f(0).
func leadingSuccesses(count int, f func(int) error) (int, error) {
	errs := make([]error, count)
	var calls sync.WaitGroup
	for i := range count {
		calls.Go(func() { errs[i] = f(i) })
	}
	calls.Wait()
	if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
		return i, errs[0]
	}
	return count, nil
}

// mayHaveSuccessor reports whether another primary may have advanced the position. The role alone does not show that,
// because the node can lose and regain it while a command hangs, or between two attempts.
func (s *sender) mayHaveSuccessor() bool {
	maySend := s.draining || s.cfg.Role() == Primary
	return !maySend || s.cfg.Term() != s.term
}

// maxDisorder is how much later than its successor a segment is expected to reach the archive at most.
const maxDisorder = time.Hour

// withGap logs that the destination does not receive a file, and returns the position that records this.
func (s *sender) withGap(p position, file string) position {
	s.cfg.Logger.Warn().Str("file", file).
		Msg("a WAL file is missing from the archive and cannot be sent; take a new backup for this destination")
	p.Gap = incident{file, time.Now()}
	return p
}

// save stores the position if it has changed, unless another primary has stored a later one.
func (s *sender) save(ctx context.Context) error {
	if !s.unsaved {
		return nil
	}
	err := s.source.use(ctx, func(r *cachedRepository) error {
		if s.mayHaveSuccessor() {
			if stored, err := readPosition(ctx, r.Repository, s.destination); err != nil || stored.last() > s.position.last() {
				return err
			}
		}
		return writePosition(ctx, r.Repository, s.destination, *s.position, backup.CreateOptions{})
	})
	s.unsaved = err != nil
	if s.unsaved {
		return fmt.Errorf("store the position in the archive: %w", err)
	}
	return nil
}

// refresh reads the position if it is unknown, and adds the files of the archive to the backlog if a listing is due.
func (s *sender) refresh(ctx context.Context) error {
	// Only a step assigns s.position, so it can read it without the mutex. A position that exists (begun) but is not in
	// memory is read without waiting for listAt.
	if (s.position != nil || !s.begun.Load()) && time.Now().Before(s.listAt) {
		return nil
	}
	err := s.source.use(ctx, func(r *cachedRepository) error {
		if s.position == nil {
			p, err := readPosition(ctx, r.Repository, s.destination)
			if errors.Is(err, backup.ErrNotFound) {
				s.begun.Store(false) // the next request of PostgreSQL creates it
				return nil
			} else if err != nil {
				return err
			}
			s.mu.Lock()
			s.position = &p // before the listing, so that no announced file is missed
			s.mu.Unlock()
			s.begun.Store(true)
		}
		return s.list(ctx, r.Repository)
	})
	if err != nil {
		s.listAt = time.Time{}
		return fmt.Errorf("read the archive: %w", err)
	}
	s.listAt = time.Now().Add(s.cfg.ListInterval)
	if s.position == nil {
		// The destination has no position yet, so look for it again soon.
		s.listAt = time.Now().Add(min(s.cfg.ListInterval, scanInterval))
	}
	return nil
}

// list adds the archived files that the destination lacks to the backlog.
func (s *sender) list(ctx context.Context, r *backup.Repository) error {
	histories, err := r.List(ctx, historyPrefix)
	if err != nil {
		return err
	}
	directories, err := r.Segments(ctx, "")
	for _, d := range directories {
		for _, segment := range d.Segments {
			s.enqueue(d.File(segment), time.UnixMicro(segment.At))
		}
	}
	for _, o := range histories {
		s.enqueue(path.Base(o.Name), o.At)
	}
	return err
}

func (s *sender) findWaiting(file string) (int, bool) {
	return slices.BinarySearchFunc(s.backlog, file, func(w waitingFile, file string) int { return strings.Compare(w.name, file) })
}

// enqueue adds a file of the archive to the backlog, if the destination is known to lack it.
func (s *sender) enqueue(file string, archived time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if i, found := s.findWaiting(file); !found && s.position != nil && s.position.lacks(s.destination, file) {
		s.backlog = slices.Insert(s.backlog, i, waitingFile{file, archived})
	}
}

// dequeue removes a file from the backlog, and changes the position at the same time.
func (s *sender) dequeue(file string, change func(position) position) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i, _ := s.findWaiting(file)
	s.backlog, s.position = slices.Delete(s.backlog, i, i+1), new(change(*s.position))
	s.unsaved = true
}

// errCommandRuns is returned while a command from before a restart still uses s.dir.
var errCommandRuns = errors.New("the previous archive_command is still running; end its process if it hangs")

// commandRuns reports whether a command holds the lock on s.dir; see ForwarderConfig.RunCommand.
func (s *sender) commandRuns() bool {
	dir, err := s.cfg.User.OpenDir(s.dir())
	if err != nil {
		return false
	}
	defer dir.Close()
	return errors.Is(flock.Lock(dir, 0), flock.ErrLocked)
}

// wasSent reports whether a command has succeeded for a file in s.dir.
func (s *sender) wasSent(file string) bool {
	_, err := s.cfg.User.Lstat(filepath.Join(s.dir(), file+SentSuffix))
	return err == nil
}

// cleanUp removes s.dir, unless the sender is being stopped, which leaves a command running.
func (s *sender) cleanUp(ctx context.Context) {
	if !errors.Is(ctx.Err(), context.Canceled) {
		_ = s.removeDir() // prepareDir reports a lasting failure
	}
}

// removeDir removes s.dir, except for the marks of files that are still pending. Such a mark is the only evidence that a
// command has succeeded after the previous sender stopped. Its file need not be the next one, because files are archived
// out of order.
func (s *sender) removeDir() error {
	entries, _ := s.cfg.User.ReadDir(s.dir()) // the removal reports an unreadable directory
	var marks []string
	for _, entry := range entries {
		if file, isMark := strings.CutSuffix(entry.Name(), SentSuffix); isMark && s.isPending(file) {
			marks = append(marks, filepath.Join(s.dir(), entry.Name()))
		}
	}
	err := s.cfg.User.RemoveExcept(s.dir(), sysuser.Keep{Paths: marks})
	if len(marks) > 0 && errors.Is(err, sysuser.ErrInUse) {
		return nil
	}
	return err
}

// isPending reports whether a file is in the backlog, or is a placeholder that has yet to be sent.
func (s *sender) isPending(file string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, isWaiting := s.findWaiting(file)
	return isWaiting || slices.Contains(s.position.Placeholders, file)
}

// prepareDir makes s.dir ready for copies of files.
func (s *sender) prepareDir() error {
	as := s.cfg.User
	parent := filepath.Dir(s.dir())
	_, err := as.Lstat(parent)
	if err != nil { // PostgreSQL creates it on demand
		err = as.MakeDir(parent)
	}
	return cmp.Or(err, s.removeDir(), as.MakeDir(s.dir()), as.MakeDir(statusDir(s.dir())))
}

// fetch copies a file from the archive to s.dir, and returns its size. It returns ErrNotFound if the archive lacks it.
func (s *sender) fetch(ctx context.Context, w waitingFile) (size int64, err error) {
	as := s.cfg.User
	to := filepath.Join(s.dir(), w.name)
	var file *os.File
	if err := as.At(to, func(to string) (err error) {
		file, err = os.OpenFile(to, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
		return err
	}); err != nil {
		return 0, err
	}
	defer file.Close()
	parsed, _ := pg.ParseWALFile(w.name)
	err = s.source.use(ctx, func(r *cachedRepository) error {
		// A cluster that has lost the repository to another one must not send that cluster's WAL.
		if err := r.checkOwner(ctx); err != nil {
			return err
		}
		if err := copyFromArchive(ctx, r, w.name, parsed, file); err != nil || parsed.Kind != pg.TimelineHistoryFile {
			return err
		}
		// The modification time of a history file passes the time at which its timeline began on to a repository.
		began, err := readBegan(ctx, r.Repository, parsed.Timeline)
		if began.IsZero() {
			began = w.archived
		}
		return cmp.Or(err, as.At(to, func(to string) error { return os.Chtimes(to, began, began) })) // for storeBegan
	})
	if err != nil {
		return 0, err
	}
	info, err := file.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// deliver passes a file in s.dir to the destination.
func (s *sender) deliver(ctx context.Context, name string) error {
	if s.target != nil {
		return s.target.store(ctx, name, s.cfg.Workers.compressors())
	}
	if s.wasSent(name) {
		return nil // by a command that has outlived the previous sender
	}
	// Asynchronous archivers ignore their argument, and send the files that have this status beside it.
	if err := s.cfg.User.CreateFlag(filepath.Join(statusDir(s.dir()), name+readySuffix)); err != nil {
		return err
	}
	return s.cfg.RunCommand(ctx, filepath.Join(s.relativeDir(), name))
}

// record records the result of a step, and logs a change.
func (s *sender) record(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err != nil && s.failure == "":
		s.failure, s.failedFrom = err.Error(), time.Now()
		s.cfg.Logger.Warn().Err(err).Msg("sending WAL to a further destination is failing; retrying")
	case err != nil:
		s.failure = err.Error()
	case s.failure != "":
		// Without a position, the node has stopped sending, which is not a recovery.
		if s.position != nil {
			s.cfg.Logger.Info().Dur("failed_for", time.Since(s.failedFrom)).Msg("sending WAL to a further destination works again")
		}
		s.failure, s.failedFrom = "", time.Time{}
	}
}

func (s *sender) state() DestinationState {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := DestinationState{Name: s.destination.Name, Backlog: len(s.backlog), Error: s.failure, ErrorSince: s.failedFrom}
	if s.position != nil {
		state.Last = s.position.last()
		state.Gap = s.position.Gap.recent()
		state.Jump = s.position.Jump.recent()
		state.Backlog += len(s.position.Placeholders)
	}
	if len(s.backlog) > 0 {
		state.Oldest = max(0, time.Since(s.backlog[0].archived))
	}
	return state
}
