package specfile_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/specfile"
)

func TestASpecReadsOnlyFilesInItsDirectory(t *testing.T) {
	dir := inDir(t, "-- secret --\ns3cret\n-- spec/zone.txt --\nnorth\n-- spec/.ssh/id --\ns3cret\n-- spec/sub/zone.txt --\nsouth\n")
	for link, target := range map[string]string{"out": "../secret", "in": "sub/zone.txt", "zero": "/dev/zero", "up": ".."} {
		if err := os.Symlink(target, filepath.Join(dir, "spec", link)); err != nil {
			t.Fatal(err)
		}
	}
	for path, want := range map[string]string{
		"zone.txt":                               "",
		"in":                                     "",
		"sub/../sub/zone.txt":                    "",
		filepath.Join(dir, "spec", "zone.txt"):   "",
		"../secret":                              "only files in the spec's directory and below",
		"/etc/passwd":                            "only files in the spec's directory and below",
		"/dev/zero":                              "only files in the spec's directory and below",
		"sub":                                    "not a regular file",
		"out":                                    "path escapes from parent",
		"zero":                                   "path escapes from parent",
		"up/secret":                              "path escapes from parent",
		".ssh/id":                                "hidden files",
		"sub/../.ssh/id":                         "hidden files",
		filepath.Join(dir, "spec", ".ssh", "id"): "hidden files",
	} {
		spec := filepath.Join(dir, "spec", "cluster.hcl")
		if err := os.WriteFile(spec, []byte(clusterIn(`file("`+path+`")`)), 0o600); err != nil {
			t.Fatal(err)
		}
		loaded, diagnostics, err := specfile.Load(t.Context(), []string{spec}, specfile.Options{})
		text := diagnostics.Error()
		if err != nil || (want == "") != (loaded.Spec != nil) || !strings.Contains(text, want) || strings.Contains(text, "s3cret") {
			t.Errorf("%s: %v %s", path, err, text)
		}
	}
}

func TestGuardedSpecCannotReadRootOnlyFiles(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	dir := inDir(t, "-- backup.key --\ns3cret\n-- spec/backup.key --\ns3cret\n-- spec/ldap.hba --\nx\n-- spec/cluster.hcl --\n"+clusterIn(`file("backup.key")`))
	chmod := func(name string, mode os.FileMode, group int) {
		t.Helper()
		if err := os.Chmod(filepath.Join(dir, name), mode); err != nil {
			t.Fatal(err)
		}
		if err := os.Chown(filepath.Join(dir, name), 0, group); err != nil {
			t.Fatal(err)
		}
	}
	chmod("backup.key", 0o600, 0)
	chmod("spec/cluster.hcl", 0o600, 0) // the spec itself may be root-only, because root specifies its path
	path, guarded := filepath.Join(dir, "spec", "cluster.hcl"), specfile.Options{Guarded: true}
	for _, c := range []struct {
		mode    os.FileMode
		group   int
		allowed bool
	}{{0o600, 0, false}, {0o640, 0, false}, {0o640, 1, true}, {0o644, 0, true}} {
		chmod("spec/backup.key", c.mode, c.group)
		loaded, diagnostics, err := specfile.Load(t.Context(), []string{path}, guarded)
		text := diagnostics.Error()
		if err != nil || c.allowed != (loaded.Spec != nil) ||
			!c.allowed && !strings.Contains(text, "only root may read it") || strings.Contains(text, "s3cret") {
			t.Errorf("mode %o, group %d: %v %s", c.mode, c.group, err, text)
		}
	}
	if err := os.Symlink("../backup.key", filepath.Join(dir, "spec", "link.hcl")); err != nil {
		t.Fatal(err)
	}
	for _, spec := range []string{filepath.Dir(path), filepath.Join(dir, "spec", "link.hcl")} {
		_, diagnostics, err := specfile.Load(t.Context(), []string{spec}, guarded)
		if err == nil || !strings.Contains(err.Error(), "only root may read") || strings.Contains(err.Error()+diagnostics.Error(), "s3cret") {
			t.Errorf("%s, with a link to a secret file as a spec: %v %s", spec, err, diagnostics.Error())
		}
	}
}

