package local

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec/hostfile"
)

func TestAttributesInUseStayAllowed(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	postgres, err := sysuser.LookUp("postgres")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	m := &Policy{
		env:  Environment{Cluster: "demo", Node: "a", StateDir: filepath.Join(dir, "state")},
		Host: hostfile.New(filepath.Join(dir, "none.hcl"), filepath.Join(dir, "state")),
	}
	server := state.Server{DataDir: filepath.Join(dir, "data"), BinDir: filepath.Join(dir, "bin")}
	check := func(name string, programs, dataDir bool) {
		t.Helper()
		r := m.Check(server)
		if (r.Programs == nil) != programs || (r.DataDir == nil) != dataDir {
			t.Errorf("%s: programs %v, data directory %v", name, r.Programs, r.DataDir)
		}
	}
	must := func(errs ...error) {
		t.Helper()
		for _, err := range errs {
			if err != nil {
				t.Fatal(err)
			}
		}
	}

	started := filepath.Join(server.BinDir, "postgres")
	must(os.Chmod(filepath.Dir(dir), 0o755)) // PostgreSQL's user must be able to enter it
	must(os.Mkdir(m.env.StateDir, 0o755), os.Mkdir(server.BinDir, 0o755), testenv.WriteProgram(started, nil), os.Chown(started, 65534, 65534))
	check("another user's binaries, and a directory owned by root", false, false)
	must(os.Mkdir(server.DataDir, 0o700), os.Chown(server.DataDir, int(postgres.UID), int(postgres.GID)))
	check("a directory that PostgreSQL's user already owns", false, true)
	options := filepath.Join(server.DataDir, "postmaster.opts")
	must(os.WriteFile(options, []byte(started+` "-D" "x"`+"\n"), 0o600), os.Chown(options, int(postgres.UID), int(postgres.GID)))
	check("the binaries that an earlier ramd started", true, true)
	must(os.Rename(server.DataDir, server.DataDir+".ram-aside-1"))
	check("while the directory is being replaced", false, true)

	m.rememberUsed(server)
	must(os.RemoveAll(server.DataDir + ".ram-aside-1"))
	check("after the disk was lost", true, true)
	server.DataDir += "-other"
	check("another directory", true, false)
}
