package prewarm

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/memory"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/hotset"
)

func TestEvictedBlocksAreReloadedSlowly(t *testing.T) {
	var b budget
	now := time.Now()
	for _, step := range []struct {
		after time.Duration
		want  int
	}{{0, 300}, {3 * time.Minute, 30}, {24 * time.Hour, 300}} {
		now = now.Add(step.after)
		b.refill(memory.Available{Spare: 400 << 20, Total: 8 << 30}, now)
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

func TestAWarmCacheIsComparedLessOften(t *testing.T) {
	for warmRounds, want := range []time.Duration{10 * time.Second, 20 * time.Second, 30 * time.Second, 30 * time.Second} {
		if got := pauseAfterLoad(hotset.Set{}, nil, warmRounds); got != want {
			t.Errorf("after %d comparisons without a missing block: got %s, want %s", warmRounds, got, want)
		}
	}
	if got := pauseAfterLoad(hotset.Set{}, errReplay, maxWarmRounds); got != minInterval {
		t.Errorf("after an error: got %s", got)
	}
}
