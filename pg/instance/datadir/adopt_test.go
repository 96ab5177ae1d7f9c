package datadir_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// configOf returns the modes, contents and symlink targets of the configuration files in a directory.
func configOf(t *testing.T, dir string) map[string]string {
	t.Helper()
	found := map[string]string{}
	files, _ := filepath.Glob(filepath.Join(dir, "*.conf*"))
	for _, path := range files {
		info, err := os.Lstat(path)
		if err != nil {
			t.Fatal(err)
		}
		text, err := os.Readlink(path)
		if err != nil {
			read, _ := os.ReadFile(path)
			text = info.Mode().String() + " " + string(read)
		}
		found[filepath.Base(path)] = text
	}
	return found
}

func existingServer(t *testing.T) *datadir.Dir {
	t.Helper()
	dir := t.TempDir()
	d := datadir.New(datadir.Config{Cluster: "x", Node: "a", Path: filepath.Join(dir, "data"), StateDir: filepath.Join(dir, "state"), Major: 15, Logger: zerolog.Nop()})
	at := func(name string) string { return filepath.Join(d.Path, name) }
	for _, err := range []error{
		os.Mkdir(d.Path, 0o700), os.WriteFile(at("postgresql.conf"), []byte("# gr\xfc\xdfe\nwork_mem = 7MB\n"), 0o600), os.Chmod(at("postgresql.conf"), 0o640),
		os.Symlink("/etc/rules", at("pg_hba.conf")), os.WriteFile(at("postgresql.auto.conf"), nil, 0o600),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	return d
}

func TestAdoptionRollbackRestoresConfiguration(t *testing.T) {
	d := existingServer(t)
	before := configOf(t, d.Path)
	names, err := d.Conf.Names()
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Adoption.Adopt(names, 1); err != nil {
		t.Fatal(err)
	}
	if err := d.Conf.Write(pg.ConfigFiles{Main: "include 'ram.conf'", Managed: "work_mem = 4MB", HBA: "local all all peer"}); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(before, configOf(t, d.Adoption.OriginalConfigDir())); diff != "" {
		t.Errorf("kept (-before +now):\n%s", diff)
	}
	if err := d.Adoption.RollBack(names); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(before, configOf(t, d.Path)); diff != "" {
		t.Errorf("after the rollback (-before +now):\n%s", diff)
	}
	if err := os.WriteFile(filepath.Join(d.Path, "postgresql.conf"), []byte("port = 5433"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := d.Adoption.RollBack(names); err != nil || configOf(t, d.Path)["postgresql.conf"] != "-rw-r----- port = 5433" {
		t.Errorf("a second rollback overwrote a manual correction: %v", err)
	}
}
