package pace

import (
	"syscall"
	"time"

	"github.com/prometheus/procfs"
)

// systemMeter is the meter of the running kernel.
type systemMeter struct{}

func (systemMeter) own() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// host omits the user time of processes with a low priority, such as the server of a verification. See proc_stat(5).
func (systemMeter) host() (busy time.Duration, processors int) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, 0
	}
	stat, err := proc.Stat()
	if err != nil {
		return 0, 0
	}
	total := stat.CPUTotal
	return time.Duration((total.User + total.System + total.IRQ + total.SoftIRQ) * float64(time.Second)), len(stat.CPU)
}
