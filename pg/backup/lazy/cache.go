package lazy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strconv"
	"sync"
	"time"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
)

const (
	// chunkSize is about the number of bytes that an object store sends in the time of one round trip.
	chunkSize = 1 << 20
	// minDownloads is the limit of concurrent downloads on a host with few workers. Its read-ahead hides 30 ms of latency at
	// 500 MB/s.
	minDownloads = 10
	// readAheadStep is the number of chunks that share a download ahead of a sequential reader.
	readAheadStep = 4
	// packsPerDownload is the number of packs that a download reads at once.
	packsPerDownload = 6
	// packsPerCatalogs replaces packsPerDownload for catalogs, which are scattered over all packs.
	packsPerCatalogs = 16
	// The cache holds cachedReadAheads times the read-ahead, so that no chunk is evicted before its reader has reached it.
	cachedReadAheads = 4
	// interruptDelay lets a working store complete its downloads, so that PostgreSQL cancels the query as usual.
	interruptDelay = 2 * time.Second
)

// limits bound the resources of a cache.
type limits struct {
	downloads int   // concurrent ones, which determine the memory
	readAhead int64 // chunks that are downloaded ahead of a sequential reader
	size      int64 // bytes on disk
}

// limitsOf returns the limits for Options.Workers and Options.CacheSize.
func limitsOf(o Options) limits {
	// One reader takes half of the downloads, and leaves the others for random reads.
	const chunksPerDownload = readAheadStep / 2
	const bytesPerChunk = cachedReadAheads * chunkSize
	l := limits{downloads: max(backup.Transfers(o.Workers), minDownloads)}
	l.size = max(int64(o.CacheSize), minDownloads*chunksPerDownload*bytesPerChunk)
	l.readAhead = min(int64(l.downloads)*chunksPerDownload, l.size/bytesPerChunk)
	return l
}

// source is a file of the backup, with the state of its read-ahead. cache.mu guards that state.
type source struct {
	blocks.File
	catalogs *catalogs // nil unless the file is one of them
	last     int64     // the chunk that was read last
	ahead    int64     // the number of chunks to download after it
}

// catalogs are the system catalogs of a database. A session reads dozens of them in turn, so their first chunks are
// downloaded together.
type catalogs struct {
	pending []*source // emptied by the first read
}

func (c *catalogs) add(s *source) {
	s.catalogs = c
	c.pending = append(c.pending, s)
}

// isCatalog guesses from its name whether a file is a system catalog, or is needed to find one.
func isCatalog(f blocks.File) bool {
	const firstNormalOID = 16384
	name := path.Base(f.Path)
	if number, err := strconv.Atoi(name); err == nil {
		return number < firstNormalOID
	}
	return name == "PG_VERSION" || name == "pg_filenode.map"
}

// chunkID identifies a chunk by its position in a file.
type chunkID struct {
	source *source
	number int64
}

// size returns the bytes in the chunk. It is not positive beyond the end of the file.
func (id chunkID) size() int64 { return min(chunkSize, id.source.Size-id.number*chunkSize) }

// chunk is one download of a chunk.
type chunk struct {
	chunkID
	path string
	done chan struct{}
	err  error // valid once done is closed
	// interrupted is closed when readers must no longer wait for done.
	interrupted <-chan struct{}
}

// await waits for the download, and reports whether it has ended.
func (c *chunk) await() bool {
	select {
	case <-c.done:
	case <-c.interrupted:
	}
	// Both channels may be closed.
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// cache downloads chunks into files, and evicts the oldest. It is safe for concurrent use.
type cache struct {
	fs        *FS
	limits    limits
	ctx       context.Context // of all downloads
	cancel    context.CancelFunc
	slots     chan struct{}
	downloads sync.WaitGroup

	mu     sync.Mutex
	chunks map[chunkID]*chunk // those that are stored or being downloaded
	stored []*chunk           // oldest first
	size   int64              // of stored
	// interrupted is that of new chunks.
	interrupted chan struct{}
}

func newCache(ctx context.Context, m *FS) *cache {
	c := &cache{fs: m, limits: limitsOf(m.options), chunks: map[chunkID]*chunk{}, interrupted: make(chan struct{})}
	c.slots = make(chan struct{}, c.limits.downloads)
	c.ctx, c.cancel = context.WithCancel(ctx)
	return c
}

// close cancels the downloads, and waits for them.
func (c *cache) close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.downloads.Wait()
}

// interrupt implements FS.Interrupt. The downloads continue, because the kernel repeats a failed read, which would
// otherwise wait for a new one.
func (c *cache) interrupt() {
	c.mu.Lock()
	defer c.mu.Unlock()
	current := c.interrupted
	c.interrupted = make(chan struct{})
	time.AfterFunc(interruptDelay, func() { close(current) })
}

