package prewarm

import (
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/hotset"
)

// megabytes returns a set with the first blocks of a file.
func megabytes(n int) hotset.Set {
	blocks := slices.Repeat(hotset.Bitmap{0xff}, 16*n)
	return hotset.Set{BlockSize: 8192, Files: []hotset.File{{Path: "base/5/20000", Buffered: blocks}}}
}

func TestWhenSharedBuffersAreFilled(t *testing.T) {
	const skips, examines, fills = "skips", "examines", "fills"
	type step struct {
		hot, allocated  int // in megabytes, of a pool of 1,000
		replayed        pg.LSN
		pid             int
		databases       []string
		readers, urgent bool
		want            string
	}
	filled := []step{
		{hot: 500, allocated: 2000, replayed: 1, want: fills},
		{hot: 500, allocated: 2500, replayed: 1, want: fills}, // the first pass may have evicted its own blocks
		{hot: 500, allocated: 2510, replayed: 1, want: examines},
	}
	for name, steps := range map[string][]step{
		"an idle standby opens no session": {{hot: 500, allocated: 2510, replayed: 1, want: skips}},
		"a small change is ignored":        {{hot: 504, allocated: 2510, replayed: 1, want: skips}},
		"new hot blocks":                   {{hot: 600, allocated: 2510, replayed: 1, want: fills}},
		"replay within the pool":           {{hot: 500, allocated: 2520, replayed: 2, want: examines}},
		"replay that evicts":               {{hot: 500, allocated: 2600, replayed: 2, want: fills}},
		"a reset of the statistics":        {{hot: 500, allocated: 1, replayed: 2, want: fills}},
		"a restart":                        {{hot: 500, allocated: 2510, replayed: 1, pid: 1, want: fills}},
		"a database declares the extension": {
			{hot: 500, allocated: 2510, replayed: 1, databases: []string{"shop"}, want: fills},
		},
		"readers keep their buffers until they leave": {
			{hot: 600, allocated: 2510, replayed: 1, readers: true, want: examines},
			{hot: 600, allocated: 2510, replayed: 1, want: fills},
		},
		"readers do not need unused buffers": {
			{hot: 500, allocated: 400, replayed: 1, pid: 1, readers: true, want: fills},
		},
		"a switchover takes precedence over readers": {
			{hot: 500, allocated: 2600, replayed: 1, readers: true, urgent: true, want: fills},
		},
		"a switchover does not wait for a needless pass": {
			{hot: 500, allocated: 2510, replayed: 1, urgent: true, want: examines},
		},
		"futile passes become rare": {
			{hot: 500, allocated: 3000, replayed: 2, want: fills},
			{hot: 500, allocated: 3500, replayed: 3, want: fills},
			{hot: 500, allocated: 4000, replayed: 4, want: fills},
			{hot: 500, allocated: 4500, replayed: 5, want: skips},
		},
	} {
		var b buffers
		now := time.Now()
		for i, s := range slices.Concat(filled, steps) {
			now = now.Add(30 * time.Second)
			b.observe(pg.Server{PID: s.pid}, s.databases)
			d := demand{ready: megabytes(s.hot), replayed: s.replayed, urgent: s.urgent, now: now}
			pool := hotset.Pool{Size: 1000 << 20, Allocated: pg.Bytes(s.allocated) << 20, HasReaders: s.readers}
			got := examines
			if !b.mayNeedPass(d) {
				got = skips
			} else if b.beginPass(d, pool) {
				got = fills
			}
			if got != s.want {
				t.Errorf("%s: in step %d the standby %s, want %s", name, i, got, s.want)
			}
		}
	}
}
