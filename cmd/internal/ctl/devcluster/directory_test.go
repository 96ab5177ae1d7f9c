package devcluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
)

func TestOpenRequiresOwnStateFile(t *testing.T) {
	root, err := resolved(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	created := filepath.Join(root, "created")
	if _, err := create(created, savedState{Cluster: "demo", Spec: "/srv/c.hcl"}); err != nil {
		t.Fatal(err)
	}
	marker, err := os.ReadFile(statePath(created))
	if err != nil {
		t.Fatal(err)
	}
	fill := func(name, file string, text []byte) string {
		dir := filepath.Join(root, name)
		if err := errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(filepath.Join(dir, file), text, 0o644)); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	if err := os.Mkdir(filepath.Join(root, "empty"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		rule, dir string
		want      string // part of the error; empty for none
	}{
		{"a created directory", created, ""},
		{"a missing directory", filepath.Join(root, "absent"), "no dev cluster in"},
		{"an empty directory", filepath.Join(root, "empty"), "no dev cluster in"},
		{"files without a state file", fill("files", "notes", nil), "was not created by ramctrl dev"},
		{"a damaged state file", fill("damaged", "dev.json", []byte("{")), "was not created by ramctrl dev"},
		{"a copied state file", fill("copied", "dev.json", marker), "was not created by ramctrl dev"},
		{"a state file of a newer ramctrl", fill("newer", "dev.json", []byte(`{"format":99,"dir":"`+filepath.Join(root, "newer")+`"}`)), "newer ramctrl"},
	} {
		t.Run(test.rule, func(t *testing.T) {
			p, err := open(test.dir)
			if test.want == "" {
				if err != nil || p.Cluster != "demo" {
					t.Errorf("got %+v, %v", p, err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("error %v, want %q", err, test.want)
			}
			if absent := strings.HasPrefix(test.want, "no dev"); absent != errors.Is(err, errNoCluster) {
				t.Errorf("errNoCluster is %t for %v", !absent, err)
			}
		})
	}
}

func TestTheDirectoryLockIsExclusive(t *testing.T) {
	p, err := create(filepath.Join(t.TempDir(), "dev"), savedState{})
	if err != nil {
		t.Fatal(err)
	}
	release, err := p.lock()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.lock(); err == nil || !strings.Contains(err.Error(), "running in "+p.dir) {
		t.Errorf("second lock: got %v, want an error that names the directory", err)
	}
	release()
	release, err = p.lock()
	if err != nil {
		t.Fatalf("lock after release: %v", err)
	}
	release()
}

func TestEnvUnsetsAnotherToken(t *testing.T) {
	dir, err := resolved(filepath.Join(t.TempDir(), "dev"))
	if err != nil {
		t.Fatal(err)
	}
	p, err := create(dir, savedState{Nodes: []member{{"a", "127.0.0.11:8080"}}})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(p.tokenFile(), []byte("t"), 0o600); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	d := &dev{dir: dir, App: cli.New(cli.System{Stdout: &out, LookupEnv: func(name string) (string, bool) { return "other", name == "RAM_TOKEN" }})}
	if err := d.env(nil); err != nil {
		t.Fatal(err)
	}
	want := "unset RAM_TOKEN\nexport RAM_ADDR=127.0.0.11:8080\nexport RAM_TOKEN_FILE=" + p.tokenFile() + "\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

func TestEnvCopiesTheCACertificatesNextToTheToken(t *testing.T) {
	dir, err := resolved(filepath.Join(t.TempDir(), "dev"))
	if err != nil {
		t.Fatal(err)
	}
	p, err := create(dir, savedState{Nodes: []member{{"a", "127.0.0.11:8080"}, {"b", "127.0.0.12:8080"}}})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.WriteFile(p.tokenFile(), []byte("t"), 0o600), os.MkdirAll(p.data("b"), 0o700)); err != nil {
		t.Fatal(err)
	}
	d := &dev{dir: dir, App: cli.New(cli.System{Stdout: new(strings.Builder), LookupEnv: func(string) (string, bool) { return "", false }})}
	for _, want := range []string{"first", "rotated"} {
		for _, name := range []string{"ca.crt", "admin.token"} {
			if err := errors.Join(os.WriteFile(filepath.Join(p.data("b"), name), []byte(want), 0o600), d.env(nil)); err != nil {
				t.Fatal(err)
			}
			if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || string(got) != want {
				t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
			}
		}
	}
}

func TestAnUnreadableClusterDoesNotHideTheOthers(t *testing.T) {
	base, err := resolved(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := create(filepath.Join(base, "mine"), savedState{Cluster: "mine"}); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(statePath(filepath.Join(base, "other")), 0o755); err != nil { // unreadable for root too
		t.Fatal(err)
	}
	var warnings strings.Builder
	d := &dev{App: cli.New(cli.System{Stderr: &warnings})}
	for _, args := range [][]string{nil, {"mine"}} {
		if found, err := d.allIn(base, args); err != nil || len(found) != 1 || !strings.Contains(warnings.String(), "other") {
			t.Errorf("%q: got %v, %v and the warnings %q", args, found, err, warnings.String())
		}
	}
	if _, err := d.allIn(base, []string{"other"}); err == nil {
		t.Error("naming the unreadable cluster is no error")
	}
}

func TestOnlyTheDefaultParentIsRemovedWithItsLastCluster(t *testing.T) {
	root, err := resolved(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	clusters := map[string]*clusterDir{}
	for _, dir := range []string{"default/a", "default/b", "chosen/c"} {
		if clusters[dir], err = create(filepath.Join(root, dir), savedState{}); err != nil {
			t.Fatal(err)
		}
	}
	for _, step := range []struct{ cluster, removed, kept string }{
		{"chosen/c", "chosen/c", "chosen"},
		{"default/a", "default/a", "default/b/dev.json"},
		{"default/b", "default", "."},
	} {
		if err := clusters[step.cluster].remove(filepath.Join(root, "default")); err != nil {
			t.Fatal(err)
		}
		if _, err := os.Stat(filepath.Join(root, step.removed)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s remains after the removal of %s: %v", step.removed, step.cluster, err)
		}
		if _, err := os.Stat(filepath.Join(root, step.kept)); err != nil {
			t.Errorf("after the removal of %s: %v", step.cluster, err)
		}
	}
}
