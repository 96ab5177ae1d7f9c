package wal

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

const (
	// takenInterval is how often a shared cache is checked for the segments that PostgreSQL has taken.
	takenInterval = 25 * time.Millisecond
	// workerDisk is the disk space in bytes that each worker may use for the segments that it prefetches or forwards.
	workerDisk = 16 << 20
	// minPrefetchBytes is the disk space for prefetched segments if that of the workers is less.
	minPrefetchBytes = 128 << 20
	// idleTimeout is how long prefetched segments are kept after the last request.
	idleTimeout = 30 * time.Second
)

// sequence detects sequential segment requests.
type sequence struct {
	segmentSize int64 // zero until the first segment is fetched
	last        pg.WALFile
	requestedAt time.Time // time of the last request
}

// continuedBy records a request. It reports whether the requested segment follows the previous one.
func (s *sequence) continuedBy(f pg.WALFile, now time.Time) bool {
	last := s.last
	s.last = f
	s.requestedAt = now
	sameTimeline := last.Kind == pg.WALSegment && last.Timeline == f.Timeline
	return s.segmentSize > 0 && sameTimeline && f.Number(s.segmentSize) == last.Number(s.segmentSize)+1
}

// next returns the names of the segments to prefetch after the last requested one: at least one, and at most window, or
// as many as fit into the disk space of the workers.
func (s *sequence) next(window, workers int) []string {
	space := max(minPrefetchBytes, int64(workers)*workerDisk)
	window = min(window, max(1, int(space/s.segmentSize)))
	names := make([]string, window)
	for i := range names {
		names[i] = pg.SegmentName(s.last.Timeline, s.last.Number(s.segmentSize)+1+uint64(i), s.segmentSize)
	}
	return names
}

// passed reports whether the last request was for the named segment or a later one on its timeline.
func (s *sequence) passed(name string) bool {
	f, err := pg.ParseWALFile(name)
	return err == nil && f.Timeline == s.last.Timeline && f.Number(s.segmentSize) <= s.last.Number(s.segmentSize)
}

// plan is the desired content of the cache: the requested segment and those that follow it.
type plan struct {
	current string
	next    []string
}

// limits returns the number of segments to prefetch, and the number to fetch concurrently.
func (f *Fetcher) limits() (window, downloads int) {
	downloads = backup.Transfers(f.cfg.Workers.count())
	if f.cfg.Shared {
		// An operator is waiting for this recovery. With two workers, this hides 100 ms of latency at 300 MB/s.
		return 6 * downloads, 2 * downloads
	}
	return 2 * downloads, downloads
}

// observeTaken records the segments that have left a shared cache as requests. The caller holds mu.
func (f *Fetcher) observeTaken() {
	for f.cfg.Shared && len(f.prefetches) > 0 {
		name := f.sequence.next(1, 1)[0]
		p := f.prefetches[name]
		if p == nil || !p.isDone() {
			return
		}
		if _, err := f.cfg.User.Lstat(filepath.Join(f.cfg.CacheDir, name)); err == nil {
			return
		}
		delete(f.prefetches, name)
		segment, _ := pg.ParseWALFile(name)
		f.observe(segment)
	}
}

func (p *prefetch) isDone() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// observe records a request and, if requests are sequential, sends a new plan to Run. The caller holds mu.
func (f *Fetcher) observe(segment pg.WALFile) {
	if !f.sequence.continuedBy(segment, time.Now()) {
		return
	}
	size := f.sequence.segmentSize
	window, _ := f.limits()
	next := f.sequence.next(window, f.cfg.Workers.count())
	p := plan{current: pg.SegmentName(segment.Timeline, segment.Number(size), size), next: next}
	select {
	case <-f.plans: // discard the pending plan
	default:
	}
	f.plans <- p // never blocks, because only observe sends, and it holds the mutex
}

// prefetcher is the state of Fetcher.Run. Only its goroutine uses it.
type prefetcher struct {
	*Fetcher
	queue    []string
	running  int
	finished chan error
}

