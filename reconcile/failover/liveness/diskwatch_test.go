package liveness_test

import (
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/failover/liveness"
)

func TestSlowDisksDoNotCountAsStalledForever(t *testing.T) {
	const lease = 5 * time.Second
	var w liveness.DiskWatch
	now := time.Unix(1e9, 0)
	for i, write := range []struct {
		pause, duration time.Duration
		completed, want bool
	}{
		{0, time.Second, true, false},
		// A stall may outlast any number of attempts.
		{0, 30 * time.Second, false, true},
		{0, 30 * time.Second, false, true},
		{0, 30 * time.Second, false, true},
		{0, 3 * time.Second, true, true},
		{0, 3 * time.Second, true, true},
		{0, 3 * time.Second, true, true},
		{0, 3 * time.Second, true, false},
		// A later stall is a new one.
		{time.Minute, 10 * time.Second, true, true},
	} {
		now = now.Add(write.pause)
		if !w.Begin(now) {
			t.Fatalf("write %d is not due", i)
		}
		now = now.Add(write.duration)
		if got := w.Stalled(now, lease); got != write.want {
			t.Errorf("just before write %d ends, Stalled returns %t, want %t", i, got, write.want)
		}
		w.End(now, lease, write.completed)
	}
}
