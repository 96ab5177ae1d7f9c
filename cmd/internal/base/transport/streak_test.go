package transport

import (
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAMemberThatRefusesIsDialedLessOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r refusals
		attemptsPerMinute := func(err error) (attempts int) {
			for range 600 {
				time.Sleep(100 * time.Millisecond)
				if r.current("b", "b:8080") == nil {
					attempts++
					r.record("b", "b:8080", err)
				}
			}
			return attempts
		}
		if got := attemptsPerMinute(syscall.ECONNREFUSED); got != 15 {
			t.Errorf("got %d attempts while it refuses, want 15", got)
		}
		r.forget("b")
		if got := attemptsPerMinute(os.ErrDeadlineExceeded); got != 600 {
			t.Errorf("got %d attempts after it has connected and was partitioned, want all 600", got)
		}
	})
}
