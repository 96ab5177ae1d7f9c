package raftstore

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// compacting makes every node compact its log early.
func (c *cluster) compacting() {
	for _, n := range c.nodes {
		n.config.Compaction = Compaction{Threshold: 8, Trailing: 4, Interval: 10 * time.Millisecond}
		c.reopen(n)
	}
}

// commands returns n commands with a prefix.
func commands(prefix string, n int) []string {
	var all []string
	for i := range n {
		all = append(all, fmt.Sprintf("%s%d", prefix, i))
	}
	return all
}

// compacted waits until the node's first log entries have been removed.
func (c *cluster) compacted(n *node) {
	c.t.Helper()
	c.eventually(n.name+" to compact its log", func() bool {
		first, err := n.log.FirstIndex()
		return err == nil && first > 1
	})
}

func TestMembersAreRestartedOneByOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a", "b", "c")
		want := commands("before", 5)
		c.propose(want...)
		for name, n := range c.nodes {
			must(t, n.Close())
			n.Store = nil
			c.propose("without " + name)
			c.open(n)
			want = append(want, "without "+name)
			c.converge(want...)
		}
	})
}

func TestAllMembersAreRestartedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a", "b", "c")
		want := commands("before", 5)
		c.propose(want...)
		c.converge(want...)
		for _, n := range c.nodes {
			must(t, n.Close())
		}
		for _, n := range c.nodes {
			c.open(n)
		}
		c.propose("after")
		c.converge(append(want, "after")...)
	})
}

func TestOpenAppliesCommittedEntriesWithoutQuorum(t *testing.T) {
	for _, compacting := range []bool{false, true} {
		runInBubble(t, fmt.Sprintf("compacting %v", compacting), func(t *testing.T) {
			c := bootstrappedCluster(t, "a", "b", "c")
			if compacting {
				c.compacting()
			}
			want := commands("x", 20)
			c.propose(want...)
			c.converge(want...)
			applied := c.leader().Applied()
			for _, n := range c.nodes {
				c.eventually(n.name+" to apply", func() bool { return n.Applied() >= applied })
				must(t, n.Close())
			}
			a := c.nodes["a"]
			c.nodes = map[string]*node{"a": a}
			c.open(a)
			if got := a.machine.commands(); len(got) != len(want) {
				t.Errorf("the node alone has %v, want %v", got, want)
			}
			if a.Applied() < applied {
				t.Errorf("applied is %d, was %d", a.Applied(), applied)
			}
			if a.IsLeader() || a.HasQuorum() {
				t.Error("one of three nodes reports a quorum")
			}
		})
	}
}

func TestUncommittedEntryIsNotAppliedAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a", "b")
		c.propose("one")
		c.converge("one")
		leader := c.leader()
		c.network.cutOff(leader.name)
		if _, err := leader.Propose(t.Context(), []byte("alone")); err == nil {
			t.Fatal("one of two committed")
		}
		must(t, leader.Close())
		c.nodes = map[string]*node{leader.name: leader}
		c.open(leader)
		c.converge("one")
	})
}

func TestDamagedAppliedFileIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a")
		a := c.nodes["a"]
		c.propose("one", "two")
		must(t, a.Close())
		overwrite(t, a.directory.file(appliedFile), 3, 0xff)
		c.open(a)
		c.leader()
		c.converge("one", "two")
	})
}

func TestNewMemberReceivesASnapshotAfterCompactionAndRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a", "b", "c")
		c.compacting()
		want := commands("x", 60)
		c.propose(want...)
		c.converge(want...)
		for _, n := range c.nodes {
			c.compacted(n)
		}
		for _, n := range c.nodes {
			c.reopen(n)
		}
		c.converge(want...)
		c.compacted(c.leader())

		// The first log entries are deleted, so d can only receive a snapshot.
		d := c.add("d")
		must(t, c.leader().AddVoter(t.Context(), d.Self()))
		c.propose("after")
		c.converge(append(want, "after")...)
		if d.Applied() < c.leader().Applied() {
			t.Errorf("d has applied %d of %d", d.Applied(), c.leader().Applied())
		}
		c.reopen(d)
		c.converge(append(want, "after")...)
	})
}

func TestNodeRestartsFromASnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a")
		a := c.nodes["a"]
		c.propose(commands("x", 5)...)
		must(t, a.snapshot())
		c.reopen(a)
		c.converge(commands("x", 5)...)
	})
}

// snapshot writes a snapshot and compacts the log, which otherwise happens only at Compaction.Threshold.
func (n *node) snapshot() error { return n.raft.Snapshot().Error() }

func TestInterruptedReplayDoesNotShortenTheNextOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a", "b", "c")
		for _, n := range c.nodes {
			n.machine.newVersion = true
		}
		all := []string{"first", "newer", "last"}
		c.propose(all...)
		c.converge(all...)
		for _, n := range c.nodes {
			must(t, n.Close())
		}
		a := c.nodes["a"]
		wantError(t, a.open(), ErrIncompatible)

		machine := &commandLog{newVersion: true}
		a.config.Machine = machine
		store, err := Open(a.config)
		must(t, err)
		defer store.Close()
		want(t, machine, all...)
	})
}
