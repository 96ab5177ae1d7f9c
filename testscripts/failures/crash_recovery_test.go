package failures

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The only server crashes, and its recovery takes longer than its lease.
func TestCrashRecoveryMayOutlastTheLease(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewIdle(t, cluster.Spec{Nodes: []string{"a"}}.String())
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	c.Exec("a", "CHECKPOINT") // so that no later checkpoint replaces the named pipe
	c.Write()

	// The startup process reads this file before it replays WAL. A named pipe in its place blocks the recovery.
	path := filepath.Join(c.DataDir("a"), "pg_logical", "replorigin_checkpoint")
	content, err := os.ReadFile(path)
	if err := errors.Join(err, os.Rename(path, path+".saved"), syscall.Mkfifo(path, 0o600)); err != nil {
		t.Fatal(err)
	}
	c.ChownToOwner("a", path)
	if err := syscall.Kill(c.Postmaster("a"), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	var pipe *os.File
	c.Until("the restarted server begins its recovery", func() bool {
		pipe, err = os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0) // fails until the pipe has a reader
		return err == nil
	})
	started := c.Postmaster("a")
	time.Sleep(12 * time.Second) // the lease is 9 s
	if err := os.Rename(path+".saved", path); err != nil {
		t.Fatal(err)
	}
	_, err = pipe.Write(content)
	if err := errors.Join(err, pipe.Close()); err != nil || c.Postmaster("a") != started {
		t.Errorf("postmaster %d was killed before it had replayed all WAL: %v", started, err)
	}
	c.CheckHealthy()
}
