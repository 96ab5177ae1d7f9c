package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/ramhq/ram/pg/backup/ident"
)

// encryptedConfig returns the configuration of a new encrypted repository, and its directory.
func encryptedConfig(t *testing.T) (Config, string) {
	t.Helper()
	c := inDirectory(t)
	c.KeyFile = writeKey(t)
	return c, directoryOf(c)
}

// publicKey returns the public key, which an attacker may have.
func publicKey(t *testing.T, c Config) age.Recipient {
	t.Helper()
	keys, err := readKey(c.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	return keys.recipient
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	text, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, to, text)
}

func writeFile(t *testing.T, path string, text []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
}

// writeWithoutMAC writes an object without a MAC, as an earlier version of ram or an attacker with the public key would.
func writeWithoutMAC(t *testing.T, c Config, name string, content []byte) {
	t.Helper()
	plain := c
	plain.KeyFile = ""
	object := put(t, repository(t, plain), name, content).Object
	path := filepath.Join(directoryOf(c), object)
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var encrypted bytes.Buffer
	w, err := age.Encrypt(&encrypted, publicKey(t, c))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(text); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	writeFile(t, path+ageExt, encrypted.Bytes())
}

func TestUnauthenticatedObjectsAreRejected(t *testing.T) {
	c, dir := encryptedConfig(t)
	put(t, repository(t, c), "wal/x", []byte("x"))
	elsewhere := missingDirectory(t)
	elsewhere.KeyFile = c.KeyFile
	other := repository(t, elsewhere)
	if err := other.Claim(t.Context(), Owner{ClusterID: "2", SystemID: 2}); err != nil {
		t.Fatal(err)
	}
	put(t, other, "wal/x", []byte("of another cluster"))
	plain := c
	plain.KeyFile = ""

	allowing := c
	allowing.AllowUnauthenticated = true
	for _, test := range []struct {
		rule    string
		forge   func(name string)
		allowed bool // the object can be read with AllowUnauthenticated
	}{
		{"an object under the name of another", func(name string) {
			copyFile(t, filepath.Join(dir, "wal/x.zst.age"), filepath.Join(dir, name+".zst.age"))
		}, false},
		{"an object of another cluster with the same key", func(name string) {
			copyFile(t, filepath.Join(directoryOf(elsewhere), "wal/x.zst.age"), filepath.Join(dir, name+".zst.age"))
		}, false},
		{"an object that was encrypted with the public key", func(name string) { writeWithoutMAC(t, c, name, []byte("forged")) }, true},
		{"an unencrypted object", func(name string) { put(t, repository(t, plain), name, []byte("forged")) }, true},
	} {
		t.Run(test.rule, func(t *testing.T) {
			name := "wal/" + strings.ReplaceAll(test.rule, " ", "-")
			test.forge(name)
			got, err := get(repository(t, c), name)
			wantError(t, "Read", err, ErrUnauthenticated)
			if len(got) > 0 || err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("Read() = %q, %v; want no content and an error that names the object", got, err)
			}
			if authentic, err := repository(t, c).IsAuthentic(t.Context(), name); authentic || err != nil {
				t.Errorf("IsAuthentic() = %t, %v; want false", authentic, err)
			}
			if forged, err := repository(t, c).IsForged(t.Context(), name); forged == strings.Contains(test.rule, "public key") || err != nil {
				t.Errorf("IsForged: %t, %v", forged, err)
			}
			if _, err := get(repository(t, allowing), name); (err == nil) != test.allowed {
				t.Errorf("with AllowUnauthenticated: %v", err)
			}
		})
	}
	if got, err := get(repository(t, c), "wal/x"); err != nil || string(got) != "x" {
		t.Errorf("the authentic object reads as %q, %v", got, err)
	}
	// The age command and earlier versions of ram ignore the MAC.
	stored, err := os.Open(filepath.Join(dir, "wal/x.zst.age"))
	if err != nil {
		t.Fatal(err)
	}
	defer stored.Close()
	keys, err := readKey(c.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := age.Decrypt(stored, keys.identities...); err != nil {
		t.Errorf("age cannot decrypt it: %v", err)
	}
}

// forgeSum recomputes the checksum of a modified record.
func forgeSum(t *testing.T, text []byte) []byte {
	t.Helper()
	at := bytes.LastIndex(text, []byte(sumLine))
	if at < 0 {
		t.Fatal("no checksum")
	}
	sum := sha256.Sum256(text[:at])
	return append(bytes.Clone(text[:at]), (sumLine + hex.EncodeToString(sum[:]) + "\"\n}\n")...)
}

