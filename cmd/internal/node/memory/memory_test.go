package memory

import (
	"testing"
	"testing/fstest"
)

func TestMemoryIsTheLeastOfHostAndControlGroups(t *testing.T) {
	host := Available{Spare: 300 << 10, Total: 700 << 10, Limit: 900 << 10}
	for name, tt := range map[string]struct {
		files map[string]string
		want  Available
	}{
		"no control groups": {nil, host},
		"version 2, with a limit on the parent": {map[string]string{
			"proc/self/cgroup": "0::/db.slice/ramd.service\n",
			"sys/fs/cgroup/db.slice/ramd.service/memory.max": "max\n",
			"sys/fs/cgroup/db.slice/memory.high":             "1000\n",
			"sys/fs/cgroup/db.slice/memory.current":          "900\n",
			"sys/fs/cgroup/db.slice/memory.stat":             "shmem 500\ninactive_file 20\nactive_file 3\n",
		}, Available{Spare: 120, Total: 123, Limit: 1000}},
		"version 1 in a container": {map[string]string{
			"proc/self/cgroup":                           "5:cpu:/x\n4:memory:/docker/1f\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "1000\n",
			"sys/fs/cgroup/memory/memory.usage_in_bytes": "1010\n",
			"sys/fs/cgroup/memory/memory.stat":           "total_inactive_file 20\ntotal_active_file 3\n",
		}, Available{Spare: 20, Total: 23, Limit: 1000}},
		"version 1 without a limit": {map[string]string{
			"proc/self/cgroup":                           "4:memory:/\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712\n",
			"sys/fs/cgroup/memory/memory.stat":           "total_inactive_file 20000\n",
		}, host},
	} {
		const meminfo = "MemTotal: 900 kB\nMemFree: 100 kB\nInactive(file): 200 kB\nActive(file): 400 kB\n"
		root := fstest.MapFS{"proc/meminfo": {Data: []byte(meminfo)}}
		for path, text := range tt.files {
			root[path] = &fstest.MapFile{Data: []byte(text)}
		}
		if got, err := Read(root); got != tt.want || err != nil {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, tt.want)
		}
	}
}
