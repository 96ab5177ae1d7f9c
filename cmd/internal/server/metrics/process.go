package metrics

import (
	"os"
	"runtime"
	"runtime/metrics"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// AddProcess adds the usual metrics of a process written in Go. Those whose source cannot be read are left out.
func AddProcess(page *Page, started time.Time) {
	set := page.With()
	var usage syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &usage) == nil {
		set.Counter("process_cpu_seconds_total", "Time that the process has used of all processors, in seconds.", seconds(usage.Utime)+seconds(usage.Stime))
	}
	if text, err := os.ReadFile("/proc/self/statm"); err == nil {
		for i, pages := range strings.Fields(string(text)) {
			n, _ := strconv.ParseFloat(pages, 64)
			switch i {
			case 0:
				set.Gauge("process_virtual_memory_bytes", "Virtual memory of the process.", n*float64(os.Getpagesize()))
			case 1:
				set.Gauge("process_resident_memory_bytes", "Memory of the process that is in RAM.", n*float64(os.Getpagesize()))
			}
		}
	}
	if files, err := os.ReadDir("/proc/self/fd"); err == nil {
		set.Gauge("process_open_fds", "Open file descriptors.", float64(len(files)))
	}
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) == nil {
		set.Gauge("process_max_fds", "The greatest number of open file descriptors.", float64(limit.Cur))
	}
	set.Gauge("process_start_time_seconds", "When the process started, in seconds since 1970.", float64(started.UnixMilli())/1000)
	page.With("version", runtime.Version()).Gauge("go_info", "The version of Go that built the program.", 1)
	addRuntime(set)
}

func seconds(t syscall.Timeval) float64 { return time.Duration(t.Nano()).Seconds() }

func addRuntime(set Set) {
	samples := []metrics.Sample{
		{Name: "/sched/goroutines:goroutines"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/gc/heap/allocs:bytes"},
		{Name: "/gc/cycles/total:gc-cycles"},
	}
	metrics.Read(samples)
	value := func(i int) float64 {
		if samples[i].Value.Kind() != metrics.KindUint64 {
			return 0 // another version of Go may lack it
		}
		return float64(samples[i].Value.Uint64())
	}
	set.Gauge("go_goroutines", "Goroutines that exist.", value(0))
	set.Gauge("go_memstats_alloc_bytes", "Memory of objects on the heap, those included that were not freed yet.", value(1))
	set.Gauge("go_memstats_sys_bytes", "Memory that Go has got from the system.", value(2))
	set.Counter("go_memstats_alloc_bytes_total", "Memory that was allocated on the heap since the start.", value(3))
	set.Counter("go_gc_cycles_total", "Garbage collections since the start.", value(4))
}