func publish(t *testing.T, r *Repository, at time.Time) Entry {
	t.Helper()
	e := exampleEntry(t, at)
	if err := r.Publish(t.Context(), e); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestForgedCatalogEntriesAreShownAndRejected(t *testing.T) {
	c, dir := encryptedConfig(t)
	r := repository(t, c)
	authentic := publish(t, r, exampleStart)
	original, err := os.ReadFile(filepath.Join(dir, entryName(authentic.ID)))
	if err != nil {
		t.Fatal(err)
	}
	newer, err := ident.NewID(exampleStart.Add(time.Hour), authentic.Name)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(dir, entryName(newer)), forgeSum(t, bytes.ReplaceAll(original, []byte(authentic.ID), []byte(newer))))
	writeFile(t, filepath.Join(dir, verificationName(newer)), forgeSum(t, []byte("{\n  \"format\": 1,\n  \"ok\": true,\n"+sumLine)))
	// The attacker also marks the authentic backup as broken.
	writeFile(t, filepath.Join(dir, verificationName(authentic.ID)), forgeSum(t, []byte("{\n  \"format\": 1,\n  \"error\": \"broken\",\n"+sumLine)))

	entries, err := r.Backups(t.Context())
	if err != nil || len(entries) != 2 {
		t.Fatalf("Backups() = %+v, %v; want two entries", entries, err)
	}
	if e := entries[0]; e.ID != authentic.ID || e.Unauthenticated || e.Rejected != "" || e.Verification != nil || e.PackCount == 0 {
		t.Errorf("the authentic backup is %+v", e)
	}
	forged := entries[1]
	if !forged.Unauthenticated || !strings.Contains(forged.Rejected, entryName(newer)) || forged.PackCount+len(forged.Tablespaces) > 0 || forged.Node != "" {
		t.Errorf("the forged backup is %+v", forged)
	}
	wantError(t, "CheckUsable", forged.CheckUsable(), ErrUnauthenticated)
	_, err = r.Backup(t.Context(), newer)
	wantError(t, "Backup", err, ErrUnauthenticated)
	wantError(t, "SaveVerification", r.SaveVerification(t.Context(), newer, Verification{OK: true}), ErrUnauthenticated)

	writeFile(t, filepath.Join(dir, entryName(authentic.ID)), forgeSum(t, bytes.Replace(original, []byte(`"timeline": `), []byte(`"timeline": 1`), 1)))
	_, err = r.Backup(t.Context(), authentic.ID)
	wantError(t, "an entry that was changed", err, ErrUnauthenticated)
}

func TestBackupWithoutMACRequiresAllowUnauthenticated(t *testing.T) {
	c, _ := encryptedConfig(t)
	plain := c
	plain.KeyFile = ""
	old := publish(t, repository(t, plain), exampleStart)
	if err := repository(t, plain).SaveVerification(t.Context(), old.ID, Verification{OK: true, At: exampleStart}); err != nil {
		t.Fatal(err)
	}
	entries, err := repository(t, c).Backups(t.Context())
	if err != nil || len(entries) != 1 {
		t.Fatalf("Backups() = %+v, %v; want one entry", entries, err)
	}
	if e := entries[0]; e.Rejected == "" || e.StartLSN != old.StartLSN || e.SegmentSize != old.SegmentSize || e.Verification == nil || !e.Verification.OK {
		t.Errorf("%+v; want it rejected, with the fields that retention needs", e)
	}
	c.AllowUnauthenticated = true
	e, err := repository(t, c).Backup(t.Context(), old.ID)
	if err != nil || !e.Unauthenticated || e.Rejected != "" || e.PackCount != old.PackCount || e.CheckUsable() != nil {
		t.Errorf("with AllowUnauthenticated: %+v, %v", e, err)
	}
}

func TestAllowUnauthenticatedDoesNotAcceptARecordWithAWrongMAC(t *testing.T) {
	c, dir := encryptedConfig(t)
	c.AllowUnauthenticated = true
	r := repository(t, c)
	e := publish(t, r, exampleStart)
	if err := r.SavePacks(t.Context(), e.ID, PackList{}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{entryName(e.ID), backupObject(e.ID, packsFile)} {
		path := filepath.Join(dir, name)
		original, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, path, forgeSum(t, bytes.Replace(original, []byte(`"format": `), []byte(`"format":  `), 1)))
	}
	_, err := r.Backup(t.Context(), e.ID)
	wantError(t, "Backup", err, ErrUnauthenticated)
	_, err = r.Packs(t.Context(), e)
	wantError(t, "Packs", err, ErrUnauthenticated)
}

func TestVerifyKeyAddsAMissingMAC(t *testing.T) {
	c, _ := encryptedConfig(t)
	writeWithoutMAC(t, c, keyObject, nil)
	r := repository(t, c)
	if err := r.VerifyKey(t.Context()); err != nil {
		t.Error(err)
	}
	if authentic, err := r.IsAuthentic(t.Context(), keyObject); !authentic || err != nil {
		t.Errorf("IsAuthentic() = %t, %v; want true", authentic, err)
	}
}

func TestReencryptDoesNotAuthenticate(t *testing.T) {
	c, _ := encryptedConfig(t)
	writeWithoutMAC(t, c, "wal/x", []byte("without a MAC"))
	old, err := os.ReadFile(c.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	added, err := os.ReadFile(writeKey(t))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(c.KeyFile, append(added, old...), 0o600); err != nil {
		t.Fatal(err)
	}
	allowing := c
	allowing.AllowUnauthenticated = true
	if err := repository(t, allowing).Reencrypt(t.Context(), "wal/x"); err != nil {
		t.Fatal(err)
	}
	_, err = get(repository(t, c), "wal/x")
	wantError(t, "Read", err, ErrUnauthenticated)
}
