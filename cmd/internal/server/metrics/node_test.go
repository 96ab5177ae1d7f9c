package metrics

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
)

func TestAnIntendedDelayIsNoLag(t *testing.T) {
	for name, c := range map[string]struct {
		lag, delay, want time.Duration
		wait             pg.ReplayWait
	}{
		"on schedule":                       {time.Hour, time.Hour, 0, ""},
		"the first commit after a long gap": {9 * time.Hour, time.Hour, 0, pg.ReplayWaitDelay},
		"blocked":                           {3 * time.Hour, time.Hour, 2 * time.Hour, pg.ReplayWaitQuery},
		"without the attribute":             {time.Hour, 0, time.Hour, pg.ReplayWaitDelay},
	} {
		if got := beyondDelay(c.lag, c.delay, pg.Server{ReplayWait: c.wait}); got != c.want {
			t.Errorf("%s: the lag is %s, want %s", name, got, c.want)
		}
	}
}
