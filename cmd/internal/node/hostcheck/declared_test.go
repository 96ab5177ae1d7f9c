package hostcheck

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/base/password"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestOnlyAMissingOutputPluginIsAFinding(t *testing.T) {
	programs := pgtest.New(t, "a").Programs
	own := t.TempDir()
	if err := os.WriteFile(filepath.Join(own, "own.so"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	node := spec.NewNode("a", 1)
	node.Parameters = map[string]string{"dynamic_library_path": own + ":$libdir"}
	c := spec.NewCluster("demo")
	c.Nodes = []spec.Node{node}
	c.Slots = []spec.Slot{
		{Name: "physical"},
		{Name: "plain", Plugin: "pgoutput", Database: "app"},
		{Name: "file", Plugin: "$libdir/pgoutput.so", Database: "app"},
		{Name: "in_path", Plugin: "own", Database: "app"},
		{Name: "misspelled", Plugin: "pg_output", Database: "app"},
	}
	var found Result
	found.checkPlugins(t.Context(), c, node, programs)
	var objects []string
	for _, f := range found.Findings {
		objects = append(objects, f.Object)
	}
	if diff := cmp.Diff([]string{"slot misspelled"}, objects); diff != "" {
		t.Error(diff)
	}

	// The plugins are not checked if pg_config reports a directory that is not the installation's.
	if err := testenv.WriteProgram(filepath.Join(own, "pg_config"), []byte("#!/bin/sh\necho /moved\n")); err != nil {
		t.Fatal(err)
	}
	moved := program.Runner{Binaries: program.Binaries{Dir: own}}
	if _, err := moved.Directories(t.Context()); err != nil {
		t.Fatal(err)
	}
	found = Result{}
	found.checkPlugins(t.Context(), c, node, moved)
	if len(found.Findings) > 0 {
		t.Errorf("a moved installation: %+v", found.Findings)
	}
}

func TestOnlyAMissingLocaleIsAFinding(t *testing.T) {
	programs := pgtest.New(t, "a").Programs
	for _, locale := range []string{"", "C", "C.UTF-8", "C.utf8"} {
		if err := checkLocale(t.Context(), locale, programs); err != nil {
			t.Errorf("%q: got %v, want no error", locale, err)
		}
	}
	const missing, want = "no_SUCH.UTF-8", "is not installed"
	if err := checkLocale(t.Context(), missing, programs); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want an error with %q", missing, err, want)
	}
}

func TestAKeyAdmitsNoNewPasswordOnceItsRotationHasBegun(t *testing.T) {
	key := password.NewKey()
	value, err := password.Encrypt(password.PublicKey(key), "secret")
	if err != nil {
		t.Fatal(err)
	}
	role, rec := spec.Role{Name: "app"}, &state.Record{Secrets: state.Secrets{PasswordKey: key}}
	role.Password = value
	rec.Rotation.Next = &state.Secrets{PasswordKey: key}
	if err := checkNotRetired(rec, role); err != nil {
		t.Errorf("during a rotation that keeps the key: %v", err)
	}
	rec.Rotation.Next = &state.Secrets{PasswordKey: password.NewKey(), RetiredPasswordKeys: key}
	if err := checkNotRetired(rec, role); err == nil || !strings.Contains(err.Error(), "is retiring") {
		t.Errorf("during a rotation that replaces the key: %v", err)
	}
}
