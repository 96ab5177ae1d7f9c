package flock_test

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/base/flock"
)

func TestLockExcludesOthersUntilItIsClosed(t *testing.T) {
	dir := t.TempDir()
	open := func() *os.File {
		f, err := os.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	first, second := open(), open()
	if flock.Held(dir) {
		t.Error("the lock is held before it was acquired")
	}
	if err := flock.Lock(first, 0); err != nil {
		t.Fatal(err)
	}
	if err := flock.Lock(second, time.Millisecond); !errors.Is(err, flock.ErrLocked) || !flock.Held(dir) {
		t.Errorf("got %v, want ErrLocked", err)
	}
	locked := make(chan error)
	go func() { locked <- flock.Lock(second, time.Minute) }()
	first.Close()
	if err := <-locked; err != nil {
		t.Errorf("after the holder has closed the file: %v", err)
	}
}
