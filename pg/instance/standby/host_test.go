package standby_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

const keyTarget = "tls/2026.key"

// createCertificate creates symlinks to a read-only key in the node's data directory and to a certificate elsewhere. No
// server reads them.
func createCertificate(t *testing.T, n *pgtest.Node) {
	t.Helper()
	as, key := n.SystemUser(), filepath.Join(n.DataDir(), keyTarget)
	if err := errors.Join(as.MakeParents(key), as.WriteFile(key, []byte(n.Config.Name)), as.Chmod(key, 0o400),
		as.Symlink(keyTarget, filepath.Join(n.DataDir(), "server.key")),
		as.Symlink("/etc/"+n.Config.Name, filepath.Join(n.DataDir(), "own.crt"))); err != nil {
		t.Fatal(err)
	}
}

func wantCertificate(t *testing.T, n *pgtest.Node) {
	t.Helper()
	key, _ := os.ReadFile(filepath.Join(n.DataDir(), "server.key"))
	link, _ := os.Readlink(filepath.Join(n.DataDir(), "own.crt"))
	if string(key) != n.Config.Name || link != "/etc/"+n.Config.Name {
		t.Errorf("node %s has the key of %q and the certificate %q", n.Config.Name, key, link)
	}
	if to, err := os.Readlink(filepath.Join(n.DataDir(), "server.key")); to != keyTarget {
		t.Errorf("a key that is renewed at %s would not be used: server.key points to %q, %v", keyTarget, to, err)
	}
}

const withCertificate = "ssl = true\nssl_cert_file = 'own.crt'\n"

func TestNodeKeepsItsCertificate(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	for name, replace := range map[string]func(t *testing.T, a, b *pgtest.Node){
		"in a rewind": rewind,
		"in a clone after an interrupted rewind": func(t *testing.T, a, b *pgtest.Node) {
			interrupted := rewindOptions(t, a, b)
			pgtest.DieAt(t, pgtest.RamdTask{Config: a.Plain(), Rewind: &interrupted, DieAt: "rewinding"})
			o := pgtest.CloneOptions(t, b)
			o.Files.Managed += withCertificate
			if err := a.Clone(t.Context(), o); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := pgtest.Pair(t)
			failOver(t, a, b, func() {
				a.SQL(t, "INSERT INTO public.t VALUES (66)")
				a.MustStop(t)
			})
			createCertificate(t, a)
			createCertificate(t, b)
			files := pgtest.Files()
			files.Managed += withCertificate
			if err := a.Data.Conf.Write(files); err != nil {
				t.Fatal(err)
			}
			replace(t, a, b)
			wantCertificate(t, a)
		})
	}
}

func TestCloneWritesWALOnlyToWALDir(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, disk := pgtest.StartPrimary(t), testenv.TempDir(t)
	b := pgtest.New(t, "b", func(c *instance.Config) { c.WALDir = filepath.Join(disk, "wal") })
	o := pgtest.CloneOptions(t, a)
	pgtest.WantError(t, b.Clone(t.Context(), o), nil, "cannot write to wal_dir", "mount its disk")
	if err := b.SystemUser().MakeDir(b.Config.WALDir); err != nil {
		t.Fatal(err)
	}
	b.OnFailpoint = func(name string) {
		if name == "WAL copied" {
			t.Error("the WAL was first written to the disk of the data directory")
		}
	}
	for _, step := range []string{"building", "new directory built"} {
		o.Generation++
		pgtest.DieAt(t, pgtest.RamdTask{Config: b.Plain(), Clone: &o, DieAt: step})
		if err := errors.Join(b.Clone(t.Context(), o), b.Data.RemoveReplaced(t.Context(), datadir.KeepWAL{})); err != nil {
			t.Fatal(err)
		}
		found, _ := filepath.Glob(filepath.Join(b.Config.WALDir, "*"))
		if diff := cmp.Diff([]string{pgtest.Inspect(t, b).WALLink}, found); diff != "" {
			t.Errorf("after a kill at %q, wal_dir has (-want +got):\n%s", step, diff)
		}
	}
	if used, err := b.Data.Tablespaces.AnyInUse(); used || err != nil {
		t.Errorf("the WAL counts as a tablespace: %t, %v", used, err)
	}
	b.MustStart(t)
	pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, b).Receiver.Streaming() })
}

func TestCloneKeepsWALOnItsDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	b.MustStop(t)
	as, link, first := b.SystemUser(), filepath.Join(b.DataDir(), "pg_wal"), filepath.Join(filepath.Dir(b.DataDir()), "ram-orders")
	if err := errors.Join(os.Rename(link, first), as.Symlink(first, link), as.WriteFile(b.DataDir()+".ram-reserve", nil)); err != nil {
		t.Fatal(err)
	}
	clone := func(generation uint64, want ...string) {
		t.Helper()
		o := pgtest.CloneOptions(t, a)
		o.Generation = generation
		pgtest.DieAt(t, pgtest.RamdTask{Config: b.Plain(), Clone: &o, DieAt: "new directory built"})
		if err := errors.Join(b.Clone(t.Context(), o), b.Data.RemoveReplaced(t.Context(), datadir.KeepWAL{})); err != nil {
			t.Fatal(err)
		}
		found, _ := filepath.Glob(first + "*")
		if diff := cmp.Diff(want, found); diff != "" {
			t.Errorf("directories with WAL (-want +got):\n%s", diff)
		}
		if to, err := os.Readlink(link); to != want[len(want)-1] {
			t.Errorf("pg_wal points to %q: %v", to, err)
		}
		b.MustStart(t)
		pgtest.WaitFor(t, "streaming", func() bool { return pgtest.Probe(t, b).Receiver.Streaming() })
		b.MustStop(t)
	}
	clone(3, first, first+".ram-b-3") // directories that ram did not create are kept
	if kept, err := b.Data.Kept.List(); err != nil || len(kept) != 1 || kept[0].Path != first {
		t.Fatalf("Kept returned %+v, %v; want only the original WAL directory", kept, err)
	}
	if err := b.Data.Kept.Remove([]string{first}); err != nil {
		t.Fatal(err)
	}
	clone(4, first+".ram-b-4")

	others := filepath.Join(first+".ram-b-5", "000000010000000000000001")
	if err := errors.Join(as.MakeDir(filepath.Dir(others)), as.WriteFile(others, nil)); err != nil {
		t.Fatal(err)
	}
	clone(5, first+".ram-b-5", first+".ram-b-5.2")
	if _, err := os.Stat(others); err != nil {
		t.Errorf("the WAL of another cluster: %v", err)
	}
}
