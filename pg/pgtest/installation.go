package pgtest

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// Installation is a copy of PostgreSQL's binaries. Tests replace its files to simulate a package upgrade.
type Installation struct {
	// BinDir is the directory of the programs.
	BinDir string
	// Version is the version of the binaries, in the format of server_version.
	Version string
}

// CopyInstallation copies the programs of the PostgreSQL that tests use, or of RAM_TEST_BINDIR.
func CopyInstallation(t *testing.T) *Installation {
	t.Helper()
	from, err := Installed()
	if err != nil {
		t.Fatal(err)
	}
	return copyInstallation(t, from)
}

// CopyInstallationOf is like CopyInstallation for the programs that BinDirOf returns.
func CopyInstallationOf(t testing.TB, major int) *Installation {
	t.Helper()
	from, err := program.Find(BinDirOf(t, major), major, sysuser.User{})
	if err != nil {
		t.Fatal(err)
	}
	return copyInstallation(t, from)
}

func copyInstallation(t testing.TB, from program.Binaries) *Installation {
	t.Helper()
	dir := testenv.TempDir(t)
	i := &Installation{BinDir: filepath.Join(dir, "bin"), Version: from.ServerVersion}
	copyDir(t, from.Dir, i.BinDir)
	// ramd rejects programs that a group can write, as it can those of conda's packages.
	if out, err := exec.Command("chmod", "-R", "go-w", i.BinDir).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	// A relocatable installation finds its other files relative to its binaries.
	for _, name := range []string{"lib", "share"} {
		if err := os.Symlink(filepath.Join(filepath.Dir(from.Dir), name), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	return i
}

// Upgrade simulates the next minor release by patching the version string in all binaries.
func (i *Installation) Upgrade(t *testing.T) {
	t.Helper()
	release := pg.ReleaseOf(i.Version)
	last := release[len(release)-1]
	if last < '0' || last > '9' {
		t.Skipf("version %s has no minor release", release)
	}
	next := release[:len(release)-1] + string('0'+(last-'0'+1)%10)
	version := next + strings.TrimPrefix(i.Version, release)
	programs, err := os.ReadDir(i.BinDir)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range programs {
		path := filepath.Join(i.BinDir, p.Name())
		if !p.Type().IsRegular() {
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		Replace(t, path, bytes.ReplaceAll(text, []byte(i.Version), []byte(version)))
	}
	i.Version = version
	installed, err := program.Find(i.BinDir, Major(t), sysuser.User{})
	if err != nil || installed.ServerVersion != version {
		t.Fatalf("the programs are of version %q, want %q: %v", installed.ServerVersion, version, err)
	}
}

// UpgradeIncompatibly is like Upgrade, but servers that are already running can no longer load the library of the WAL
// receiver, as after an update from 15.18 to 15.19. It must be the last change of the installation.
func (i *Installation) UpgradeIncompatibly(t *testing.T) {
	t.Helper()
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	// A server finds its libraries relative to the resolved path of its binary at its start.
	next := CopyInstallation(t)
	next.Upgrade(t)
	postgres := filepath.Join(i.BinDir, "postgres")
	must(os.Symlink(filepath.Join(next.BinDir, "postgres"), postgres+".new"))
	must(os.Rename(postgres+".new", postgres))
	i.Version = next.Version

	lib := filepath.Join(filepath.Dir(i.BinDir), "lib")
	original, err := os.Readlink(lib)
	must(err)
	files, err := os.ReadDir(original)
	must(errors.Join(err, os.Mkdir(lib+".new", 0o755)))
	for _, file := range files {
		if file.Name() != "libpqwalreceiver.so" {
			must(os.Symlink(filepath.Join(original, file.Name()), filepath.Join(lib+".new", file.Name())))
		}
	}
	must(os.Symlink(lib+".new", lib+".link"))
	must(os.Rename(lib+".link", lib))
}

// Replace replaces a binary or library as a package manager does: running processes keep the old file.
func Replace(t testing.TB, path string, content []byte) {
	t.Helper()
	next := path + ".dpkg-new"
	if err := testenv.WriteProgram(next, content); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(next, path); err != nil {
		t.Fatal(err)
	}
}

// Compared returns the versions of the running and the installed binaries, without waiting for the next periodic
// comparison.
func (n *Node) Compared(t *testing.T) *pg.BinaryVersions {
	t.Helper()
	pid, running := Probe(t, n).PID, n.SQL(t, "SHOW server_version")
	var found *pg.BinaryVersions
	WaitFor(t, "the installed program prints its version in time", func() bool {
		var c program.Comparison
		c.Refresh(t.Context(), n.Runner(), pid, running)
		found = c.Of(pid)
		return found != nil
	})
	return found
}
