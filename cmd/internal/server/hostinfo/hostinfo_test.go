package hostinfo

import (
	"os"
	"runtime"
	"testing"
	"testing/fstest"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestRead(t *testing.T) {
	files := fstest.MapFS{
		"loadavg": {Data: []byte("0.52 1.25 3.00 2/431 9912\n")},
		"meminfo": {Data: []byte("MemTotal:       16384 kB\nMemFree:            1 kB\nMemAvailable:    4096 kB\nHugePages_Total:       0\n")},
	}
	proc := t.TempDir()
	if err := os.CopyFS(proc, files); err != nil {
		t.Fatal(err)
	}
	disk := state.FileSystem{Contents: []state.DiskUse{state.UseData, state.UseWAL}, Size: 2 * pg.GB, Free: pg.GB}
	got, err := Read(proc, []state.FileSystem{disk})
	want := &api.HostInfo{
		CPUs: runtime.NumCPU(), Load: [3]float64{0.52, 1.25, 3}, MemoryBytes: 16 << 20, AvailableBytes: 4 << 20,
		Disks: []api.DiskInfo{{Contents: "data, WAL", SizeBytes: 2 << 30, FreeBytes: 1 << 30}},
	}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Error(err, diff)
	}
	if here, err := Read("/proc", nil); err != nil || here.MemoryBytes <= here.AvailableBytes || here.AvailableBytes == 0 {
		t.Errorf("this host: %+v, %v", here, err)
	}
	if _, err := Read(t.TempDir(), nil); err == nil {
		t.Error("no error for an empty /proc")
	}
}
