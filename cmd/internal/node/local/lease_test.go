package local

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlySignificantLeaseChangesAreSentToTheGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		known := lease{3, time.Now().Add(5 * time.Second)}
		time.Sleep(time.Second)
		for _, test := range []struct {
			name  string
			newer lease
			want  bool
		}{
			{"one heartbeat later", lease{3, known.expires.Add(250 * time.Millisecond)}, false},
			{"a second later", lease{3, known.expires.Add(time.Second)}, true},
			{"another term", lease{4, known.expires.Add(250 * time.Millisecond)}, true},
			{"a shorter lease", lease{3, known.expires.Add(-time.Millisecond)}, true},
		} {
			if got := known.worthReplacingBy(test.newer); got != test.want {
				t.Errorf("%s: sent to the guard: %t, want %t", test.name, got, test.want)
			}
		}
		time.Sleep(5 * time.Second)
		if !known.worthReplacingBy(lease{3, known.expires.Add(time.Millisecond)}) || !(lease{}).worthReplacingBy(lease{0, time.Now()}) {
			t.Error("a lease is not sent to a guard that has no valid one")
		}
	})
}
