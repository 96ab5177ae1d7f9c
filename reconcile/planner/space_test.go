package planner_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

func TestACloneNeedsRoomOnTheDiskOfTheDataDirectory(t *testing.T) {
	// Of 100 GB, 70 are in a tablespace, whose disk has room for everything.
	for free, fits := range map[pg.Bytes]bool{20 * pg.GB: false, 40 * pg.GB: true} {
		view := state.NodeView{Report: state.Report{
			Server: pg.Server{Size: 100 * pg.GB},
			DiskFacts: state.DiskFacts{
				FileSystems: []state.FileSystem{
					{Contents: []state.DiskUse{state.UseData}, Size: 30*pg.GB + free, Free: free},
					{Contents: []state.DiskUse{state.UseTablespaces}, Size: 570 * pg.GB, Free: 500 * pg.GB},
				},
			},
		}}
		obs := state.Observed{Nodes: map[string]state.NodeView{"a": view, "b": view}}
		if blocker := planner.NoRoomToClone(&state.Record{Primary: "a"}, obs, "b"); (blocker == "") != fits {
			t.Errorf("with %s free: got %q, want that the clone fits: %t", free, blocker, fits)
		}
	}
}
