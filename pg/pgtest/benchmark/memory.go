package benchmark

import (
	"time"

	"github.com/prometheus/procfs"
)

// memoryInterval is the time between two samples. A sample needs 10 ms of CPU time, which a candidate
// that uses all processors would miss.
const memoryInterval = 250 * time.Millisecond

// watchMemory samples the memory of a process group until the returned function is called, which
// returns the highest value in kB. Shared memory counts once. (The value that the kernel reports at the
// end of a process cannot be used: it includes this process, before the exec.)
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

// groupMemory returns the memory of a process group. It ignores processes that have ended meanwhile.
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
