package testscripts

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/cluster"
)

// The only server crashes, and its recovery takes longer than its lease.
func TestCrashRecoveryMayOutlastTheLease(t *testing.T) {
	t.Parallel()
	c := cluster.NewIdle(t, cluster.Spec{Nodes: []string{"a"}}.String())
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	c.Exec("a", "CREATE TABLE bulk AS SELECT generate_series(1, 3000000) AS n")
	if err := syscall.Kill(c.Postmaster("a"), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	replaying := 0
	c.Until("the restarted server replays WAL", cluster.Timeout, func() bool {
		for _, p := range c.Processes("a") {
			if strings.Contains(p.Command, "startup") {
				replaying = p.PID
				return syscall.Kill(p.PID, syscall.SIGSTOP) == nil
			}
		}
		return false
	})
	started := c.Postmaster("a")
	time.Sleep(12 * time.Second) // the lease is 9 s
	if syscall.Kill(replaying, syscall.SIGCONT) != nil || c.Postmaster("a") != started {
		t.Errorf("postmaster %d was killed before it had replayed all WAL", started)
	}
	c.CheckHealthy()
}
