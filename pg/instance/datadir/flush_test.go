package datadir

import (
	"testing"

	"github.com/ramhq/ram/pg"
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
		if got := syncfsIsFaster(c.files, c.unwritten); got != c.want {
			t.Errorf("%s: got %t", c.rule, got)
		}
	}
}
