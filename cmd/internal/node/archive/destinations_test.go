package archive

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec"
)

func TestPlaceholdersAreThoseOfPostgreSQL(t *testing.T) {
	got := expandCommand("cp %p /wal/%f && date +%%p %x", "/spool/100%f/00000002.history")
	if want := "cp /spool/100%f/00000002.history /wal/00000002.history && date +%p %x"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func specWithCommand(command string) *spec.Cluster {
	return &spec.Cluster{Nodes: []spec.Node{{Name: "a", Parameters: map[string]string{spec.ArchiveCommand: command}}}}
}

// newDataDir returns a data directory of a system, with an empty file "wal".
func newDataDir(t *testing.T, system uint64) string {
	t.Helper()
	dir := t.TempDir()
	err := errors.Join(os.Mkdir(filepath.Join(dir, "base"), 0o700), os.Mkdir(filepath.Join(dir, "global"), 0o700),
		os.WriteFile(filepath.Join(dir, "global", "pg_control"), binary.NativeEndian.AppendUint64(nil, system), 0o600),
		os.WriteFile(filepath.Join(dir, "wal"), nil, 0o600))
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestACommandGetsNoWALOfTheOldSystemInAnUpgradedDirectory(t *testing.T) {
	dir := newDataDir(t, 18)
	err := commandShell{dataDir: dir, system: 15}.run(t.Context(), specWithCommand("cp %p copied"), "a", "wal")
	if _, statErr := os.Stat(filepath.Join(dir, "copied")); err == nil || statErr == nil {
		t.Errorf("the command has run, or there is no error: %v", err)
	}
}

func TestACommandHasTheUmaskOfPostgreSQL(t *testing.T) {
	for dirMode, want := range map[os.FileMode]os.FileMode{0o700: 0o600, 0o750: 0o640} {
		dir := newDataDir(t, 7)
		if err := os.Chmod(dir, dirMode); err != nil {
			t.Fatal(err)
		}
		c := specWithCommand("cat %p >written && cp %p copied")
		if err := (commandShell{dataDir: dir, system: 7}).run(t.Context(), c, "a", "wal"); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"written", "copied"} {
			info, err := os.Stat(filepath.Join(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			if info.Mode() != want {
				t.Errorf("in a data directory with %s, the %s file has %s, want %s", dirMode, name, info.Mode(), want)
			}
		}
	}
}

func TestTheOutputOfASensitiveCommandIsOmitted(t *testing.T) {
	dir := newDataDir(t, 7)
	for _, sensitive := range []bool{false, true} {
		c := specWithCommand("echo cannot reach swordfish; false")
		if sensitive {
			c.Sensitive = []string{"node.a.parameters.archive_command"}
		}
		err := commandShell{dataDir: dir, system: 7}.run(t.Context(), c, "a", "wal")
		if err == nil || strings.Contains(err.Error(), "swordfish") == sensitive {
			t.Errorf("sensitive: %t; error: %v", sensitive, err)
		}
	}
}

func TestACommandIsKilledWithItsChildrenAtTheDeadline(t *testing.T) {
	dir := newDataDir(t, 7)
	sh := commandShell{dataDir: dir, system: 7}
	var child int
	timeout := 50 * time.Millisecond
	testenv.Await(t, func() error {
		timeout *= 2 // on a busy machine, the deadline may precede the start of the child
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		if err := sh.execute(ctx, "077", "sleep 600 & echo $! >child; wait", "wal"); err == nil {
			t.Fatal("the command has succeeded")
		}
		text, _ := os.ReadFile(filepath.Join(dir, "child"))
		_, err := fmt.Sscan(string(text), &child)
		return err
	})
	testenv.Await(t, func() error {
		// A zombie has no command line.
		if line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", child)); len(line) > 0 {
			return fmt.Errorf("the child still runs: %q", line)
		}
		return nil
	})
	if _, err := os.Stat(filepath.Join(dir, "wal"+wal.SentSuffix)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the file is marked as sent: %v", err)
	}
	// The killed shell no longer blocks the next command.
	testenv.Await(t, func() error { return sh.execute(t.Context(), "077", "test -f wal", "wal") })
}