// Run prefetches segments until ctx is done. It then waits for running transfers, empties the cache and returns nil. It
// must be called only once.
func (f *Fetcher) Run(ctx context.Context) error {
	p := &prefetcher{Fetcher: f, finished: make(chan error)}
	defer f.repository.close()
	defer f.discardExcept(nil)
	defer p.awaitAll()
	interval := idleTimeout / 6
	if f.cfg.Shared {
		interval = takenInterval
	}
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case plan := <-f.plans:
			f.discardExcept(append(slices.Clone(plan.next), plan.current))
			p.queue = plan.next
		case err := <-p.finished:
			p.running--
			if err != nil { // the end of the WAL, or the repository is unavailable
				p.queue = nil
			}
		case <-tick.C:
			f.mu.Lock()
			f.observeTaken()
			f.mu.Unlock()
			if f.idle() {
				p.queue = nil
				f.discardExcept(nil)
			}
		}
		p.startAll(ctx)
	}
}

func (p *prefetcher) awaitAll() {
	for range p.running {
		<-p.finished
	}
}

// startAll starts the downloads of queued segments, as far as the limit allows.
func (p *prefetcher) startAll(ctx context.Context) {
	_, downloads := p.limits()
	for len(p.queue) > 0 && p.running < downloads {
		name := p.queue[0]
		p.queue = p.queue[1:]
		started := &prefetch{done: make(chan struct{})}
		p.mu.Lock()
		_, exists := p.prefetches[name]
		skip := exists || p.sequence.passed(name) || p.isPastEnd(name)
		if !skip {
			p.prefetches[name] = started
		}
		p.mu.Unlock()
		if skip {
			continue
		}
		p.running++
		go func() { p.finished <- p.run(ctx, name, started) }()
	}
}

// run prefetches one segment.
func (p *prefetcher) run(ctx context.Context, name string, started *prefetch) error {
	defer close(started.done)
	started.err = p.writeCache(ctx, name)
	if started.err != nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		// A failure is not cached, because the segment may be archived later.
		if p.prefetches[name] == started {
			delete(p.prefetches, name)
		}
		if errors.Is(started.err, ErrNotFound) && !p.isPastEnd(name) {
			p.end = name
		}
	}
	return started.err
}

// writeCache fetches a segment to the cache. The segment appears there when it is complete.
func (f *Fetcher) writeCache(ctx context.Context, name string) error {
	parsed, err := pg.ParseWALFile(name)
	if err != nil {
		return err
	}
	file, temp, err := f.createTemp(name)
	if err != nil {
		return err
	}
	defer f.cfg.User.Remove(temp) // has no effect after the rename
	err = f.fillCacheFile(ctx, name, parsed, file)
	if err := cmp.Or(err, file.Close()); err != nil {
		return err
	}
	return f.cfg.User.Rename(temp, filepath.Join(f.cfg.CacheDir, name))
}

// fillCacheFile copies a stored segment to file. It fails for a segment that must not be in a shared cache.
func (f *Fetcher) fillCacheFile(ctx context.Context, name string, parsed pg.WALFile, file *os.File) error {
	if err := f.copyStored(ctx, name, parsed, file); err != nil {
		return err
	}
	if !f.cfg.Shared {
		return nil
	}
	// A first page from an earlier timeline shows a switchpoint. Such a segment must pass through ramd's client, which
	// also stores it under that timeline's name. Zero skips the check of the system identifier.
	if header, _ := readHeader(file, parsed, 0); header.timeline != parsed.Timeline {
		return errors.New("a segment with a switchpoint must be requested") // see RecoveryCommand
	}
	return nil
}

func (f *Fetcher) idle() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Since(f.sequence.requestedAt) > idleTimeout
}

// discardExcept deletes all cached segments except those in keep. Segments still being fetched remain until a later
// call.
func (f *Fetcher) discardExcept(keep []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, p := range f.prefetches {
		if p.isDone() && !slices.Contains(keep, name) {
			delete(f.prefetches, name)
			_ = f.cfg.User.Remove(filepath.Join(f.cfg.CacheDir, name))
		}
	}
}
