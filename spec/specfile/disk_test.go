package specfile_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/spec/specfile"
)

func TestASpecReadsOnlyFilesBesideIt(t *testing.T) {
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

func TestAGuardedSpecDoesNotGetWhatOnlyRootMayRead(t *testing.T) {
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
	chmod("spec/cluster.hcl", 0o600, 0) // the spec itself is named by root
	path, guarded := filepath.Join(dir, "spec", "cluster.hcl"), specfile.Options{Guarded: true}
	for _, c := range []struct {
		mode    os.FileMode
		group   int
		allowed bool
	}{{0o600, 0, false}, {0o640, 0, false}, {0o640, 1, true}, {0o644, 0, true}} {
		chmod("spec/backup.key", c.mode, c.group)
		loaded, diagnostics, err := specfile.Load(t.Context(), []string{path}, guarded)
		text := diagnostics.Error()
		if err != nil || c.allowed != (loaded.Spec != nil) || !c.allowed && !strings.Contains(text, "only root may read it") || strings.Contains(text, "s3cret") {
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
