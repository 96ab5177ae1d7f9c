package failures

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// wantClones checks how often a node has been cloned, including the clone that created it.
func wantClones(t *testing.T, c *cluster.Cluster, node string, want int) {
	t.Helper()
	if got := len(cluster.ActionPattern("clone").FindAllString(c.Log(node), -1)); got != want {
		t.Errorf("node %s has been cloned %d times, want %d\n%s", node, got, want, c.Dump())
	}
}

// stopNode stops the ramd and the server of a node.
func stopNode(t *testing.T, c *cluster.Cluster, node string) {
	t.Helper()
	if r := c.StopPostgres(node); r.Code != 0 {
		t.Fatalf("ramd stop --postgres on node %s: %s", node, r)
	}
}

// startManually starts the server of a node with pg_ctl, with or without standby.signal.
func startManually(t *testing.T, c *cluster.Cluster, node string, asStandby bool) {
	t.Helper()
	signal := filepath.Join(c.DataDir(node), "standby.signal")
	hidden := filepath.Join(c.Dir(node), "standby.signal")
	from, to := signal, hidden
	if asStandby {
		from, to = hidden, signal
	}
	if err := os.Rename(from, to); err != nil && !os.IsNotExist(err) {
		t.Fatal(err)
	}
	c.PgCtl(node, "start", "-w", "-o", "-k "+filepath.Join(c.StateDir(node), "run"))
}

// restartPrimary stops the server of node a, and waits until its ramd has started it again. pg_ctl must not wait, because
// it can mistake the new postmaster for the old one.
func restartPrimary(c *cluster.Cluster) {
	old := c.Postmaster("a")
	c.PgCtl("a", "stop", "-W")
	c.Until("the server of node a has stopped", func() bool { return c.Postmaster("a") != old })
	c.Barrier("a")
	c.AwaitPrimary("a")
}

// This test and the next cover safety rule S11 where no partition is needed. testscripts/faults has the others.
func TestStandbyOnWhichAnotherServerHasRun(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)

	c.Part("a manual start as a standby needs no clone, also across a restart of the primary", func(t *testing.T) {
		stopNode(t, c, "b")
		startManually(t, c, "b", true)
		c.Write()
		restartPrimary(c)
		c.Write()
		c.AwaitUpstream("a", "b")
		c.Start("b")
		c.CheckHealthy()
		wantClones(t, c, "b", 1)
	})
	c.Part("its own commits cause a clone, and its data directory is kept", func(t *testing.T) {
		stopNode(t, c, "b")
		startManually(t, c, "b", false)
		c.Psql("b", "SET synchronous_commit = local; CREATE TABLE own AS SELECT 1")
		c.PgCtl("b", "stop", "-w")
		startManually(t, c, "b", true)
		c.Write()
		before := c.LastEvent()
		c.Start("b")
		c.AwaitEvent(before, "clone node b", "a server that ram did not control")
		c.CheckHealthy()
		wantClones(t, c, "b", 2)
		if kept := c.KeptData("b"); len(kept) != 1 {
			t.Errorf("node b keeps the data directories %v, want one", kept)
		}
	})
	c.Part("after a power failure, it counts without the primary despite a manual start", func(t *testing.T) {
		c.Write()
		c.KillTree(cluster.ABC...)
		removeLockFiles(t, c, "b")
		startManually(t, c, "b", true)
		c.Start("b", "c")
		c.Until("ram accepts a failover", func() bool { return c.Ctl("failover", "--to", "b", "--auto-approve").Code == 0 })
		c.AwaitNewPrimary("a")
		c.Start("a")
		c.CheckHealthy()
		wantClones(t, c, "b", 2)
		wantClones(t, c, "c", 1)
	})
}

