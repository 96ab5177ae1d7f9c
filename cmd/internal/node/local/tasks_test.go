package local

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTickReturnsAtTheNextMultipleOfItsInterval(t *testing.T) {
	for _, offset := range []time.Duration{0, time.Nanosecond, 400 * time.Millisecond, time.Second - time.Nanosecond} {
		synctest.Test(t, func(t *testing.T) {
			midnight := time.Now()
			time.Sleep(offset)
			Tick(t.Context(), time.Second)
			if got := time.Since(midnight); got != time.Second {
				t.Errorf("a call at %s has returned at %s, want 1s", offset, got)
			}
		})
	}
}
