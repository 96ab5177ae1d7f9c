package faults

import (
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestFaultsDisksStall(t *testing.T) {
	testenv.Nightly(t)
	cluster.NeedPrograms(t, "fsfreeze")
	c := parallel(t, threeNodes, Relaxed)
	c.MountVolumes()
	c.useDataDisks()
	c.Form()
	c.Part("all disks stall, and the primary keeps its sessions", func(t *testing.T) {
		primary := c.awaitStablePrimary()
		session := c.Connect(primary)
		w := c.StartWriter(longTimeout)
		c.AwaitAcknowledged(w, 20)
		before := c.LastEvent()
		thaw := c.freezeDisks(c.Nodes()...)
		time.Sleep(3 * c.timing.Lease) // the duration of the fault
		thaw()
		c.AwaitAcknowledged(w, 20)
		time.Sleep(2 * c.timing.Lease) // a decision that was only postponed would take effect in this time
		c.CheckLedger(c.CheckRecovered().Primary, w.Stop())
		c.checkNewPrimaries(before, 0)
		if err := session.Ping(t.Context()); err != nil {
			t.Errorf("the session has ended: %v\n%s", err, c.Dump())
		}
	})
	c.Part("only the disk of the primary stalls, and it is replaced", func(*testing.T) {
		old := c.awaitStablePrimary()
		c.Until("the leader is on another host", func() bool { return c.Leader() != old })
		w := c.StartWriter(Pace{})
		c.AwaitAcknowledged(w, 20)
		thaw := c.freezeDisks(old)
		c.AwaitNewPrimary(old)
		c.AwaitAcknowledged(w, 20)
		thaw()
		c.CheckLedger(c.CheckRecovered().Primary, w.Stop())
	})
}

// freezeDisks blocks all writes to the volumes of nodes until thaw is called, or the test's process exits.
func (c *Cluster) freezeDisks(nodes ...string) (thaw func()) {
	c.T().Helper()
	// Without the check, the file system of the machine could freeze.
	const script = `for d; do mountpoint -q "$d" || exit; done
		for d; do fsfreeze -f "$d" || failed=1; done
		[ "$failed" ] || { echo; read line; }
		for d; do fsfreeze -u "$d"; done`
	cmd := exec.Command("sh", "-c", script, "sh")
	for _, node := range nodes {
		cmd.Args = append(cmd.Args, c.DiskDir(node, DataDisk))
	}
	input, err := cmd.StdinPipe()
	c.must(err)
	output, err := cmd.StdoutPipe()
	c.must(err)
	c.must(cmd.Start())
	thaw = sync.OnceFunc(func() {
		input.Close()
		c.must(cmd.Wait())
	})
	c.T().Cleanup(thaw)
	_, err = output.Read(make([]byte, 1))
	c.must(err)
	return thaw
}