func TestCascadingStandbyIsComparedWithThePrimary(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.Spec{
		Nodes: []string{"a", "b", "c", "d"}, Node: map[string]string{"c": "priority = 0", "d": `upstream = "c"`},
	})
	c.AwaitUpstream("c", "d")

	c.Part("the records of a switchover neither restart nor clone it", func(t *testing.T) {
		started := c.StartedAt("d")["d"]
		for _, target := range []string{"b", "d", "a"} {
			c.Until("ram accepts a switchover to node "+target, func() bool {
				return c.Ctl("switchover", "--to", target, "--auto-approve").Code == 0
			})
			c.CheckHealthy()
			if now := c.StartedAt("d")["d"]; target == "b" && !now.Equal(started) {
				t.Errorf("node d has restarted at %s", now)
			}
		}
		wantClones(t, c, "d", 1)
	})
	hasTable := func() bool { return len(c.Query("d", "SELECT '' FROM pg_class WHERE relname = 'own'")) > 0 }
	relayOwnWAL := func() {
		c.AwaitUpstream("c", "d")
		c.Stop("d") // its server keeps its upstream
		stopNode(t, c, "c")
		startManually(t, c, "c", false)
		c.Psql("c", "SET synchronous_commit = local; CREATE TABLE own AS SELECT 1")
		c.Until("node d has the table of node c", hasTable)
		c.PgCtl("c", "stop", "-w")
	}
	c.Part("WAL that its upstream has written causes a clone", func(t *testing.T) {
		relayOwnWAL()
		c.Write()
		c.Start("c", "d")
		c.CheckHealthy()
		if hasTable() {
			t.Error("node d still has the table of node c")
		}
	})
	c.Part("so does that WAL after the loss of the proof", func(t *testing.T) {
		before := c.LastEvent() // the events require a quorum, which is lost while nodes c and d are stopped
		relayOwnWAL()
		if err := os.Remove(filepath.Join(c.StateDir("d"), "wal-proof.json")); err != nil {
			t.Fatal(err)
		}
		c.Start("d")
		c.AwaitEvent(before, "clone node d", "a server that ram did not control")
		c.Start("c")
		c.CheckHealthy()
		if hasTable() {
			t.Error("node d still has the table of node c")
		}
	})
}

// announceStart leaves a node's stored proof as a ramd does that has died while it started the server.
func announceStart(c *cluster.Cluster, node string, at time.Time) error {
	path := filepath.Join(c.StateDir(node), "wal-proof.json")
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(path, fmt.Appendf(nil, `{"starting_since":%d,%s`, at.UnixNano(), text[1:]), 0o600)
}

// Without the proof in ramd's directory, the data directory alone must show who has run a server on it.
func TestStandbyRestartedAsAPrimaryAndWithoutAStoredProof(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	options := filepath.Join(c.DataDir("b"), "postmaster.opts")

	c.Part("the loss of the proof alone needs no clone", func(t *testing.T) {
		stopNode(t, c, "b")
		c.WipeRamd("b")
		c.Start("b")
		c.CheckHealthy()
		wantClones(t, c, "b", 1)
	})
	for i, test := range []struct {
		name string
		// hide changes the evidence after the last manual start. ofRam is postmaster.opts after ram's start.
		hide func(ofRam []byte) error
	}{
		{"the last start had exactly ram's options", func(ofRam []byte) error {
			c.WipeRamd("b")
			return os.WriteFile(options, ofRam, 0o600)
		}},
		{"postmaster.opts is lost too", func([]byte) error {
			c.WipeRamd("b")
			return os.Remove(options)
		}},
		{"ramd has died during a start with the same options", func(ofRam []byte) error {
			return errors.Join(announceStart(c, "b", time.Now().Add(-time.Hour)), os.WriteFile(options, ofRam, 0o600))
		}},
	} {
		c.Part("its own commits cause a clone and are kept, although "+test.name, func(t *testing.T) {
			c.Stop("b")
			ofRam, err := os.ReadFile(options)
			if err != nil {
				t.Fatal(err)
			}
			signal, hidden := filepath.Join(c.DataDir("b"), "standby.signal"), filepath.Join(c.Dir("b"), "standby.signal")
			restartAfterMoving := func(from, to string) {
				if err := os.Rename(from, to); err != nil {
					t.Fatal(err)
				}
				c.PgCtl("b", "restart", "-w")
			}
			restartAfterMoving(signal, hidden)
			c.Psql("b", "SET synchronous_commit = local; CREATE TABLE own AS SELECT generate_series(1, 10000)")
			restartAfterMoving(hidden, signal)
			c.PgCtl("b", "stop", "-w")
			if err := test.hide(ofRam); err != nil {
				t.Fatal(err)
			}
			before := c.LastEvent()
			c.Start("b")
			c.AwaitEvent(before, "clone node b", "a server that ram did not control")
			c.CheckHealthy()
			if got := c.Query("b", "SELECT (to_regclass('own') IS NULL)::text")[0]; got != "true" {
				t.Error("node b still has its own table")
			}
			if kept := c.KeptData("b"); len(kept) != i+1 {
				t.Errorf("node b keeps the data directories %v, want %d", kept, i+1)
			}
		})
	}
}

