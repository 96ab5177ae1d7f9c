package planner_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

func TestNoCloneBeginsWithoutDiskSpace(t *testing.T) {
	disk := func(free pg.Bytes, uses ...state.DiskUse) state.FileSystem {
		return state.FileSystem{Contents: uses, Size: 100 * pg.GB, Free: free}
	}
	for _, rule := range []struct {
		name  string
		disks []state.FileSystem
		want  string
	}{
		{"enough space", []state.FileSystem{disk(11*pg.GB, state.UseData)}, ""},
		{"not enough space", []state.FileSystem{disk(9*pg.GB, state.UseData), disk(50*pg.GB, state.UseBackups)}, "node b has no room"},
		{"tablespaces are elsewhere", []state.FileSystem{disk(9*pg.GB, state.UseData), disk(2*pg.GB, state.UseTablespaces)}, ""},
		{"unknown disk usage", nil, ""},
	} {
		t.Run(rule.name, func(t *testing.T) {
			var a, b state.NodeView
			a.Report.Server.Size, b.Report.FileSystems = 10*pg.GB, rule.disks
			obs := state.Observed{Nodes: map[string]state.NodeView{"a": a, "b": b}}
			got := planner.NoRoomToClone(&state.Record{Primary: "a"}, obs, "b")
			if (got == "") != (rule.want == "") || !strings.HasPrefix(got, rule.want) {
				t.Errorf("NoRoomToClone = %q, which does not match this case", got)
			}
		})
	}
}
