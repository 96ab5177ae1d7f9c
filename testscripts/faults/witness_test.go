package faults

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

var withWALWitness = cluster.Spec{
	Nodes: []string{"a", "b", "w"}, Witnesses: []string{"w"}, Node: map[string]string{"w": "wal = true"},
}

// witnessScenario runs a scenario under a workload, repairs all faults, and checks the ledgers. commits waits until
// further writes are acknowledged.
func (c *Cluster) witnessScenario(rule string, scenario func(primary, standby string, commits func())) {
	c.Part(rule, func(*testing.T) {
		primary, watch := c.awaitStablePrimary(), c.Watch(Pace{})
		commits := func() { c.AwaitAcknowledged(watch.Writer, 50) }
		commits()
		scenario(primary, c.standbys(primary)[0], commits)
		c.Repair()
		commits()
		watch.Check()
	})
}

func (c *Cluster) awaitWitnessProblem(text string) {
	c.T().Helper()
	c.Await("the witness reports: "+text, func(s status.Status) error {
		if !slices.ContainsFunc(s.Nodes, func(n status.NodeStatus) bool { return n.Name == "w" && strings.Contains(n.Reason, text) }) {
			return fmt.Errorf("the nodes are %+v", s.Nodes)
		}
		return nil
	})
}

func TestFaultsWALWitness(t *testing.T) {
	c := formed(t, withWALWitness, Relaxed)
	c.witnessScenario("the standby is down, then the primary is lost", func(primary, standby string, commits func()) {
		c.KillHost(standby)
		commits()
		c.Exec(primary, "CREATE TABLE several_segments AS SELECT generate_series(1, 150000)")
		c.awaitWarning("only node "+primary+" has current data files", true)
		c.KillHost(primary)
		c.Start(standby)
		c.AwaitNewPrimary(primary)
		commits()
	})
	c.witnessScenario("two failovers in a row", func(primary, standby string, commits func()) {
		c.KillPostmaster(primary)
		c.AwaitNewPrimary(primary)
		c.AwaitUpstream(standby, primary)
		c.Barrier()
		c.KillHost(standby)
		c.AwaitNewPrimary(standby)
		commits()
	})
}

// walDisk is a file system in an image file, mounted as the witness's WAL store.
type walDisk struct {
	c          *Cluster
	image, dir string
}

func (c *Cluster) mountWALDisk() walDisk {
	d := walDisk{c, filepath.Join(c.Dir("w"), "wal.img"), filepath.Join(c.StateDir("w"), "wal")}
	c.must(os.MkdirAll(d.dir, 0o755))
	for _, command := range [][]string{{"mkfs.ext4", "-q", d.image, "256M"}, {"mount", "-o", "loop", d.image, d.dir}} {
		if output, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			c.T().Skipf("optional: an ext4 file system on a loop device: %v: %s", err, output)
		}
	}
	return d
}

func (d walDisk) run(program string, args ...string) {
	d.c.T().Helper()
	if output, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		d.c.T().Fatalf("%s: %v: %s", program, err, output)
	}
}

// losePower discards all writes that have not reached the device.
func (d walDisk) losePower() {
	d.run("cp", "--sparse=always", d.image, d.image+".flushed")
	d.run("umount", d.dir)
	d.c.must(os.Rename(d.image+".flushed", d.image))
	d.run("mount", "-o", "loop", d.image, d.dir)
}

// whileFrozen calls f while all writes block.
func (d walDisk) whileFrozen(f func()) {
	d.run("mountpoint", d.dir) // otherwise the file system of the host would freeze
	d.run("fsfreeze", "--freeze", d.dir)
	defer d.run("fsfreeze", "--unfreeze", d.dir)
	f()
}

func TestFaultsWALWitnessDisk(t *testing.T) {
	testenv.Nightly(t)
	c := parallel(t, withWALWitness, Relaxed)
	disk := c.mountWALDisk()
	c.Form()
	c.witnessScenario("power fails, and the primary does not return", func(primary, standby string, commits func()) {
		c.KillHost(standby)
		commits()
		c.KillHost("w")
		disk.losePower()
		c.KillHost(primary)
		c.Start("w", standby)
		c.AwaitNewPrimary(primary)
		commits()
	})
	c.witnessScenario("the disk is full", func(primary, standby string, commits func()) {
		file := filepath.Join(disk.dir, filler)
		c.must(cluster.FillDisk(file))
		c.Exec(primary, "SELECT pg_switch_wal()")
		c.awaitWitnessProblem("space")
		commits()
		c.must(os.Remove(file))
		c.AwaitConverged()
		c.KillHost(standby)
		commits()
	})
	c.witnessScenario("the disk hangs", func(_, standby string, commits func()) {
		disk.whileFrozen(func() {
			c.awaitWitnessProblem("too slow")
			commits()
		})
		c.AwaitConverged()
		c.KillHost(standby)
		commits()
	})
	c.witnessScenario("a full disk does not prevent a promise", func(primary, _ string, _ func()) {
		file := filepath.Join(disk.dir, filler)
		c.must(cluster.FillDisk(file))
		c.KillHost(primary)
		c.AwaitChosenPrimary(primary)
		c.must(os.Remove(file))
	})
	c.witnessScenario("damaged WAL prevents a failover", func(primary, standby string, commits func()) {
		c.KillHost(standby)
		commits()
		c.KillHost("w")
		c.KillHost(primary)
		segments, err := filepath.Glob(filepath.Join(disk.dir, "0*"))
		c.must(err)
		c.must(os.Truncate(segments[0], 50))
		c.Start("w", standby)
		c.awaitWitnessProblem("damaged")
		c.Until("a failover is rejected for lack of the witness", func() bool {
			r := c.Ctl("failover", "--auto-approve")
			return r.Code != 0 && strings.Contains(r.String(), "(missing: w)")
		})
	})
}
