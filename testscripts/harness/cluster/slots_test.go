package cluster

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"
)

// checkUsed checks the number of slots that another process would find in use. File locks exclude each other in the
// same way within a process; see flock(2).
func checkUsed(t *testing.T, s *slots, want int) {
	t.Helper()
	other, used := slots{dir: s.dir}, 0
	for i := range s.limit {
		switch slot, err := other.try(i); {
		case errors.Is(err, unix.EWOULDBLOCK):
			used++
		case err != nil:
			t.Fatal(err)
		default:
			slot.Close()
		}
	}
	if used != want {
		t.Fatalf("%d slots are in use, want %d", used, want)
	}
}

func TestATestNeverWaitsForASecondSlot(t *testing.T) {
	s := &slots{dir: t.TempDir(), limit: 2} // with a limit of 1, a failure would be a deadlock
	t.Run("holder", func(t *testing.T) {
		s.acquire(t)
		s.acquire(t)
		checkUsed(t, s, 1)
		t.Run("subtest", func(t *testing.T) { s.acquire(t) })
		t.Run("another subtest", func(t *testing.T) {
			s.acquire(t)
			checkUsed(t, s, 1)
		})
	})
	checkUsed(t, s, 0)
}

func TestAllWaitersGetTheSlotOfAnotherProcess(t *testing.T) {
	const waiters = 3
	dir, served := t.TempDir(), make(chan error, waiters)
	t.Run("holder", func(t *testing.T) {
		s := &slots{dir: dir, limit: 1}
		s.acquire(t)
		for range waiters {
			go func() {
				slot, err := (&slots{dir: dir, limit: 1}).await()
				served <- errors.Join(err, slot.Close())
			}()
		}
		checkUsed(t, s, 1)
		if len(served) > 0 {
			t.Error("a waiter got a slot that was in use")
		}
	})
	for range waiters {
		if err := <-served; err != nil {
			t.Error(err)
		}
	}
}
