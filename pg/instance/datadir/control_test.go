package datadir_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
)

// The test cannot create a valid file of an unknown format. pg_controldata also prints the values of a damaged file,
// with a warning; they must not be used.
func TestDamagedControlFileOfUnknownFormatIsRejected(t *testing.T) {
	n := pgtest.NewPrimary(t)
	path := filepath.Join(n.DataDir(), "global", "pg_control")
	file, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	file[8]++ // the format version
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	if found, err := n.Data.Inspect(t.Context()); !errors.Is(err, pg.ErrControlDamaged) {
		t.Errorf("Inspect returned %+v, %v; want ErrControlDamaged", found, err)
	}
}
