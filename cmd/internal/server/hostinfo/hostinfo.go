// Package hostinfo reads from the kernel how busy a host is.
package hostinfo

import (
	"fmt"
	"io/fs"
	"runtime"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// Read returns what a host has, from the files of its /proc and the file systems that ramd has reported.
func Read(proc fs.FS, disks []state.FileSystem) (*api.HostInfo, error) {
	info := &api.HostInfo{CPUs: runtime.NumCPU(), Disks: []api.DiskInfo{}}
	load, err := fs.ReadFile(proc, "loadavg")
	if err != nil {
		return nil, err
	}
	if _, err := fmt.Sscan(string(load), &info.Load[0], &info.Load[1], &info.Load[2]); err != nil {
		return nil, fmt.Errorf("/proc/loadavg: %w", err)
	}
	memory, err := fs.ReadFile(proc, "meminfo")
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(memory)) {
		to := map[string]*int64{"MemTotal:": &info.MemoryBytes, "MemAvailable:": &info.AvailableBytes}
		var name string
		var kilobytes int64
		if _, err := fmt.Sscan(line, &name, &kilobytes); err == nil && to[name] != nil {
			*to[name] = kilobytes * int64(pg.KB)
		}
	}
	for _, f := range disks {
		info.Disks = append(info.Disks, api.DiskInfo{Holds: f.Uses(), SizeBytes: int64(f.Size), FreeBytes: int64(f.Free)})
	}
	return info, nil
}
