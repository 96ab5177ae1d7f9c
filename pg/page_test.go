package pg_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
)

func BenchmarkPageChecksum(b *testing.B) {
	page := make([]byte, 8192)
	b.SetBytes(int64(len(page)))
	for b.Loop() {
		pg.PageChecksum(page, 1)
	}
}

func TestParseRelationFile(t *testing.T) {
	for name, want := range map[string]pg.RelationFile{
		"global/1262":       {Relation: pg.Relation{Tablespace: 1664, FileNumber: 1262}},
		"base/5/16400_vm.2": {Relation: pg.Relation{Tablespace: 1663, Database: 5, FileNumber: 16400}, Fork: "_vm", Segment: 2},
		"pg_tblspc/7/PG_15_202209061/5/16400_init": {Relation: pg.Relation{Tablespace: 7, Database: 5, FileNumber: 16400}, Fork: pg.InitFork},
		"base/5/t3_16400":                          {},
		"base/5/pg_filenode.map":                   {},
		"pg_xact/0000":                             {},
	} {
		if got, ok := pg.ParseRelationFile(name); got != want || ok != (want != pg.RelationFile{}) {
			t.Errorf("ParseRelationFile(%q) = %+v, %v; want %+v", name, got, ok, want)
		}
	}
}
