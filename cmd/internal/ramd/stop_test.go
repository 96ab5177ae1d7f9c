package ramd

import (
	"testing"

	"github.com/prometheus/procfs"
)

func TestReexecutingRamdIsNotAZombie(t *testing.T) {
	for _, test := range []struct {
		rule  string
		stat  procfs.ProcStat
		ended bool
	}{
		{"it runs", procfs.ProcStat{State: "S", NumThreads: 1}, false},
		{"another thread is in execve", procfs.ProcStat{State: "Z", NumThreads: 2}, false},
		{"it has not been reaped", procfs.ProcStat{State: "Z", NumThreads: 1}, true},
	} {
		if got := isZombie(test.stat); got != test.ended {
			t.Errorf("%s: ended is %t", test.rule, got)
		}
	}
}
