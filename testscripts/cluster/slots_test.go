package cluster

import "testing"

func TestATestNeverWaitsForASecondSlot(t *testing.T) {
	s := newSlots(2) // with a limit of 1, a failure would be a deadlock
	check := func(t *testing.T, want int) {
		t.Helper()
		if got := len(s.used); got != want {
			t.Fatalf("%d slots are in use, want %d", got, want)
		}
	}
	t.Run("holder", func(t *testing.T) {
		s.acquire(t)
		s.acquire(t)
		check(t, 1)
		t.Run("subtest", func(t *testing.T) { s.acquire(t) })
		t.Run("another subtest", func(t *testing.T) {
			s.acquire(t)
			check(t, 1)
		})
	})
	check(t, 0)
}
