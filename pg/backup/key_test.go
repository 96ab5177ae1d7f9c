package backup

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/ramhq/ram/pg/backup/ident"
)

func TestInvalidKeyFilesAreRejected(t *testing.T) {
	dir := t.TempDir()
	key, err := ident.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	secret := key[strings.Index(key, "AGE-SECRET-KEY-"):]
	for _, c := range []struct {
		rule, content string
		mode          os.FileMode
		want          string
	}{
		{"others can read it", key, 0o644, "chmod 0600 "},
		{"its group can read it", key, 0o640, "chmod 0600 "},
		{"it contains no key", "# nothing\n", 0o600, "ramctrl backup keygen"},
		{"it contains a public key", "age1qqqq\n", 0o600, "age identities"},
		{"it contains a truncated key", secret[:len(secret)-5], 0o600, "age identities"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			path := filepath.Join(dir, strings.ReplaceAll(c.rule, " ", "-"))
			if err := os.WriteFile(path, []byte(c.content), c.mode); err != nil {
				t.Fatal(err)
			}
			if err := os.Chmod(path, c.mode); err != nil {
				t.Fatal(err)
			}
			_, err := readKey(path)
			wantError(t, "readKey", err, ErrKey)
			if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), secret[:30]) {
				t.Errorf("error is %v; want it to contain %q, and no secret", err, c.want)
			}
		})
	}
}

func TestKeyFileMustBeARegularFile(t *testing.T) {
	dir := t.TempDir()
	pipe := filepath.Join(dir, "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{pipe, dir, filepath.Join(dir, "none")} {
		_, err := readKey(path)
		wantError(t, path, err, ErrKey)
	}
}

func TestOldObjectsAreReadableAfterAKeyChange(t *testing.T) {
	c := inDirectory(t)
	c.KeyFile = writeKey(t)
	put(t, repository(t, c), "wal/old", []byte("old"))
	old, err := os.ReadFile(c.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	added, err := ident.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(c.KeyFile, []byte(added+string(old)), 0o600); err != nil {
		t.Fatal(err)
	}
	r := repository(t, c)
	put(t, r, "wal/new", []byte("new"))
	for _, name := range []string{"old", "new"} {
		if got, err := get(r, "wal/"+name); err != nil || string(got) != name {
			t.Errorf("%s reads as %q, %v", name, got, err)
		}
	}
	if err := os.WriteFile(c.KeyFile, old, 0o600); err != nil {
		t.Fatal(err)
	}
	_, err = get(repository(t, c), "wal/new")
	wantError(t, "reading the new object with only the old key", err, ErrKey)

	put(t, repository(t, c), "wal/history", []byte("kept forever"))
	if err := r.Reencrypt(t.Context(), "wal/history"); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(c.KeyFile, []byte(added), 0o600); err != nil {
		t.Fatal(err)
	}
	r = repository(t, c)
	if got, err := get(r, "wal/history"); err != nil || string(got) != "kept forever" {
		t.Errorf("with the new key alone, the re-encrypted object reads as %q, %v", got, err)
	}
	if err := r.Reencrypt(t.Context(), "wal/old"); err != nil {
		t.Errorf("an object that no key can decrypt: %v", err)
	}
}

func TestNodesWithDifferentKeysAreRejected(t *testing.T) {
	first := inDirectory(t)
	first.KeyFile = writeKey(t)
	second := first
	second.KeyFile = writeKey(t)
	plain := first
	plain.KeyFile = ""
	put(t, repository(t, first), "wal/x", nil) // creates the directory
	for range 2 {
		if err := repository(t, first).VerifyKey(t.Context()); err != nil {
			t.Errorf("the first node: %v", err)
		}
	}
	err := repository(t, second).VerifyKey(t.Context())
	wantError(t, "another key", err, ErrKey)
	if err == nil || !strings.Contains(err.Error(), "the same key file to every node") {
		t.Errorf("the error names no next action: %v", err)
	}
	if err := repository(t, plain).VerifyKey(t.Context()); err != nil {
		t.Errorf("without encryption: %v", err)
	}
	a, b, none := repository(t, first).KeyFingerprints(), repository(t, second).KeyFingerprints(), repository(t, plain).KeyFingerprints()
	if len(a) != 1 || len(b) != 1 || a[0] == b[0] || len(none) != 0 || a[0] != repository(t, first).KeyFingerprints()[0] {
		t.Errorf("fingerprints %v, %v and %v", a, b, none)
	}
}
