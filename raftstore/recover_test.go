package raftstore

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fsnotify/fsnotify"
	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// lostMajority returns a group of three nodes, its only surviving node, which is closed, and the proposed commands.
func lostMajority(t *testing.T, compacting bool) (c *cluster, survivor *node, want []string) {
	t.Helper()
	c = bootstrappedCluster(t, "a", "b", "c")
	if compacting {
		c.compacting()
	}
	want = commands("x", 20)
	c.propose(want...)
	c.converge(want...)
	survivor = c.follower()
	for _, n := range c.nodes {
		must(t, n.Close())
	}
	c.nodes = map[string]*node{survivor.name: survivor}
	return c, survivor, want
}

// openRecovery opens the directory of a stopped node for recovery.
func openRecovery(t *testing.T, n *node) (*Recovery, *commandLog) {
	t.Helper()
	machine := &commandLog{}
	r, err := OpenForRecovery(n.config.Dir, "0.1", machine, zerolog.Nop())
	must(t, err)
	t.Cleanup(func() { must(t, r.Close()) })
	return r, machine
}

// createGroup creates the new group. Its state has one more command than the machine.
func createGroup(t *testing.T, r *Recovery, machine *commandLog, more string) *NewGroup {
	t.Helper()
	next, err := r.CreateGroup(r.Self.Address, func(Member) ([]byte, error) {
		lines := append(machine.applied, appliedCommand{r.Last + 1, more})
		return json.Marshal(lines)
	})
	must(t, err)
	return next
}

// wantWorkingGroup starts the node and checks that it leads and replicates, first alone and then with a new node.
func (c *cluster) wantWorkingGroup(n *node, want ...string) {
	c.t.Helper()
	c.open(n)
	c.leader()
	c.converge(want...)
	c.propose("after")
	d := c.add("d")
	must(c.t, n.AddVoter(c.t.Context(), d.Self()))
	c.propose("with d")
	c.converge(append(want, "after", "with d")...)
}

func TestRecoveryAppliesWholeLog(t *testing.T) {
	for name, compacting := range map[string]bool{"with a log from the beginning": false, "with snapshots": true} {
		runInBubble(t, name, func(t *testing.T) {
			c, n, want := lostMajority(t, compacting)
			r, machine := openRecovery(t, n)
			if diff := cmp.Diff(want, machine.commands()); diff != "" {
				t.Errorf("commands (-want +got):\n%s", diff)
			}
			before := r.Self
			if len(r.Members) != 3 || len(r.Others()) != 2 || r.OnlyVoter() || !before.Voter || before.Name != n.name {
				t.Errorf("members %v, self %v", r.Members, before)
			}
			if age := time.Since(r.Written); age < 0 || age > testTimeout {
				t.Errorf("the newest entry was written %v ago (%v)", age, r.Written)
			}
			if r.Committed == 0 || r.Committed > r.Last || r.Term == 0 || r.LastTerm == 0 {
				t.Errorf("%d committed of %d entries, term %d, last entry of term %d", r.Committed, r.Last, r.Term, r.LastTerm)
			}
			next := createGroup(t, r, machine, "recovered")
			newPath, err := next.Activate()
			must(t, err)
			must(t, r.Close())

			if next.Self.ID() == before.ID() || next.Self.Name != before.Name {
				t.Errorf("was %s, is %s: want another incarnation of the same node", before.ID(), next.Self.ID())
			}
			if o := readOrigin(newPath); o.id != before.ID() {
				t.Errorf("%s is the old directory of %q, want %s", newPath, o.id, before.ID())
			}
			c.wantWorkingGroup(n, append(want, "recovered")...)
			if diff := cmp.Diff([]string{n.name, "d"}, roles(n.Members())); diff != "" {
				t.Errorf("members (-want +got):\n%s", diff)
			}
		})
	}
}

func TestRecoveryKeepsUncommittedEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, n, want := lostMajority(t, false)
		// After a power failure the saved index may be too small.
		must(t, os.Remove(filepath.Join(n.config.Dir, appliedFile)))
		for range 2 { // reading changes nothing
			r, machine := openRecovery(t, n)
			if r.Committed != 0 || r.Last < uint64(len(want)) {
				t.Errorf("%d committed of %d entries", r.Committed, r.Last)
			}
			if diff := cmp.Diff(want, machine.commands()); diff != "" {
				t.Errorf("commands (-want +got):\n%s", diff)
			}
			must(t, r.Close())
		}
		c.open(n)
		if got := n.machine.commands(); len(got) != 0 {
			t.Errorf("after an inspection, a start applies %v, which was not known to be committed", got)
		}
	})
}

