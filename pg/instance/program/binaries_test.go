package program_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestFindRequiresAllPrograms(t *testing.T) {
	n := pgtest.New(t, "a")
	installed, dir := n.Programs.Binaries.Dir, t.TempDir()
	for _, name := range []string{"postgres", "initdb", "pg_basebackup", "pg_rewind", "pg_waldump"} {
		if _, err := program.Find(dir, n.Config.Major, sysuser.User{}); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("without %s: got %v, want an error that names the program", name, err)
		}
		if err := os.Symlink(filepath.Join(installed, name), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := program.Find(dir, n.Config.Major, sysuser.User{}); err != nil {
		t.Error(err)
	}
}
