package clock

import (
	"context"
	"syscall"
	"testing"
	"time"
)

func TestTickerKeepsItsInterval(t *testing.T) {
	testTicker(t)
}

// Without a free file descriptor, a Ticker falls back to a timer of Go's runtime.
func TestTicksWithoutFileDescriptors(t *testing.T) {
	var before syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &before); err != nil {
		t.Fatal(err)
	}
	none := syscall.Rlimit{Cur: 0, Max: before.Max}
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &none); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &before); err != nil {
			t.Error(err)
		}
	}()
	testTicker(t)
}

func testTicker(t *testing.T) {
	t.Helper()
	var m Ticker
	defer m.Close()
	for _, interval := range []time.Duration{2 * time.Millisecond, 5 * time.Millisecond} {
		begun := time.Now()
		for range 5 {
			if !m.Wait(t.Context(), interval) {
				t.Fatal("no tick")
			}
		}
		if took := time.Since(begun); took < 5*interval {
			t.Errorf("five ticks of %s came within %s", interval, took)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	time.AfterFunc(5*time.Millisecond, cancel)
	if m.Wait(ctx, time.Hour) {
		t.Error("Wait returned true although the context was canceled during the call")
	}
	if m.Wait(ctx, time.Millisecond) {
		t.Error("Wait returned true although the context was already canceled")
	}
	if !m.Wait(t.Context(), time.Millisecond) {
		t.Error("no tick with a new context after a cancellation")
	}
}