// A node that was down for a long time receives a snapshot, and its log lacks the entries before it.
func TestNodeThatOnceReceivedASnapshotIsRecovered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a", "b", "c")
		want := commands("before", 5)
		c.propose(want...)
		c.converge(want...)
		survivor := c.follower()
		must(t, survivor.Close())
		delete(c.nodes, survivor.name)
		c.compacting()
		missed := commands("missed", 30)
		c.propose(missed...)
		c.compacted(c.leader())
		c.nodes[survivor.name] = survivor
		c.open(survivor)
		c.propose("together")
		want = append(append(want, missed...), "together")
		c.converge(want...)
		for _, n := range c.nodes {
			must(t, n.Close())
		}
		c.nodes = map[string]*node{survivor.name: survivor}

		r, machine := openRecovery(t, survivor)
		if diff := cmp.Diff(want, machine.commands()); diff != "" {
			t.Errorf("commands (-want +got):\n%s", diff)
		}
		_, err := createGroup(t, r, machine, "recovered").Activate()
		must(t, err)
		must(t, r.Close())
		c.wantWorkingGroup(survivor, append(want, "recovered")...)
	})
}

func TestOldMembersAndTheNewGroupCannotConnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, n, want := lostMajority(t, false)
		all := c.all
		r, machine := openRecovery(t, n)
		_, err := createGroup(t, r, machine, "recovered").Activate()
		must(t, err)
		must(t, r.Close())
		c.open(n)
		c.leader()
		for _, old := range all {
			if old.name == n.name {
				continue
			}
			c.nodes[old.name] = old
			c.open(old) // with its old directory, and even the same secret
		}
		// The two old members are a majority of the old group. That cannot be prevented, but they remain isolated from
		// the new group.
		var lead *node
		c.eventually("the old group to have a leader", func() bool {
			for _, old := range c.nodes {
				if old != n && old.IsLeader() && old.VerifyLeader(t.Context()) == nil {
					lead = old
				}
			}
			return lead != nil
		})
		_, err = lead.Propose(t.Context(), []byte("of the old group"))
		must(t, err)
		_, err = n.Propose(t.Context(), []byte("of the new group"))
		must(t, err)
		if diff := cmp.Diff(append(want, "recovered", "of the new group"), n.machine.commands()); diff != "" {
			t.Errorf("the new group (-want +got):\n%s", diff)
		}
		if diff := cmp.Diff(append(want, "of the old group"), lead.machine.commands()); diff != "" {
			t.Errorf("the old group (-want +got):\n%s", diff)
		}
		must(t, n.Close())
	})
}

func TestKilledRecoveryIsCompletedOrRolledBack(t *testing.T) {
	for _, killed := range []struct {
		name string
		// at puts the directories in the state in which a kill at that point would leave them.
		at func(t *testing.T, r *Recovery, machine *commandLog)
		// active is set if the new group is the active one.
		active bool
	}{
		{"when the new directory is empty", func(t *testing.T, r *Recovery, _ *commandLog) {
			must(t, os.Mkdir(r.dir+recoveringSuffix, 0o700))
		}, false},
		{"before the new directory has an identity", func(t *testing.T, r *Recovery, _ *commandLog) {
			must(t, os.Mkdir(r.dir+recoveringSuffix, 0o700))
			must(t, os.WriteFile(filepath.Join(r.dir+recoveringSuffix, recoveryMarkFile), []byte(`{"from":"`+r.Self.ID()+`"}`), 0o600))
		}, false},
		{"before there is a snapshot", func(t *testing.T, r *Recovery, _ *commandLog) {
			_, err := r.CreateGroup(r.Self.Address, func(Member) ([]byte, error) { return nil, errRejected })
			if !errors.Is(err, errRejected) {
				t.Fatal(err)
			}
		}, false},
		{"before the directories are exchanged", func(t *testing.T, r *Recovery, m *commandLog) {
			createGroup(t, r, m, "recovered")
		}, false},
		{"after the exchange, before the old directory is renamed", func(t *testing.T, r *Recovery, m *commandLog) {
			createGroup(t, r, m, "recovered")
			between := r.dir + ".between"
			must(t, os.Rename(r.dir, between))
			must(t, os.Rename(r.dir+recoveringSuffix, r.dir))
			must(t, os.Rename(between, r.dir+recoveringSuffix))
		}, true},
		{"between the two renames of a file system without exchange", func(t *testing.T, r *Recovery, m *commandLog) {
			createGroup(t, r, m, "recovered")
			must(t, os.Rename(r.dir, r.dir+".lost-1"))
		}, true},
	} {
		runInBubble(t, killed.name, func(t *testing.T) {
			c, n, want := lostMajority(t, false)
			r, machine := openRecovery(t, n)
			before := r.Self.ID()
			killed.at(t, r, machine)
			must(t, r.Close())

			r, machine = openRecovery(t, n)
			if r.OnlyVoter() != killed.active {
				t.Fatalf("the new group is active: %v, want %v", r.OnlyVoter(), killed.active)
			}
			if !killed.active {
				_, err := createGroup(t, r, machine, "recovered").Activate()
				must(t, err)
			}
			must(t, r.Close())
			if o := readOrigin(n.config.Dir + ".lost-1"); o.id != before {
				t.Errorf("the kept directory is that of %q, want %s", o.id, before)
			}
			if _, err := os.Lstat(n.config.Dir + recoveringSuffix); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("%s is left: %v", n.config.Dir+recoveringSuffix, err)
			}
			c.wantWorkingGroup(n, append(want, "recovered")...)
		})
	}
}

