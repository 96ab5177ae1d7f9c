package agent

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
)

func TestRateFollowsRecentProgress(t *testing.T) {
	var p progress
	now := time.Unix(0, 0)
	advance := func(seconds int, rate pg.Bytes) {
		for range seconds {
			now = now.Add(time.Second)
			p.record(now, p.done+rate, pg.GB)
		}
	}
	for _, c := range []struct {
		rule        string
		seconds     int
		rate, shown pg.Bytes
	}{
		{"the rate is zero before the first byte", 60, 0, 0},
		{"one sample is not enough", 1, 100, 0},
		{"the wait for the first byte does not count", 3, 100, 100},
		{"an earlier rate is forgotten", 20, 700, 700},
		{"the rate of a stalled action is zero", 20, 0, 0},
	} {
		if advance(c.seconds, c.rate); p.rate(now) != c.shown {
			t.Errorf("%s: the rate is %d, want %d", c.rule, p.rate(now), c.shown)
		}
	}
}
