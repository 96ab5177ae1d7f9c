package pace

import (
	"context"
	"errors"
	"math"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// fakeHost is a host whose other processes want some processors, and get only those that the work leaves.
type fakeHost struct {
	processors int
	wanted     float64

	mu          sync.Mutex
	running     int // workers
	changed     time.Time
	used, other time.Duration
}

func (h *fakeHost) own() time.Duration {
	used, _ := h.run(0)
	return used
}

func (h *fakeHost) host() (time.Duration, int) {
	used, other := h.run(0)
	return used + other, h.processors
}

// run changes the number of running workers, and returns the total processor time of the work and of the others.
func (h *fakeHost) run(workers int) (used, other time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.changed.IsZero() {
		passed := time.Since(h.changed)
		h.used += time.Duration(h.running) * passed
		h.other += time.Duration(min(h.wanted, float64(h.processors-h.running)) * float64(passed))
	}
	h.running, h.changed = h.running+workers, time.Now()
	return h.used, h.other
}

func TestTheWorkGetsTheProcessorsThatOthersLeave(t *testing.T) {
	for _, c := range []struct {
		name                string
		processors, workers int
		wanted, use         float64
	}{
		{"an idle host", 8, 8, 0, 8},
		{"enough for both", 8, 4, 2, 4},
		{"a database that needs half", 8, 7, 4, 3},
		{"a database that needs all", 8, 7, 8, 2},
		{"a busy host with two processors", 2, 1, 2, 0.5},
		{"no measurement of the host", 0, 4, 0, 4},
	} {
		synctest.Test(t, func(t *testing.T) {
			host := &fakeHost{processors: c.processors, wanted: c.wanted}
			p := newPacer(Options{}, host)
			ctx, cancel := context.WithCancel(t.Context())
			var workers sync.WaitGroup
			defer workers.Wait()
			defer cancel()
			for worker := range c.workers {
				workers.Go(func() {
					for err := error(nil); err == nil; err = p.Wait(ctx, 1) {
						host.run(1)
						time.Sleep(5*time.Millisecond + time.Duration(worker)*100*time.Microsecond)
						host.run(-1)
					}
				})
			}
			// A full host shows only that the others use all that is left, so the allowance shrinks in steps.
			time.Sleep(20 * time.Second)
			before := host.own()
			time.Sleep(10 * time.Second)
			if use := (host.own() - before).Seconds() / 10; math.Abs(use/c.use-1) > 0.1 {
				t.Errorf("%s: the work uses %.2f processors, want %.2f", c.name, use, c.use)
			}
		})
	}
}

func TestMaxRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, start := newPacer(Options{MaxRate: 32 << 10}, &fakeHost{}), time.Now()
		for range 4 {
			if err := p.Wait(t.Context(), 256<<10); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(start).Seconds(); math.Abs(took-32) > 0.2 {
			t.Errorf("1 MB at 32 kB/s took %.1f s", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := p.Wait(ctx, 1<<20); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Wait() = %v after its context was done", err)
		}
	})
}

func TestTheKernelReportsProcessorTime(t *testing.T) {
	if busy, processors := (systemMeter{}).host(); busy <= 0 || processors == 0 {
		t.Errorf("%d processors were busy for %s", processors, busy)
	}
}
