package raftstore

import (
	"os"
	"slices"
	"testing"
)

func TestPositionsConflict(t *testing.T) {
	committed := position{index: 10, term: 3}
	for other, want := range map[position]bool{
		{}: false, {9, 2}: false, {9, 3}: false, {10, 3}: false, {11, 3}: false, {11, 4}: false,
		{9, 4}: true, {10, 2}: true, {10, 4}: true, {11, 2}: true,
	} {
		if got := committed.conflicts(other); got != want {
			t.Errorf("%v.conflicts(%v) = %t, want %t", committed, other, got, want)
		}
	}
}

// Two nodes commit commands while the third is down. Then one of the two returns from a disk snapshot, and continues
// with the third.
func TestMachineNeverMixesTwoHistories(t *testing.T) {
	for name, tc := range map[string]struct {
		lost, later         int
		compacted, sameTerm bool
	}{
		"the node's log is longer":          {lost: 10, later: 2},
		"the leader's log is longer":        {lost: 2, later: 100},
		"the node has compacted its log":    {lost: 30, later: 2, compacted: true},
		"both histories have the same term": {lost: 2, later: 10, sameTerm: true},
	} {
		runInBubble(t, name, func(t *testing.T) {
			c := bootstrappedCluster(t, "a", "b", "c")
			if tc.compacted {
				c.compacting()
			}
			c.propose("common")
			c.converge("common")
			ahead, restored := c.leader(), c.follower()
			down := c.all[slices.IndexFunc(c.all, func(n *node) bool { return n != ahead && n != restored })]
			must(t, down.Close())
			must(t, restored.Close())
			snapshot := t.TempDir()
			must(t, os.CopyFS(snapshot, os.DirFS(restored.config.Dir)))
			c.open(restored)
			if tc.sameTerm { // the restored node will not remember this election
				c.eventually("a transfer", func() bool { return ahead.TransferLeadership(t.Context(), restored.name) == nil })
			}
			want := append([]string{"common"}, commands("lost", tc.lost)...)
			c.propose(want[1:]...)
			c.eventually("the commands to be applied", func() bool { return slices.Equal(ahead.machine.commands(), want) })
			if tc.compacted {
				c.eventually("compaction", func() bool { first, _ := ahead.log.FirstIndex(); return first > 20 })
			}
			c.network.cutOff(ahead.name)
			must(t, ahead.Close())
			must(t, restored.Close())

			restored.config.Dir = snapshot
			c.open(restored)
			c.open(down)
			c.propose(commands("later", tc.later)...)

			c.network.heal(ahead.name)
			awaitStop := func(is error, mentions ...string) {
				t.Helper()
				c.open(ahead)
				c.eventually("the node to stop", func() bool { return ahead.Err() != nil })
				wantError(t, ahead.Err(), is, mentions...)
				if got := ahead.machine.commands(); !slices.Equal(got, want) {
					t.Fatalf("the node has %v, want %v", got, want)
				}
				must(t, ahead.Close())
			}
			if tc.compacted || tc.sameTerm {
				awaitStop(ErrDiverged, "rename "+ahead.config.Dir)
				awaitStop(ErrDiverged) // a restart does not hide it
				c.propose("the others continue")
				return
			}
			awaitStop(ErrOverwritten)
			c.open(ahead)
			if got := ahead.machine.commands(); !slices.Contains(got, "common") {
				t.Errorf("after the restart, the node has %v, want the common history", got)
			}
			c.converge(append([]string{"common"}, commands("later", tc.later)...)...)
		})
	}
}
