package prewarm

import (
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/hotset"
)

func TestMemoryIsTheLeastOfHostAndControlGroups(t *testing.T) {
	host := memory{spare: 300 << 10, total: 700 << 10}
	for name, tt := range map[string]struct {
		files map[string]string
		want  memory
	}{
		"no control groups": {nil, host},
		"version 2, with a limit on the parent": {map[string]string{
			"proc/self/cgroup": "0::/db.slice/ramd.service\n",
			"sys/fs/cgroup/db.slice/ramd.service/memory.max": "max\n",
			"sys/fs/cgroup/db.slice/memory.high":             "1000\n",
			"sys/fs/cgroup/db.slice/memory.current":          "900\n",
			"sys/fs/cgroup/db.slice/memory.stat":             "shmem 500\ninactive_file 20\nactive_file 3\n",
		}, memory{spare: 120, total: 123}},
		"version 1 in a container": {map[string]string{
			"proc/self/cgroup":                           "5:cpu:/x\n4:memory:/docker/1f\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "1000\n",
			"sys/fs/cgroup/memory/memory.usage_in_bytes": "1010\n",
			"sys/fs/cgroup/memory/memory.stat":           "total_inactive_file 20\ntotal_active_file 3\n",
		}, memory{spare: 20, total: 23}},
		"version 1 without a limit": {map[string]string{
			"proc/self/cgroup":                           "4:memory:/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n",
			"sys/fs/cgroup/memory/memory.stat":           "total_inactive_file 20000\n",
		}, host},
	} {
		root := fstest.MapFS{"proc/meminfo": {Data: []byte("MemFree: 100 kB\nInactive(file): 200 kB\nActive(file): 400 kB\n")}}
		for path, text := range tt.files {
			root[path] = &fstest.MapFile{Data: []byte(text)}
		}
		if got, err := readMemory(root); got != tt.want || err != nil {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, tt.want)
		}
	}
}

func TestEvictedBlocksAreReloadedSlowly(t *testing.T) {
	var b budget
	now := time.Now()
	for _, step := range []struct {
		after time.Duration
		want  int
	}{{0, 300}, {3 * time.Minute, 30}, {24 * time.Hour, 300}} {
		now = now.Add(step.after)
		b.refill(memory{spare: 400 << 20, total: 8 << 30}, now)
		loaded := 1
		for b.spend(1 << 20) {
			loaded++
		}
		if loaded != step.want {
			t.Errorf("after %s: loaded %d MB, want %d", step.after, loaded, step.want)
		}
	}
}

func TestPace(t *testing.T) {
	for name, tt := range map[string]struct {
		urgent bool
		size   pg.Bytes
		took   time.Duration
		want   time.Duration // for 1,000 reads
	}{
		"small reads": {size: 8 << 10, want: time.Second},
		"large reads": {size: 256 << 10, want: 6250 * time.Millisecond},
		"slow disk":   {size: 8 << 10, took: 5 * time.Millisecond, want: 10 * time.Second},
		"switchover":  {urgent: true, size: 8 << 10, want: time.Second / 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, began := pacer{urgent: tt.urgent}, time.Now()
			for range 1000 {
				time.Sleep(tt.took)
				if err := p.wait(t.Context(), hotset.Read{Size: tt.size, Took: tt.took}); err != nil {
					t.Fatal(err)
				}
			}
			if got := time.Since(began); got != tt.want {
				t.Errorf("%s: took %s, want %s", name, got, tt.want)
			}
		})
	}
}
