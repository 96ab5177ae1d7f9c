package backup

import (
	"cmp"
	"runtime"
)

// DefaultWorkers returns the number of workers of a host that sets none: one for each processor, from 2 to 32. With two,
// one worker computes while the other waits for a disk. The upper limit keeps the memory at about 1 GB.
func DefaultWorkers() int { return min(max(runtime.GOMAXPROCS(0), 2), 32) }

// Transfers returns the number of concurrent uploads or downloads for a number of workers, where zero means
// DefaultWorkers. Each worker has two, because a transfer mostly waits for the store.
func Transfers(workers int) int { return 2 * cmp.Or(workers, DefaultWorkers()) }

// minSmallReads hides the latency of a store even on a host with few workers. It needs about 40 MB.
const minSmallReads = 16

// SmallReads returns the number of concurrent requests for listings, indexes and the scans of WAL segments. Each needs
// at most a few megabytes, and mostly waits for the store.
func (r *Repository) SmallReads() int { return max(Transfers(r.workers), minSmallReads) }
