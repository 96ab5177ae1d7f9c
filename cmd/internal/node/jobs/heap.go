package jobs

import (
	"runtime/debug"
	"sync"
)

// jobGCPercent replaces GOGC while a job runs. By default, the heap grows to twice the memory in use. Most of a job's memory
// is in buffers without pointers, so more frequent collections cost little.
const jobGCPercent = 25

// heap limits the memory that the garbage collector adds to that of jobs. It is safe for concurrent use.
type heap struct {
	mu        sync.Mutex
	jobs      int
	gcPercent int // the setting from before the first of the running jobs
}

// beginJob returns the function to call when the job has ended.
func (h *heap) beginJob() (end func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.jobs++; h.jobs == 1 {
		h.gcPercent = debug.SetGCPercent(jobGCPercent)
	}
	return h.endJob
}

func (h *heap) endJob() {
	h.mu.Lock()
	if h.jobs--; h.jobs == 0 {
		debug.SetGCPercent(h.gcPercent)
	}
	h.mu.Unlock()
	// A job needs much more memory than ramd needs otherwise.
	debug.FreeOSMemory()
}
