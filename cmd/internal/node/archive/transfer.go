package archive

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// exhaustedAfter is the number of requests for one segment which shows that replay cannot continue. PostgreSQL repeats
// a request once when it changes to a new timeline.
const exhaustedAfter = 3

// transfer serves a standby that replays the archive in a failover, and determines when it has reached the end. It is
// safe for concurrent use.
type transfer struct {
	serial    uint64 // of the assignment
	downloads *downloads

	mu sync.Mutex // guards the fields below
	// served has the files that PostgreSQL has received, the latest at servedAt. replaying is set until its next request.
	served    map[string]bool
	servedAt  time.Time
	replaying bool
	// requests counts the requests for each segment since the latest new file or error.
	requests  map[string]int
	exhausted bool
	problem   error
}

// newTransfer returns a transfer, whose downloads run until ctx is done or they are closed.
func newTransfer(ctx context.Context, serial uint64, open func(context.Context, string) (*os.File, error)) *transfer {
	return &transfer{
		serial: serial, downloads: newDownloads(ctx, open), servedAt: time.Now(),
		served: map[string]bool{}, requests: map[string]int{},
	}
}

// fetch serves one request of PostgreSQL. After requestLimit it returns errSlowArchive, and keeps the download for the
// next request.
func (t *transfer) fetch(name string) (*os.File, error) {
	t.endReplay()
	file, err := t.downloads.fetch(name, requestLimit)
	t.mu.Lock()
	defer t.mu.Unlock()
	f, _ := pg.ParseWALFile(name)
	switch {
	case t.downloads.ctx.Err() != nil:
		// The transfer was canceled, so the result shows nothing about the archive.
	case err != nil && !errors.Is(err, wal.ErrNotFound):
		// A failure does not show that the archive has ended.
		t.problem, t.exhausted = err, false
		clear(t.requests)
	case err == nil && !t.served[name]:
		t.served[name], t.servedAt, t.replaying = true, time.Now(), f.Kind == pg.WALSegment
		t.problem, t.exhausted = nil, false
		clear(t.requests)
	case f.Kind == pg.WALSegment:
		// The segment is missing, or was served before, so replay has not advanced.
		t.requests[name]++
		t.exhausted = t.exhausted || t.requests[name] >= exhaustedAfter
	}
	return file, err
}

// endReplay records that PostgreSQL has finished the segment that it received last.
func (t *transfer) endReplay() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.replaying {
		t.replaying, t.servedAt = false, time.Now()
	}
}

// addTo completes the agent's report. The replay position stands still while a large record is fetched or applied.
func (t *transfer) addTo(r *state.Report) {
	if r.Transfer == nil || r.Serial != t.serial {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	r.Transfer.Exhausted, r.Transfer.IdleFor = t.exhausted, min(r.Transfer.IdleFor, time.Since(t.servedAt))
	if t.replaying {
		r.Transfer.IdleFor = 0
	}
	if t.problem != nil && !t.exhausted {
		r.Transfer.Problem = t.problem.Error()
	}
}

// followTransfer begins or ends the transfer of an assignment. Calls must not overlap.
func (s *walService) followTransfer(a state.Assignment) {
	if t := s.transfer.Load(); t != nil && t.serial != a.Serial {
		s.transfer.Store(nil)
		t.downloads.close()
	}
	if a.FetchesFromArchive() && s.transfer.Load() == nil {
		s.transfer.Store(newTransfer(s.archive.env.Lifetime, a.Serial, (&latestHistory{service: s}).open))
	}
}

// latestHistory opens the files of the history that has been archived last. In a takeover, that may include timelines
// of the old site which the cluster state lacks. It is safe for concurrent use.
type latestHistory struct {
	service *walService

	mu      sync.Mutex
	history *wal.ClusterHistory // nil until it has been read
}

// open returns wal.ErrNotFound for a segment with abandoned WAL, after which a standby could not reach the later
// timelines.
func (l *latestHistory) open(ctx context.Context, name string) (*os.File, error) {
	history, err := l.read(ctx)
	if err != nil {
		return nil, err
	}
	file, err := l.service.fetcher.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		file.Close()
		return nil, err
	}
	if history.IsAbandoned(name, info.Size()) {
		file.Close()
		return nil, fmt.Errorf("%w: %s has WAL that a later timeline has abandoned", wal.ErrNotFound, name)
	}
	return file, nil
}

// read returns the history, or an error if the repository belongs to another cluster or to a rival takeover.
func (l *latestHistory) read(ctx context.Context) (none wal.ClusterHistory, _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.history != nil {
		return *l.history, nil
	}
	repository, err := l.service.repositories.Open(ctx, l.service.repository())
	if err != nil {
		return none, err
	}
	defer repository.Close()
	owner, err := repository.Owner(ctx)
	if err != nil {
		return none, fmt.Errorf("owner of the repository: %w", err)
	}
	rec := l.service.repositories.Record()
	// After a takeover, the repository may still belong to the Raft group of the old site.
	owns := func(g state.SupersededGroup) bool { return g.ClusterID == owner.ClusterID }
	if owner.ClusterID != rec.ClusterID && !slices.ContainsFunc(rec.Superseded, owns) {
		return none, fmt.Errorf("the repository belongs to cluster %s (%s)", owner.Cluster, owner.ClusterID)
	}
	// Zero selects the latest timeline in the repository.
	history, err := wal.ReadClusterHistory(ctx, repository, 0)
	if err != nil {
		return history, err
	}
	l.history = &history
	return history, nil
}
