package backoff_test

import (
	"math"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/base/backoff"
)

func TestDelayDoublesUpToTheLimit(t *testing.T) {
	for retry, want := range map[int]time.Duration{-1: 1, 0: 1, 1: 2, 5: 32, 6: 60, 34: 60, 64: 60, math.MaxInt: 60} {
		if got := backoff.Delay(time.Second, time.Minute, retry); got != want*time.Second {
			t.Errorf("retry %d: got %s, want %s", retry, got, want*time.Second)
		}
	}
}