// read fills p with verified bytes of one chunk. Errors are not cached, so a later read can succeed.
func (c *cache) read(s *source, p []byte, offset int64) error {
	for {
		found, isOwn := c.request(chunkID{s, offset / chunkSize})
		if found == nil {
			return c.ctx.Err()
		}
		if !found.await() {
			return fmt.Errorf("read %s from the backup: interrupted, and the repository has not responded yet", s.Path)
		}
		if found.err != nil && isOwn {
			return fmt.Errorf("read %s from the backup: %w", s.Path, found.err)
		}
		// An earlier download may have failed because of another chunk, or of an outage that has ended.
		if found.err != nil {
			continue
		}
		stored, err := c.open(found)
		if errors.Is(err, errEvicted) {
			continue
		}
		if err != nil {
			return err
		}
		_, err = stored.ReadAt(p, offset%chunkSize)
		return errors.Join(err, stored.Close())
	}
}

var errEvicted = errors.New("the chunk was evicted")

func (c *cache) open(downloaded *chunk) (*os.File, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.chunks[downloaded.chunkID] != downloaded {
		return nil, errEvicted
	}
	return c.fs.open(downloaded.path)
}

// request returns a chunk, and starts the downloads of it and of those that will probably be read next. isOwn reports
// whether it has started a download for that chunk alone. The result is nil if the cache is closed.
func (c *cache) request(id chunkID) (found *chunk, isOwn bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() != nil {
		return nil, false
	}
	s := id.source
	if s.catalogs != nil {
		var first []chunkID
		for _, catalog := range s.catalogs.pending {
			first = append(first, chunkID{catalog, 0})
		}
		s.catalogs.pending = nil
		c.start(packsPerCatalogs, first...)
	}
	isOwn = c.chunks[id] == nil
	c.start(packsPerDownload, id)
	switch id.number {
	case s.last, s.last - 1:
		// The kernel's concurrent requests for a sequential reader arrive in any order.
	case s.last + 1:
		s.last, s.ahead = id.number, min(2*s.ahead+1, c.limits.readAhead)
		c.readAhead(s)
	default:
		s.last, s.ahead = id.number, 0
	}
	return c.chunks[id], isOwn
}

// readAhead starts the downloads of the whole steps within the read-ahead of a file. The caller holds c.mu.
func (c *cache) readAhead(s *source) {
	var step []chunkID
	for number := s.last + 1; number <= s.last+s.ahead; number++ {
		step = append(step, chunkID{s, number})
		if number%readAheadStep == 0 {
			c.start(packsPerDownload, step...)
			step = nil
		}
	}
}

// start begins one download of the chunks that exist and are not yet in the cache. The caller holds c.mu.
func (c *cache) start(workers int, ids ...chunkID) {
	var missing []*chunk
	for _, id := range ids {
		if c.chunks[id] == nil && id.size() > 0 {
			c.chunks[id] = &chunk{chunkID: id, path: c.fs.newPath(), done: make(chan struct{}), interrupted: c.interrupted}
			missing = append(missing, c.chunks[id])
		}
	}
	if len(missing) > 0 {
		c.downloads.Go(func() { c.finish(missing, c.download(missing, workers)) })
	}
}

func (c *cache) download(chunks []*chunk, workers int) error {
	c.slots <- struct{}{}
	defer func() { <-c.slots }()
	var requests []blocks.Request
	for _, next := range chunks {
		to, err := c.fs.create(next.path)
		if err != nil {
			return err
		}
		defer to.Close()
		start := next.number * chunkSize
		request := blocks.Request{File: next.source.File, To: io.NewOffsetWriter(to, -start)}
		for at := start; at < start+next.size(); at += blocks.Size {
			request.Blocks = append(request.Blocks, uint32(at/blocks.Size))
		}
		requests = append(requests, request)
	}
	return c.fs.options.Backup.Read(c.ctx, requests, workers)
}

// finish records the result of a download.
func (c *cache) finish(chunks []*chunk, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, next := range chunks {
		next.err = err
		close(next.done)
		if err != nil {
			c.discard(next)
			continue
		}
		c.stored = append(c.stored, next)
		c.size += next.size()
	}
	for c.size > c.limits.size {
		c.discard(c.stored[0])
		c.size -= c.stored[0].size()
		c.stored = c.stored[1:]
	}
}

func (c *cache) discard(old *chunk) {
	delete(c.chunks, old.chunkID)
	_ = c.fs.options.User.Remove(old.path) // a failed download may not have created it
}
