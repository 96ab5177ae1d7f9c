package ramd

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/prometheus/procfs"

	"github.com/ramhq/ram/cmd/internal/ramd/daemon"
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

func TestForcedStopKillsAHungRamdButNotItsChildren(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	// The child stands in for PostgreSQL. Both processes ignore SIGTERM.
	hung := exec.Command("sh", "-c", "trap '' TERM; sleep 600 & echo $!; wait")
	hung.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	output, err := hung.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := hung.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-hung.Process.Pid, syscall.SIGKILL)
		_ = hung.Wait()
	})
	var child int
	if _, err := fmt.Fscan(output, &child); err != nil {
		t.Fatal(err)
	}

	l := localRamd{Options: daemon.Options{DataDir: t.TempDir()}}
	effect, err := l.stop(t.Context(), hung.Process.Pid, stopFlags{force: true})
	if err != nil || !strings.Contains(effect, "it was killed") {
		t.Errorf("got %q, %v; want a report of the kill", effect, err)
	}
	if isRunning(hung.Process.Pid) {
		t.Error("ramd still runs")
	}
	if !isRunning(child) {
		t.Error("the child was killed too")
	}
}