func TestASpecReadsInsideItsRoot(t *testing.T) {
	dir := inDir(t, "-- secret --\ns3cret\n-- repo/.git/config --\ns3cret\n-- repo/shared/zone --\nnorth\n-- repo/db/x --\n")
	root := filepath.Join(dir, "repo")
	for link, target := range map[string]string{"out": "../../secret", "in": "../shared/zone", "git": "../.git/config"} {
		if err := os.Symlink(target, filepath.Join(root, "db", link)); err != nil {
			t.Fatal(err)
		}
	}
	if got := specfile.WorkTree(filepath.Join(root, "db", "x")); got != root {
		t.Errorf("the work tree is %q", got)
	}
	for name, want := range map[string]string{
		"../shared/zone": "",
		"in":             "",
		"../../secret":   "only files inside its repository",
		"/etc/passwd":    "only files inside its repository",
		"out":            "path escapes from parent",
		"../.git/config": "hidden files",
		"git":            "hidden files",
	} {
		if err := os.WriteFile(filepath.Join(root, "db", "c.hcl"), []byte(clusterIn(`file("`+name+`")`)), 0o600); err != nil {
			t.Fatal(err)
		}
		for path, confined := range map[string]bool{"db": true, filepath.Join(root, "db"): false} {
			loaded, diagnostics, err := specfile.Load(t.Context(), []string{path}, specfile.Options{Root: root, Confined: confined})
			text := diagnostics.Error()
			if err != nil || (want == "") != (loaded.Spec != nil) || !strings.Contains(text, want) || confined && strings.Contains(text, dir) {
				t.Errorf("%s in %s: %v %s", name, path, err, text)
			}
		}
	}
}

func TestAConfinedLoadCannotNameFilesOutsideTheRoot(t *testing.T) {
	dir := inDir(t, "-- out.hcl --\n"+clusterIn(`"x"`)+"-- out.vars --\n-- repo/c.hcl --\n"+clusterIn(`"x"`)+"-- repo/db/x --\n")
	root := filepath.Join(dir, "repo")
	for link, target := range map[string]string{"db/link.hcl": "../../out.hcl", "link.vars": "../out.vars"} {
		if err := os.Symlink(target, filepath.Join(root, link)); err != nil {
			t.Fatal(err)
		}
	}
	for _, paths := range [][]string{
		{"../out.hcl"}, {filepath.Join(dir, "out.hcl")}, {"db"}, {".."}, {"c.hcl", "../out.vars"}, {"c.hcl", "link.vars"},
	} {
		_, _, err := specfile.Load(t.Context(), paths[:1], specfile.Options{Root: root, Confined: true, VarFiles: paths[1:]})
		if err == nil || !strings.Contains(err.Error(), "path escapes") {
			t.Errorf("%v: %v", paths, err)
		}
	}
}

func TestInputsRecordVariablesAndFilesWithoutSecrets(t *testing.T) {
	root := inDir(t, `-- env/prod.vars --
size  = 3
key   = "s3cret"
extra = { password = "s3cret" }
-- shared/zone --
-- db/c.hcl --
variable "size" {}
variable "extra" {}
variable "key" { sensitive = true }
`+clusterIn(`file("../shared/zone")`))
	opts := specfile.Options{Root: root, Confined: true, VarFiles: []string{"env/prod.vars"}}
	loaded, diagnostics, err := specfile.Load(t.Context(), []string{"db"}, opts)
	if err != nil || loaded.Spec == nil {
		t.Fatal(err, diagnostics.Error())
	}
	want := specfile.Inputs{
		Variables: map[string]string{"size": "3", "key": spec.Mask, "extra": spec.Mask},
		Files:     map[string]string{"shared/zone": fmt.Sprintf("%x", sha256.Sum256(nil))},
	}
	if diff := cmp.Diff(want, loaded.Inputs); diff != "" {
		t.Errorf("inputs (-want +got):\n%s", diff)
	}
}
