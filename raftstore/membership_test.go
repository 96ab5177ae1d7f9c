package raftstore

import (
	"errors"
	"os"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
)

// roles formats the members as "name" for a voter and "name-" for a nonvoter.
func roles(members []Member) []string {
	var all []string
	for _, m := range members {
		if m.Voter {
			all = append(all, m.Name)
		} else {
			all = append(all, m.Name+"-")
		}
	}
	return all
}

// change applies a membership change on the current leader.
func (c *cluster) change(what func(leader *node) error) {
	c.t.Helper()
	c.eventually("a change of the members", func() bool {
		err := what(c.leader())
		if err != nil && !errors.Is(err, ErrNotLeader) {
			c.t.Fatal(err)
		}
		return err == nil
	})
}

func (c *cluster) wantMembers(want ...string) {
	c.t.Helper()
	for name, n := range c.nodes {
		c.eventually(name+" to see the members", func() bool { return cmp.Equal(want, roles(n.Members())) })
	}
}

func TestMembershipCallsCanBeRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		c := bootstrappedCluster(t, "a")
		b := c.add("b")
		steps := []struct {
			name string
			call func(*node) error
			want []string
		}{
			{"add a nonvoter", func(l *node) error { return l.AddNonvoter(ctx, b.Self()) }, []string{"a", "b-"}},
			{"promote it", func(l *node) error { return l.Promote(ctx, "b") }, []string{"a", "b"}},
			{"demote it", func(l *node) error { return l.Demote(ctx, "b") }, []string{"a", "b-"}},
			{"add it as a voter", func(l *node) error { return l.AddVoter(ctx, b.Self()) }, []string{"a", "b"}},
			{"add the voter as a nonvoter", func(l *node) error { return l.AddNonvoter(ctx, b.Self()) }, []string{"a", "b"}},
			{"remove it", func(l *node) error { return l.RemoveMember(ctx, "b") }, []string{"a"}},
		}
		for _, step := range steps {
			for range 2 {
				c.change(step.call)
				if diff := cmp.Diff(step.want, roles(c.leader().Members())); diff != "" {
					t.Errorf("%s: members (-want +got):\n%s", step.name, diff)
				}
			}
		}
	})
}

func TestRemoveMemberTransfersLeadershipFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a", "b", "c")
		old := c.leader()
		wantError(t, old.RemoveMember(t.Context(), old.name), ErrNotLeader)
		c.change(func(leader *node) error { return leader.RemoveMember(t.Context(), old.name) })
		delete(c.nodes, old.name)
		defer old.Close()
		c.propose("one")
		c.converge("one")
		if got := len(c.leader().Members()); got != 2 {
			t.Errorf("%d members are left of three", got)
		}
	})
}

func TestVotersDoNotChangeIfTheGroupWouldLoseItsMajority(t *testing.T) {
	for name, change := range map[string]func(t *testing.T, c *cluster, leader, running *node) error{
		"remove": func(t *testing.T, _ *cluster, leader, running *node) error {
			return leader.RemoveMember(t.Context(), running.name)
		},
		"demote": func(t *testing.T, _ *cluster, leader, running *node) error {
			return leader.Demote(t.Context(), running.name)
		},
		"promote": func(t *testing.T, c *cluster, leader, _ *node) error {
			d := c.add("d")
			must(t, leader.AddNonvoter(t.Context(), d.Self()))
			must(t, d.Close())
			return leader.Promote(t.Context(), "d")
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			c := bootstrappedCluster(t, "a", "b", "c")
			c.propose("one")
			c.converge("one")
			leader := c.leader()
			var others []*node
			for _, n := range c.nodes {
				if n != leader {
					others = append(others, n)
				}
			}
			must(t, others[0].Close())
			wantError(t, change(t, c, leader, others[1]), ErrNoQuorum)
			if _, err := leader.Propose(t.Context(), []byte("two")); err != nil {
				t.Errorf("the group commits nothing after the rejected change: %v", err)
			}
		})
	}
}

func TestLastVoterCannotBeRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a")
		if err := c.leader().RemoveMember(t.Context(), "a"); err == nil || errors.Is(err, ErrNotLeader) {
			t.Errorf("removing the only voter returned %v", err)
		}
		c.propose("one")
	})
}

func TestTwoMembersCannotHaveTheSameAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a")
		err := c.leader().AddVoter(t.Context(), Member{Name: "b", Incarnation: "00000000", Address: c.nodes["a"].Address()})
		if err == nil {
			t.Fatal("b became a member at a's address")
		}
		if err := c.leader().Promote(t.Context(), "unknown"); err == nil {
			t.Error("a node that is not a member was promoted")
		}
		for _, wrong := range []Member{
			{Name: "b#1", Incarnation: "00000000", Address: "127.0.0.1:1"},
			{Name: "b", Address: "127.0.0.1:1"},
			{Name: "b", Incarnation: "00000000"},
		} {
			if err := c.leader().AddVoter(t.Context(), wrong); err == nil {
				t.Errorf("%+v became a member", wrong)
			}
		}
	})
}

func TestNodeWithWipedDiskIsANewMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a", "b", "c")
		c.propose("one")
		c.converge("one")
		wiped := c.follower()
		before := wiped.ID()
		must(t, wiped.Close())
		must(t, os.RemoveAll(wiped.config.Dir))
		c.open(wiped)
		if wiped.ID() == before {
			t.Fatal("a wiped node kept its old ID")
		}
		if wiped.IsMember() {
			t.Error("a wiped node considers itself a member")
		}
		for range 2 {
			c.change(func(leader *node) error { return leader.AddVoter(t.Context(), wiped.Self()) })
		}
		c.propose("two")
		c.converge("one", "two")
		c.wantMembers("a", "b", "c")
		for _, m := range c.leader().Members() {
			if m.ID() == before {
				t.Errorf("the old incarnation %s is still a member", before)
			}
		}
		if !wiped.IsMember() {
			t.Error("the new incarnation does not consider itself a member")
		}
	})
}

// Raft requests do not identify their receiver, so the handshake must. Otherwise the wiped node, at its old address,
// would store entries and vote as its previous incarnation.
func TestWipedNodeDoesNotCountAsTheMemberThatItWas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a", "b", "c")
		c.propose("one")
		c.converge("one")
		leader := c.leader()
		var others []*node
		for _, n := range c.nodes {
			if n != leader {
				others = append(others, n)
			}
		}
		stopped, wiped := others[0], others[1]
		must(t, stopped.Close())
		must(t, wiped.Close())
		must(t, os.RemoveAll(wiped.config.Dir))
		c.open(wiped)
		if _, err := leader.Propose(t.Context(), []byte("two")); err == nil {
			t.Fatal("the wiped node counted towards a majority")
		}
		c.eventually("the leader to lose its majority", func() bool { return !leader.IsLeader() })
		c.eventually("the rejection to be logged", func() bool { return c.log.count("raft connection rejected") > 0 })
		if has, err := wiped.HasState(); has || err != nil {
			t.Errorf("the wiped node has state before it was added (%v)", err)
		}
		c.open(stopped)
		c.change(func(leader *node) error { return leader.AddVoter(t.Context(), wiped.Self()) })
		c.propose("three")
		for _, n := range c.nodes {
			c.eventually(n.name+" to have all commands", func() bool {
				got := n.machine.commands()
				return len(got) > 1 && got[0] == "one" && got[len(got)-1] == "three"
			})
		}
	})
}

func TestRemovedMemberRejoinsAfterItsDirectoryWasRenamed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrappedCluster(t, "a", "b", "c")
		c.propose("one")
		c.converge("one")
		removed := c.follower()
		before := removed.ID()
		c.change(func(leader *node) error { return leader.RemoveMember(t.Context(), removed.name) })
		c.propose("two")
		c.eventually("the removed node to be gone", func() bool { return len(c.leader().Members()) == 2 })

		_, err := RenameRemoved(removed.config.Dir)
		wantError(t, err, ErrLocked)
		must(t, removed.Close())
		for n, want := range []string{".removed-1", ".removed-2"} {
			newPath, err := RenameRemoved(removed.config.Dir)
			must(t, err)
			if newPath != removed.config.Dir+want {
				t.Errorf("directory number %d was renamed to %s", n, newPath)
			}
			c.open(removed)
			if removed.ID() == before {
				t.Fatal("the member kept its old ID")
			}
			must(t, removed.Close())
		}
		c.open(removed)
		c.change(func(leader *node) error { return leader.AddVoter(t.Context(), removed.Self()) })
		c.converge("one", "two")
		if newPath, err := RenameRemoved(removed.config.Dir + "-missing"); newPath != "" || err != nil {
			t.Errorf("renaming a missing directory returned %q, %v", newPath, err)
		}
	})
}
