package wal

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
)

const (
	// prefetchWindow is the number of segments to prefetch, and prefetchWorkers the number fetched concurrently.
	prefetchWindow, prefetchWorkers = 8, 4
	// maxPrefetchBytes limits the total size of the prefetched segments. At least one segment is always prefetched.
	maxPrefetchBytes = 128 << 20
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
	s.last, s.requestedAt = f, now
	return s.segmentSize > 0 && last.Kind == pg.WALSegment && last.Timeline == f.Timeline &&
		f.Number(s.segmentSize) == last.Number(s.segmentSize)+1
}

// next returns the names of the segments to prefetch after the last requested one.
func (s *sequence) next(window int) []string {
	window = min(window, max(1, int(maxPrefetchBytes/s.segmentSize)))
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

// observe records a request and, if requests are sequential, sends a new plan to Run.
func (f *Fetcher) observe(segment pg.WALFile) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.sequence.continuedBy(segment, time.Now()) {
		return
	}
	size := f.sequence.segmentSize
	p := plan{current: pg.SegmentName(segment.Timeline, segment.Number(size), size), next: f.sequence.next(prefetchWindow)}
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
	tick := time.NewTicker(idleTimeout / 6)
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

// startAll assigns queued segments to idle workers.
func (p *prefetcher) startAll(ctx context.Context) {
	for len(p.queue) > 0 && p.running < prefetchWorkers {
		name := p.queue[0]
		p.queue = p.queue[1:]
		started := &prefetch{done: make(chan struct{})}
		p.mu.Lock()
		_, exists := p.prefetches[name]
		skip := exists || p.sequence.passed(name)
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
		if p.prefetches[name] == started {
			delete(p.prefetches, name)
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
	file, err := os.CreateTemp(f.cfg.CacheDir, name+".*")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name()) // has no effect after the rename
	if err := cmp.Or(f.copyStored(ctx, name, parsed, file), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), filepath.Join(f.cfg.CacheDir, name))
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
		if slices.Contains(keep, name) {
			continue
		}
		select {
		case <-p.done:
			delete(f.prefetches, name)
			_ = os.Remove(filepath.Join(f.cfg.CacheDir, name))
		default:
		}
	}
}
