package datadir_test

import (
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
)

func TestSyncfsDependsOnFilesAndUnwrittenData(t *testing.T) {
	for _, c := range []struct {
		rule      string
		files     int
		unwritten pg.Bytes
		want      bool
	}{
		{"a small directory never waits for other programs", 1500, 0, false},
		{"many files on a quiet host", 100_000, 100 * pg.MB, true},
		{"many files beside a program that writes much", 100_000, 20 * pg.GB, false},
	} {
		if got := datadir.SyncfsIsFaster(c.files, c.unwritten); got != c.want {
			t.Errorf("%s: got %t", c.rule, got)
		}
	}
}
