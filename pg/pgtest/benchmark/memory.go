package benchmark

import (
	"time"

	"github.com/prometheus/procfs"
)

// memoryInterval is the sampling interval. Each sample takes 10 ms of CPU time away from a candidate that uses all
// processors.
const memoryInterval = 250 * time.Millisecond

// watchMemory samples the memory use of a process group until peak is called, which returns the highest value in kB.
// Shared memory is counted once. The peak that the kernel reports when a process exits cannot be used, because it
// includes the memory inherited from this process before the exec.
func watchMemory(group int) (peak func() int64) {
	end, result := make(chan struct{}), make(chan int64)
	go func() {
		tick := time.NewTicker(memoryInterval)
		defer tick.Stop()
		var highest int64
		for {
			select {
			case <-tick.C:
				highest = max(highest, groupMemory(group))
			case <-end:
				result <- highest
				return
			}
		}
	}()
	return func() int64 {
		close(end)
		return <-result
	}
}

// groupMemory returns the proportional set size of a process group. It ignores processes that exit meanwhile.
func groupMemory(group int) (kilobytes int64) {
	processes, _ := procfs.AllProcs()
	for _, p := range processes {
		if stat, err := p.Stat(); err == nil && stat.PGRP == group {
			memory, _ := p.ProcSMapsRollup()
			kilobytes += int64(memory.Pss >> 10)
		}
	}
	return kilobytes
}
