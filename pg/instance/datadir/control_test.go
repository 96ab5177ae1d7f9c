package datadir_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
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

func TestReadErrorIsNotReportedAsDamage(t *testing.T) {
	for _, test := range []struct {
		name    string
		create  func(global string) error
		damaged bool
	}{
		{"missing file", func(global string) error { return os.Mkdir(global, 0o700) }, true},
		{"empty file", func(global string) error {
			return errors.Join(os.Mkdir(global, 0o700), os.WriteFile(filepath.Join(global, "pg_control"), nil, 0o600))
		}, true},
		// Unlike a lack of permission, a name that is too long also causes an error for root.
		{"read error", func(global string) error { return os.Symlink(strings.Repeat("x", 300), global) }, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := test.create(filepath.Join(dir, "global")); err != nil {
				t.Fatal(err)
			}
			_, err := datadir.New(datadir.Config{}).Control.ReadIn(t.Context(), dir)
			if err == nil || strings.Contains(err.Error(), "move it away") != test.damaged {
				t.Errorf("got %v, want an error that reports damage: %t", err, test.damaged)
			}
		})
	}
}
