// Package installed finds the PostgreSQL that tests use.
package installed

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// BinDir returns the directory of PostgreSQL's programs: RAM_TEST_BINDIR, or that of the newest Debian package, or the
// one on PATH. If there is none, the test fails.
func BinDir(t testing.TB) string {
	t.Helper()
	if dir := os.Getenv("RAM_TEST_BINDIR"); dir != "" {
		return dir
	}
	if dirs, _ := filepath.Glob("/usr/lib/postgresql/*/bin"); len(dirs) > 0 {
		return slices.Max(dirs)
	}
	path, err := exec.LookPath("initdb")
	if err != nil {
		t.Fatal("this test needs PostgreSQL: apt-get install postgresql-15")
	}
	return filepath.Dir(path)
}
