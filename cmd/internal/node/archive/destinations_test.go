package archive

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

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

func TestACommandHasTheUmaskOfPostgreSQL(t *testing.T) {
	for dirMode, want := range map[os.FileMode]os.FileMode{0o700: 0o600, 0o750: 0o640} {
		dir := t.TempDir()
		if err := errors.Join(os.Chmod(dir, dirMode), os.WriteFile(filepath.Join(dir, "wal"), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		c := specWithCommand("cat %p >written && cp %p copied")
		if err := (commandShell{dataDir: dir}).run(t.Context(), c, "a", "wal"); err != nil {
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
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "wal"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, sensitive := range []bool{false, true} {
		c := specWithCommand("echo cannot reach swordfish; false")
		if sensitive {
			c.Sensitive = []string{"node.a.parameters.archive_command"}
		}
		err := commandShell{dataDir: dir}.run(t.Context(), c, "a", "wal")
		if err == nil || strings.Contains(err.Error(), "swordfish") == sensitive {
			t.Errorf("sensitive: %t; error: %v", sensitive, err)
		}
	}
}