// The control file must show a manual start if postmaster.opts was missing before that start, and is missing again.
func TestStandbyWhosePostmasterOptsIsRemovedTwice(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes)
	removeOptions := func() {
		if err := os.Remove(filepath.Join(c.DataDir("b"), "postmaster.opts")); err != nil {
			t.Fatal(err)
		}
	}
	c.CtlOK("pause")
	c.Barrier("b")
	c.PgCtl("b", "stop", "-w")
	removeOptions()
	c.Until("node b has proven its WAL again", func() bool {
		marker, _, err := datadir.ReadMarker(sysuser.User{}, c.DataDir("b"))
		return err == nil && marker.TrustedStart < -1
	})
	c.Stop("b")

	startManually(t, c, "b", false)
	c.Psql("b", "SET synchronous_commit = local; CREATE TABLE own AS SELECT generate_series(1, 10000)")
	c.PgCtl("b", "stop", "-w")
	startManually(t, c, "b", true)
	c.PgCtl("b", "stop", "-w")
	removeOptions()
	before := c.LastEvent()
	c.Start("b")
	c.Until("ram resumes", func() bool { return c.Ctl("resume").Code == 0 })
	c.AwaitLog("b", "a server that ram did not control has run on this data")
	c.AwaitEvent(before, "clone node b", "a server that ram did not control")
	c.CheckHealthy()
	if kept := c.KeptData("b"); len(kept) != 1 {
		t.Errorf("node b keeps the data directories %v, want one", kept)
	}
}

// postmaster.opts is the only evidence of a start by another program. This standby has more WAL than the other one, but
// lacks acknowledged commits.
func TestStandbyWithOwnWALAndWithoutPostmasterOpts(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	stopNode(t, c, "b")
	startManually(t, c, "b", false)
	c.Psql("b", "SET synchronous_commit = local; CREATE TABLE own AS SELECT generate_series(1, 100000)")
	c.PgCtl("b", "stop", "-w")
	c.Write()
	c.KillTree("a")
	startManually(t, c, "b", true)
	c.PgCtl("b", "stop", "-w")
	if err := os.Remove(filepath.Join(c.DataDir("b"), "postmaster.opts")); err != nil {
		t.Fatal(err)
	}

	c.Start("b")
	c.AwaitLog("b", "a server that ram did not control has run on this data")
	c.Start("a")
	c.Until("ram accepts a failover", func() bool {
		return c.Ctl("failover", "--accept-data-loss", "--to", "c", "--auto-approve").Code == 0
	})
	c.CheckHealthy()
	if kept := c.KeptData("b"); len(kept) != 1 {
		t.Errorf("node b keeps the data directories %v, want one", kept)
	}
}
