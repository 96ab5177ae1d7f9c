package ramd

import "testing"

func TestARamdThatReplacesItsProgramHasNotEnded(t *testing.T) {
	for _, test := range []struct {
		rule, stat string
		ended      bool
	}{
		{"it runs", "7891 (ramd) S 7885 7790 1479 0 -1 4228108 103148 0 0 0 50 111 0 0 20 0 1 0 198313 0", false},
		{"another thread is in execve", "7891 (ramd) Z 7885 7790 1479 0 -1 4228108 103148 0 0 0 50 111 0 0 20 0 2 0 198313 0", false},
		{"nobody has waited for it", "7891 (ramd) Z 7885 7790 1479 0 -1 4228108 103426 0 0 0 50 111 0 0 20 0 1 0 198313 0", true},
	} {
		if got := isZombie([]byte(test.stat)); got != test.ended {
			t.Errorf("%s: ended is %t", test.rule, got)
		}
	}
}
