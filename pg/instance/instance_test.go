package instance_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestOpenRejectsInvalidConfig(t *testing.T) {
	good := pgtest.New(t, "a").Plain()
	for name, test := range map[string]struct {
		change  func(*instance.Config)
		root    bool
		message []string
	}{
		"no such version":     {func(c *instance.Config) { c.Major = 3 }, false, []string{"version 3", "/usr/lib/postgresql/3/bin", "apt-get install postgresql-3"}},
		"no such directory":   {func(c *instance.Config) { c.BinDir = "/nonexistent" }, false, []string{"/nonexistent (not there)", "bin_dir"}},
		"a missing program":   {func(c *instance.Config) { c.BinDir = "/bin" }, false, []string{"/bin (no postgres)"}},
		"state path too long": {func(c *instance.Config) { c.StateDir = "/tmp/" + strings.Repeat("x", 90) }, false, []string{"too long", "--data-dir"}},
		"no port":             {func(c *instance.Config) { c.Port = 0 }, false, []string{"port 0"}},
		"no data directory":   {func(c *instance.Config) { c.DataDir = "" }, false, []string{"set data_dir"}},
		"the user root":       {func(c *instance.Config) { c.User = "root" }, true, []string{"refuses to run as root", "postgres.user"}},
		"an unknown user":     {func(c *instance.Config) { c.User = "no-such-user" }, true, []string{`"no-such-user"`, "does not exist", "useradd"}},
	} {
		t.Run(name, func(t *testing.T) {
			if test.root && os.Geteuid() != 0 {
				t.Skip("needs root, because other users run PostgreSQL as themselves")
			}
			cfg := good
			test.change(&cfg)
			_, err := instance.Open(cfg)
			pgtest.WantError(t, err, nil, test.message...)
		})
	}
	t.Run("another version in the given directory", func(t *testing.T) {
		_, err := program.Find(pgtest.New(t, "a").Programs.Binaries.Dir, 12, sysuser.User{})
		pgtest.WantError(t, err, program.ErrNoBinaries, "(version ")
	})
}

func TestDataDirectorySymlinkIsResolved(t *testing.T) {
	n := pgtest.New(t, "a", func(c *instance.Config) {
		dir := filepath.Dir(c.DataDir)
		if err := os.Mkdir(filepath.Join(dir, "disk"), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(filepath.Join(dir, "disk"), filepath.Join(dir, "link")); err != nil {
			t.Fatal(err)
		}
		c.DataDir = filepath.Join(dir, "link", "data")
	})
	if want := filepath.Join(n.Dir, "disk", "data"); n.DataDir() != want {
		t.Errorf("%s, want %s", n.DataDir(), want)
	}
}
