package agent

import (
	"testing"
	"time"
)

func TestActiveTimeDoesNotAdvanceWhileTheProcessIsStopped(t *testing.T) {
	var c activeClock
	begun := time.Now()
	for _, observe := range []struct{ after, want time.Duration }{
		{0, 0},
		{time.Second, time.Second},
		{500 * time.Millisecond, time.Second}, // a concurrent call that read the clock earlier
		{2 * time.Second, 2 * time.Second},
		{time.Minute, 2 * time.Second},
		{time.Minute + time.Second, 3 * time.Second},
	} {
		if got := c.elapsed(begun.Add(observe.after), time.Second); got != observe.want {
			t.Errorf("after %s the active time is %s, want %s", observe.after, got, observe.want)
		}
	}
}
