package wal

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
)

const (
	// compressors is the largest number of files that are compressed concurrently. It is also the lowest value of the
	// limit on concurrent uploads.
	compressors = 4
	// maxUploads is the highest limit on concurrent uploads.
	maxUploads = 32
	// uploadMemory is the maximum buffer size of one upload, in bytes: three parts of a multipart upload, and the
	// chunks that are being compressed.
	uploadMemory = 28 << 20
	// totalMemory limits the buffers of all uploads, in bytes. It has room for compressors reservations of
	// uploadMemory.
	totalMemory = 128 << 20
)

// throttle adapts the number of concurrent uploads to the latency of the store, and limits their memory. It is safe for
// concurrent use.
//
// An upload reserves memory before it compresses its file, and releases most of that memory afterwards. If a
// reservation succeeds immediately, the other uploads must be waiting for responses, so the limit is raised by one.
// Otherwise compression or bandwidth is the bottleneck, and the limit is lowered by one.
type throttle struct {
	memory *semaphore.Weighted

	mu    sync.Mutex
	limit int
}

func newThrottle() *throttle {
	return &throttle{memory: semaphore.NewWeighted(totalMemory), limit: compressors}
}

// uploads returns the current limit on concurrent uploads.
func (t *throttle) uploads() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.limit
}

// reset sets the limit to its minimum, so that a failing store receives few requests.
func (t *throttle) reset() { t.adjust(-maxUploads) }

func (t *throttle) adjust(by int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit = min(max(t.limit+by, compressors), maxUploads)
}

// reserve waits for the memory of one upload. Unless it returns an error, the caller must release the reservation.
func (t *throttle) reserve(ctx context.Context) (reservation, error) {
	if t.memory.TryAcquire(uploadMemory) {
		t.adjust(+1)
		return reservation{t.memory, uploadMemory}, nil
	}
	t.adjust(-1)
	if err := t.memory.Acquire(ctx, uploadMemory); err != nil {
		return reservation{}, err
	}
	return reservation{t.memory, uploadMemory}, nil
}

// reservation is the memory of one upload. It is not safe for concurrent use.
type reservation struct {
	memory *semaphore.Weighted
	bytes  int64
}

// shrink reduces the reservation to twice the size of the encoded file, because its buffer grows by doubling.
func (r *reservation) shrink(size int64) {
	keep := min(2*size, r.bytes)
	r.memory.Release(r.bytes - keep)
	r.bytes = keep
}

func (r *reservation) release() { r.shrink(0) }