// The rollback of a killed recovery can be killed too. The next one must still recognize the unused directory.
func TestRollbackOfARecoveryRemovesTheMarkAfterTheState(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "raft")
	synctest.Test(t, func(t *testing.T) {
		_, n, _ := lostMajority(t, false)
		r, machine := openRecovery(t, n)
		createGroup(t, r, machine, "recovered")
		must(t, r.Close())
		must(t, os.Rename(r.dir, dir))
		must(t, os.Rename(r.dir+recoveringSuffix, dir+recoveringSuffix))
	})
	watcher, err := fsnotify.NewBufferedWatcher(100)
	must(t, err)
	defer watcher.Close()
	must(t, watcher.Add(dir+recoveringSuffix))

	must(t, finishRecovery(dir))

	remaining := map[string]bool{identityFile: true, logFile: true}
	for event := range watcher.Events {
		if !event.Has(fsnotify.Remove) {
			continue
		}
		name := filepath.Base(event.Name)
		if name == recoveryMarkFile {
			break
		}
		delete(remaining, name)
	}
	if len(remaining) > 0 {
		t.Errorf("the mark was removed before the files %v, want it removed after them", remaining)
	}
}

func TestNodeIsRecoveredASecondTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, n, want := lostMajority(t, false)
		for _, command := range []string{"first", "second"} {
			r, machine := openRecovery(t, n)
			createGroup(t, r, machine, "not this one") // killed before activation
			must(t, r.Close())
			r, machine = openRecovery(t, n)
			_, err := createGroup(t, r, machine, command).Activate()
			must(t, err)
			must(t, r.Close())
			want = append(want, command)
		}
		c.wantWorkingGroup(n, want...)
	})
}

func TestDirectoryWithoutStateCannotBeRecovered(t *testing.T) {
	open := func(dir string) error {
		r, err := OpenForRecovery(dir, "0.1", &commandLog{}, zerolog.Nop())
		if err == nil {
			must(t, r.Close())
		}
		return err
	}
	runInBubble(t, "a missing directory", func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "raft")
		wantError(t, open(dir), ErrNoState)
		if _, err := os.Lstat(dir); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the directory was created: %v", err)
		}
	})
	runInBubble(t, "a node that was never a member", func(t *testing.T) {
		c := newCluster(t, "a")
		must(t, c.nodes["a"].Close())
		wantError(t, open(c.nodes["a"].config.Dir), ErrNoState)
	})
	runInBubble(t, "a directory that a store has open", func(t *testing.T) {
		c := bootstrappedCluster(t, "a")
		wantError(t, open(c.nodes["a"].config.Dir), ErrLocked)
	})
	runInBubble(t, "a directory next to an unrelated interrupted recovery", func(t *testing.T) {
		_, n, _ := lostMajority(t, false)
		_, other, _ := lostMajority(t, false)
		must(t, os.Rename(other.config.Dir, n.config.Dir+recoveringSuffix))
		if err := open(n.config.Dir); err == nil || !strings.Contains(err.Error(), "rename the one") {
			t.Errorf("error is %v", err)
		}
	})
	runInBubble(t, "a log that a newer ramd wrote", func(t *testing.T) {
		c := newCluster(t, "a")
		n := c.nodes["a"]
		n.machine.newVersion = true
		must(t, n.Bootstrap(t.Context(), []Member{n.Self()}))
		c.leader()
		c.propose("newer than this")
		must(t, n.Close())
		wantError(t, open(n.config.Dir), ErrIncompatible)
	})
}

func TestRecoveryOnAFileSystemWithoutAtomicExchange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, n, want := lostMajority(t, false)
		r, machine := openRecovery(t, n)
		before := r.Self.ID()
		next := createGroup(t, r, machine, "recovered")
		var kept string
		var err error
		testenv.WithFailingSyscall(t, unix.SYS_RENAMEAT2, unix.EINVAL, func() { kept, err = next.Activate() })
		must(t, err)
		must(t, r.Close())
		if got := readOrigin(kept).id; got != before {
			t.Errorf("%s is the old directory of %q, want %s", kept, got, before)
		}
		c.wantWorkingGroup(n, append(want, "recovered")...)
	})
}
