package wal

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/ramhq/ram/pg/backup"
)

// Workers returns the current number of workers of a node, which is at least 1. It must not block. A nil Workers stands
// for backup.DefaultWorkers.
type Workers func() int

func (w Workers) count() int {
	if w == nil {
		return backup.DefaultWorkers()
	}
	return w()
}

// compressors returns the number of chunks of one file that may be compressed concurrently.
func (w Workers) compressors() int { return min(w.count(), maxCompressors) }

// maxRequests returns the highest limit on concurrent uploads or reads. Only small objects reach it, and their requests
// do little but wait for a response.
func (w Workers) maxRequests() int { return min(16*w.count(), 256) }

// Sizes of buffers, in bytes.
const (
	// workerMemory is each worker's share of the buffers. The garbage collector lets the heap grow to over twice as much.
	workerMemory = 12 << 20
	// chunkMemory is for the chunks that one upload is compressing.
	chunkMemory = maxCompressors << 20
	// partMemory is for the encoded content of one upload: three parts of a multipart upload.
	partMemory = 3 * partSize
	partSize   = 8 << 20
	// readMemory is for the comparison of a stored file with a local one.
	readMemory = 3 << 20
)

// maxCompressors is the number of chunks in a segment of ram's default size.
const maxCompressors = 4

// throttle adapts the number of concurrent uploads to the latency of the store, and limits the memory of uploads and
// reads. It is safe for concurrent use.
//
// An upload reserves memory before it compresses its file, and releases the unused part afterwards. If a reservation
// succeeds immediately, the other uploads must be waiting for responses, so the limit is raised by one. Otherwise
// compression or bandwidth is the bottleneck, and the limit is lowered by one.
type throttle struct {
	workers Workers

	mu         sync.Mutex
	limit      int
	memory     *semaphore.Weighted
	memorySize int64
}

// uploads returns the current limit on concurrent uploads.
func (t *throttle) uploads() int { return t.adjust(0) }

// reset sets the limit to its minimum, so that a failing store receives few requests.
func (t *throttle) reset() { t.adjust(-t.workers.maxRequests()) }

// adjust changes the limit within the range for the current number of workers, and returns it.
func (t *throttle) adjust(by int) int {
	lowest, highest := backup.Transfers(t.workers.count()), t.workers.maxRequests()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit = min(max(t.limit+by, lowest), highest)
	return t.limit
}

// pool returns the memory for the current number of workers. Earlier reservations return theirs to the previous pool.
func (t *throttle) pool() *semaphore.Weighted {
	// Even a single worker must be able to make the largest reservation.
	size := max(int64(t.workers.count())*workerMemory, partMemory+chunkMemory)
	t.mu.Lock()
	defer t.mu.Unlock()
	if size != t.memorySize {
		t.memory, t.memorySize = semaphore.NewWeighted(size), size
	}
	return t.memory
}

// reserveUpload waits for the memory to upload a file of size bytes. Unless it returns an error, the caller must release
// the reservation, and must make no other before that.
func (t *throttle) reserveUpload(ctx context.Context, size int64) (reservation, error) {
	r := reservation{t.pool(), uploadBuffers(size) + chunkMemory}
	if r.memory.TryAcquire(r.bytes) {
		t.adjust(+1)
		return r, nil
	}
	t.adjust(-1)
	return r, r.memory.Acquire(ctx, r.bytes)
}

// reserveRead is like reserveUpload, for reading a file back.
func (t *throttle) reserveRead(ctx context.Context) (reservation, error) {
	r := reservation{t.pool(), readMemory}
	return r, r.memory.Acquire(ctx, r.bytes)
}

// uploadBuffers returns the memory that the upload of size encoded bytes holds. The first buffer grows by doubling.
func uploadBuffers(size int64) int64 {
	wholeParts := (size + partSize - 1) / partSize * partSize
	return min(2*size, wholeParts, partMemory)
}

// reservation is the memory of one upload or read. It is not safe for concurrent use.
type reservation struct {
	memory *semaphore.Weighted
	bytes  int64
}

// shrink reduces the reservation to the buffers of an encoded file of size bytes.
func (r *reservation) shrink(size int64) {
	keep := min(uploadBuffers(size), r.bytes)
	r.memory.Release(r.bytes - keep)
	r.bytes = keep
}

func (r *reservation) release() { r.shrink(0) }
