package clusterkey_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/clusterkey"
)

func open(t *testing.T, path string) *clusterkey.File {
	t.Helper()
	f, err := clusterkey.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestFileReloadsRotatedKeys(t *testing.T) {
	path := filepath.Join(t.TempDir(), "orders.key")
	if err := clusterkey.Create(path); err != nil {
		t.Fatal(err)
	}
	if err := clusterkey.Create(path); !errors.Is(err, fs.ErrExist) {
		t.Errorf("the only copy of a key was overwritten: %v", err)
	}
	f := open(t, path)
	first, passwordKey := f.Keys(), f.PasswordKey()
	if len(first) != 1 || len(first[0]) != 64 {
		t.Fatalf("got %d keys, want one key of 64 digits", len(first))
	}
	for range 2 {
		if err := clusterkey.Rotate(path); err != nil {
			t.Fatal(err)
		}
	}
	// File timestamps may be too coarse for this test.
	if err := os.Chtimes(path, time.Time{}, time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	latest := f.Keys()
	if len(latest) != 2 || latest[0] == first[0] || latest[1] == first[0] || latest[0] == latest[1] {
		t.Errorf("%d keys after two rotations; want two new ones", len(latest))
	}
	if err := clusterkey.DropOld(path); err != nil {
		t.Fatal(err)
	}
	if got := open(t, path).Keys(); len(got) != 1 || got[0] != latest[0] {
		t.Errorf("%d keys after the old key was removed; want only the latest", len(got))
	}
	if passwordKey == "" || open(t, path).PasswordKey() != passwordKey {
		t.Error("the password key has not survived the rotation")
	}
	if err := os.WriteFile(path, []byte("half a fi"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := f.Keys(); len(got) != 2 || got[0] != latest[0] {
		t.Error("an invalid file discarded the previous keys")
	}
	if err := f.Problem(); err == nil || !strings.Contains(err.Error(), "is not a cluster key") {
		t.Errorf("Problem() = %v, want an error about an invalid key file", err)
	}
}

func TestInvalidKeyFiles(t *testing.T) {
	key := strings.Repeat("ab", 32)
	for _, c := range []struct {
		text string
		mode os.FileMode
		want string
	}{
		{"ram-cluster-key-1:" + key, 0o600, ""},
		{"# comment\n\n  ram-cluster-key-1:" + strings.ToUpper(key) + "\r\n", 0o400, ""},
		{"ram-cluster-key-1:" + key, 0o640, "chmod 0600"},
		{"ram-cluster-key-1:" + key[2:], 0o600, "is not a cluster key"},
		{"ram-cluster-key-2:" + key, 0o600, "is not a cluster key"},
		{key, 0o600, "is not a cluster key"},
		{"", 0o600, "is not a cluster key"},
	} {
		path := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(path, []byte(c.text), c.mode); err != nil {
			t.Fatal(err)
		}
		_, err := clusterkey.Open(path)
		if c.want == "" && err != nil || c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), key[2:])) {
			t.Errorf("%q with mode %o: %v", c.text, c.mode, err)
		}
	}
}

func TestFileKeepsRetiredPasswordKeys(t *testing.T) {
	path := filepath.Join(t.TempDir(), "orders.key")
	if err := clusterkey.Create(path); err != nil {
		t.Fatal(err)
	}
	var earlier []string
	for range 2 {
		earlier = append(earlier, open(t, path).PasswordKey())
		if err := errors.Join(clusterkey.RotateWithPasswordKey(path), clusterkey.DropOld(path)); err != nil {
			t.Fatal(err)
		}
	}
	f := open(t, path)
	if f.PasswordKey() == "" || slices.Contains(earlier, f.PasswordKey()) {
		t.Error("the file has no new password key")
	}
	if got := f.RetiredPasswordKeys(); !slices.Equal(got, earlier) {
		t.Errorf("the file has %d retired keys; want both earlier ones, oldest first", len(got))
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(text), "\nAGE-SECRET-KEY-"); n != 1 {
		t.Errorf("%d password keys are outside comments, but ram 0.3 accepts only one", n)
	}
}
