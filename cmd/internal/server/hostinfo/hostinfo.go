// Package hostinfo reads the load and memory usage of a host from the kernel.
package hostinfo

import (
	"runtime"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/reconcile/state"
)

// Read returns the load and memory of a host together with the given disks. It returns an error if the proc file system
// at mountPoint cannot be read.
func Read(mountPoint string, disks []state.FileSystem) (*api.HostInfo, error) {
	proc, err := procfs.NewFS(mountPoint)
	if err != nil {
		return nil, err
	}
	load, err := proc.LoadAvg()
	if err != nil {
		return nil, err
	}
	memory, err := proc.Meminfo()
	if err != nil {
		return nil, err
	}
	info := &api.HostInfo{CPUs: runtime.NumCPU(), Load: [3]float64{load.Load1, load.Load5, load.Load15}, Disks: []api.DiskInfo{}}
	if memory.MemTotalBytes != nil && memory.MemAvailableBytes != nil {
		info.MemoryBytes, info.AvailableBytes = int64(*memory.MemTotalBytes), int64(*memory.MemAvailableBytes)
	}
	for _, f := range disks {
		info.Disks = append(info.Disks, api.DiskInfo{Contents: f.Uses(), SizeBytes: int64(f.Size), FreeBytes: int64(f.Free)})
	}
	return info, nil
}
