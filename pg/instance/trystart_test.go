package instance_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestDryRunWhileServerIsRunning(t *testing.T) {
	n := pgtest.StartPrimary(t)
	before := pgtest.Probe(t, n)
	for name, test := range map[string]struct {
		settings []string
		message  string // empty if the server would start
	}{
		"the current settings":            {},
		"a setting that needs a restart":  {settings: []string{"max_connections = 50"}},
		"an installed library":            {settings: []string{"shared_preload_libraries = 'pg_stat_statements'"}},
		"a library that is not installed": {settings: []string{"shared_preload_libraries = 'no_such'"}, message: `could not access file "no_such"`},
		"conflicting settings": {
			settings: []string{"max_connections = 5", "superuser_reserved_connections = 5"}, message: "must be less than max_connections",
		},
		"certificates that are missing": {settings: []string{"ssl = on", "ssl_cert_file = 'none.crt'"}, message: "none.crt"},
		"huge pages that the kernel does not have": {
			settings: []string{"huge_pages = on", "shared_buffers = '7TB'"}, message: "vm.nr_hugepages",
		},
	} {
		t.Run(name, func(t *testing.T) {
			err := n.Process.TryStart(t.Context(), pgtest.Files(test.settings...))
			switch {
			case test.message == "" && err != nil:
				t.Errorf("the dry run failed: %v", err)
			case test.message != "" && (!errors.Is(err, instance.ErrWouldNotStart) || !strings.Contains(err.Error(), test.message)):
				t.Errorf("%v; want %q", err, test.message)
			}
		})
	}
	if after := pgtest.Probe(t, n); after.PID != before.PID || after.State != pg.ServerRunning {
		t.Errorf("the server was disturbed: %+v", after)
	}
	if _, err := os.Stat(filepath.Join(n.SocketDir(), "trial")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the directory of the dry run remains: %v", err)
	}
}

// Files that the configuration names without a path are in the data directory.
func TestDryRunFindsFilesInDataDirectory(t *testing.T) {
	n := pgtest.StartPrimary(t)
	for _, name := range []string{"server.crt", "server.key"} {
		if err := n.Programs.User.WriteFile(filepath.Join(n.DataDir(), name), []byte("no certificate")); err != nil {
			t.Fatal(err)
		}
	}
	err := n.Process.TryStart(t.Context(), pgtest.Files("ssl = on"))
	pgtest.WantError(t, err, instance.ErrWouldNotStart, "server.crt")
	if strings.Contains(err.Error(), "No such file") {
		t.Errorf("got %v, want the dry run to find the file", err)
	}
}

func TestDryRunThatCannotBePreparedIsInconclusiveAndLeavesNoFiles(t *testing.T) {
	n := pgtest.New(t, "a") // it has no data directory
	err := n.Process.TryStart(t.Context(), pgtest.Files())
	pgtest.WantError(t, err, nil, "PG_VERSION")
	if errors.Is(err, instance.ErrWouldNotStart) || errors.Is(err, instance.ErrDryRunFailed) {
		t.Errorf("the error blames the settings: %v", err)
	}
	if left, err := os.ReadDir(n.SocketDir()); err != nil || len(left) != 0 {
		t.Errorf("the socket directory has %v, %v; want an empty directory", left, err)
	}
}
