package hotset

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestBatchesCoverTheMostImportantBlocks(t *testing.T) {
	many := slices.Repeat(Bitmap{0xff}, 32)
	set := Set{BlockSize: 8192, Files: []File{
		{Path: "global/1262", Buffered: many},
		{Path: "base/7/20000_vm", Buffered: many},
		{Path: "pg_tblspc/9/PG_15_202209061/7/20001.2", Buffered: Bitmap{0b10111}},
		{Path: "base/5/1259", Buffered: many}, // a catalog
		{Path: "base/7/20000", Buffered: many},
	}}
	if got := set.Databases(); !slices.Equal(got, []uint32{7}) {
		t.Errorf("the hot databases are %v, want only 7", got)
	}
	type statement struct {
		Tablespace, Node uint32
		Firsts, Lasts    []int64
	}
	var got []statement
	for _, p := range partsByDatabase(set, (4+256+130)*8192)[7] {
		for b := range p.batches(1000) {
			got = append(got, statement{p.tablespace, p.node, b.firsts, b.lasts})
		}
	}
	want := []statement{
		{9, 20001, []int64{2000, 2004}, []int64{2002, 2004}},
		{1663, 20000, []int64{0}, []int64{127}},
		{1663, 20000, []int64{128}, []int64{129}},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("statements (-want +got):\n%s", diff)
	}
}
