package backup

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// encodings returns all combinations of compression and encryption.
func encodings(t *testing.T) (list []Config) {
	key := writeKey(t)
	for _, compression := range compressions {
		for _, keyFile := range []string{"", key} {
			list = append(list, Config{Compression: compression, KeyFile: keyFile})
		}
	}
	return list
}

func (c Config) label() string {
	if c.KeyFile != "" {
		return c.Compression + ".age"
	}
	return c.Compression
}

// storedSample is a stored object that tests damage.
type storedSample struct {
	t    *testing.T
	r    *Repository
	path string
	good []byte
}

func storeSample(t *testing.T, c Config, content []byte) storedSample {
	t.Helper()
	c.URL = inDirectory(t).URL
	r := repository(t, c)
	object := put(t, r, "wal/x", content).Object
	path := filepath.Join(directoryOf(c), object)
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return storedSample{t: t, r: r, path: path, good: good}
}

// readAs replaces the stored bytes and reads the object.
func (s storedSample) readAs(bytes []byte) ([]byte, error) {
	s.t.Helper()
	if err := os.WriteFile(s.path, bytes, 0o600); err != nil {
		s.t.Fatal(err)
	}
	return get(s.r, "wal/x")
}

func TestEveryChangedByteAndTruncationIsDetected(t *testing.T) {
	content := bytes.Repeat([]byte("ram "), 20)
	for _, c := range encodings(t) {
		if c.KeyFile != "" && c.Compression != "zstd" {
			continue // the age layer is slow, and the same for every compression method
		}
		t.Run(c.label(), func(t *testing.T) {
			t.Parallel()
			s := storeSample(t, c, content)
			for i := range s.good {
				damaged := bytes.Clone(s.good)
				damaged[i] ^= 0x10
				if _, err := s.readAs(damaged); !isDamage(c, err) {
					t.Errorf("byte %d of %d changed: %v", i, len(s.good), err)
				}
				if _, err := s.readAs(s.good[:i]); !isDamage(c, err) {
					t.Errorf("truncated after %d bytes of %d: %v", i, len(s.good), err)
				}
			}
			for _, tail := range [][]byte{{0}, s.good} {
				if _, err := s.readAs(append(bytes.Clone(s.good), tail...)); !isDamage(c, err) {
					t.Errorf("%d bytes added: %v", len(tail), err)
				}
			}
			if got, err := s.readAs(s.good); err != nil || !bytes.Equal(got, content) {
				t.Errorf("the undamaged object: %d bytes, %v", len(got), err)
			}
		})
	}
}

// isDamage reports whether err indicates damage. A damaged header of an encrypted object causes ErrKey or
// ErrUnauthenticated instead of ErrDamaged.
func isDamage(c Config, err error) bool {
	return errors.Is(err, ErrDamaged) || c.KeyFile != "" && (errors.Is(err, ErrKey) || errors.Is(err, ErrUnauthenticated))
}

// TestDamageInAMultiFrameObjectIsDetected damages objects with many frames. The content that is read before the error must be
// correct.
func TestDamageInAMultiFrameObjectIsDetected(t *testing.T) {
	content := sample(5*testChunk + 100)
	for _, c := range encodings(t) {
		t.Run(c.label(), func(t *testing.T) {
			t.Parallel()
			s := storeSample(t, c, content)
			n := len(s.good)
			flip := func(at int) []byte {
				damaged := bytes.Clone(s.good)
				damaged[at] ^= 1
				return damaged
			}
			cases := []struct {
				rule    string
				damaged []byte
			}{
				{"an empty object", nil},
				{"truncated before the end mark", s.good[:n-markSize]},
				{"truncated inside the end mark", s.good[:n-1]},
				{"truncated in the middle", s.good[:n/2]},
				{"first byte changed", flip(0)},
				{"byte in the middle changed", flip(n / 2)},
				{"last byte changed", flip(n - 1)},
				{"zeros at the end, as after a crash", append(bytes.Clone(s.good[:n/2]), make([]byte, n-n/2)...)},
			}
			for i, end := range s.boundaries(content) {
				cases = append(cases, struct {
					rule    string
					damaged []byte
				}{fmt.Sprintf("truncated after frame %d", i+1), s.good[:end]})
			}
			for _, k := range cases {
				got, err := s.readAs(k.damaged)
				if !errors.Is(err, ErrDamaged) {
					t.Errorf("%s: %v", k.rule, err)
				}
				if !bytes.HasPrefix(content, got) {
					t.Errorf("%s: %d bytes were read that do not match the content", k.rule, len(got))
				}
			}
		})
	}
}

// boundaries returns the ends of the frames, or of the chunks if the object is encrypted.
func (s storedSample) boundaries(content []byte) (ends []int) {
	if s.r.key.recipient != nil {
		const ageChunk = 64<<10 + 16
		for end := bytes.Index(s.good, []byte("\n---")) + 49 + 16 + ageChunk; end < len(s.good); end += ageChunk {
			ends = append(ends, end)
		}
		return ends
	}
	end := 0
	for ; len(content) > 0; content = content[min(testChunk, len(content)):] {
		var frame bytes.Buffer
		if err := s.r.codec.compress(s.r.codec, &frame, content[:min(testChunk, len(content))]); err != nil {
			s.t.Fatal(err)
		}
		end += frame.Len()
		ends = append(ends, end)
	}
	if end+markSize != len(s.good) {
		s.t.Fatalf("frames end at %d of %d, which leaves no room for the end mark", end, len(s.good))
	}
	return ends
}

func TestMissingOrReorderedFramesAreDetected(t *testing.T) {
	content := sample(4 * testChunk)
	for _, compression := range compressions {
		t.Run(compression, func(t *testing.T) {
			t.Parallel()
			s := storeSample(t, Config{Compression: compression}, content)
			ends := s.boundaries(content)
			first, second, rest := s.good[:ends[0]], s.good[ends[0]:ends[1]], s.good[ends[1]:]
			for rule, damaged := range map[string][]byte{
				"the first frame is lost":   bytes.Join([][]byte{second, rest}, nil),
				"a frame is duplicated":     bytes.Join([][]byte{first, first, second, rest}, nil),
				"two frames are swapped":    bytes.Join([][]byte{second, first, rest}, nil),
				"only the end mark is left": s.good[ends[3]:],
			} {
				if _, err := s.readAs(damaged); !errors.Is(err, ErrDamaged) {
					t.Errorf("%s: %v", rule, err)
				}
			}
		})
	}
}

func TestWrongOrMissingKeyIsReported(t *testing.T) {
	for _, compression := range compressions {
		c := Config{URL: inDirectory(t).URL, Compression: compression, KeyFile: writeKey(t)}
		put(t, repository(t, c), "wal/x", []byte("x"))
		for rule, keyFile := range map[string]string{"wrong": writeKey(t), "missing": ""} {
			c.KeyFile = keyFile
			_, err := get(repository(t, c), "wal/x")
			wantError(t, rule+" key", err, ErrKey)
			if err == nil || !bytes.Contains([]byte(err.Error()), []byte("wal/x")) {
				t.Errorf("%s key: the error does not name the object: %v", rule, err)
			}
		}
	}
}

func TestDamagedRecordsAreDetected(t *testing.T) {
	c := inDirectory(t)
	r := repository(t, c)
	e := exampleEntry(t, exampleStart)
	if err := r.Publish(t.Context(), e); err != nil {
		t.Fatal(err)
	}
	if err := r.SaveVerification(t.Context(), e.ID, Verification{OK: true}); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(directoryOf(c), entryName(e.ID))
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for i := range good {
		damaged := bytes.Clone(good)
		damaged[i] ^= 1
		for what, text := range map[string][]byte{"changed": damaged, "truncated": good[:i]} {
			if err := os.WriteFile(path, text, 0o600); err != nil {
				t.Fatal(err)
			}
			if _, err := r.Backup(t.Context(), e.ID); !errors.Is(err, ErrDamaged) {
				t.Errorf("%s at byte %d: %v", what, i, err)
			}
		}
	}
	entries, err := r.Backups(t.Context())
	if err != nil || len(entries) != 1 {
		t.Fatalf("Backups() returned %d entries, %v; want one", len(entries), err)
	}
	if got := entries[0]; got.Damaged == "" || got.ID != e.ID || !got.Started.Equal(e.Started) || got.Verification == nil {
		t.Errorf("the catalog has %+v; want it damaged, with its ID, start and verification", got)
	}
	if err := r.DeleteBackup(t.Context(), e.ID); err != nil {
		t.Errorf("a damaged backup cannot be deleted: %v", err)
	}
}

func TestNewerFormatIsRejected(t *testing.T) {
	c := missingDirectory(t)
	r := repository(t, c)
	if err := r.writeRecord(t.Context(), ownerObject, true, Owner{Format: formatVersion + 1, ClusterID: "1", SystemID: 1}); err != nil {
		t.Fatal(err)
	}
	_, err := r.Owner(t.Context())
	wantError(t, "Owner", err, ErrFormat)
	wantError(t, "Claim", r.Claim(t.Context(), Owner{ClusterID: "1", SystemID: 1}), ErrFormat)
}

func TestBackupInAnotherFormatIsRejectedAndKept(t *testing.T) {
	for _, format := range []int{1, formatVersion + 1} {
		ctx, r := t.Context(), repository(t, inDirectory(t))
		e := exampleEntry(t, exampleStart)
		e.Format = format
		put(t, r, backupObject(e.ID, "part-00001.tar"), []byte("files"))
		noError(t, r.writeRecord(ctx, entryName(e.ID), true, e))

		_, err := r.Backup(ctx, e.ID)
		wantError(t, "Backup", err, ErrFormat)
		entries, err := r.Backups(ctx)
		if err != nil || len(entries) != 1 {
			t.Fatalf("Backups() returned %d entries, %v; want one", len(entries), err)
		}
		listed := entries[0]
		if !listed.UnsupportedFormat || !strings.Contains(listed.Damaged, fmt.Sprint("it has format ", format)) {
			t.Errorf("the catalog has %+v; want an unsupported backup of format %d", listed, format)
		}
		wantError(t, "CheckUsable", listed.CheckUsable(), ErrFormat)

		_, err = r.DeleteIncomplete(ctx)
		noError(t, errors.Join(err, r.DeleteUnusedPacks(ctx)))
		if left := names(t, r, backupsPrefix); len(left) != 2 {
			t.Errorf("format %d: the cleanup left only %q", format, left)
		}
		noError(t, r.DeleteBackup(ctx, e.ID))
		if left := names(t, r, backupsPrefix); len(left) > 0 {
			t.Errorf("format %d: the deletion left %q", format, left)
		}
	}
}

// newerRecords are records that a later version might write.
var newerRecords = map[string]map[string]any{
	"a newer format":    {"format": formatVersion + 1},
	"an unknown member": {"format": formatVersion, "added_later": "x"},
}

func TestNewerRecordOfABackupIsNotReplaced(t *testing.T) {
	for name, record := range newerRecords {
		for _, file := range []string{entryFile, verificationFile, retentionFile} {
			t.Run(name+" in "+file, func(t *testing.T) {
				ctx, r, e := t.Context(), repository(t, inDirectory(t)), exampleEntry(t, exampleStart)
				noError(t, r.Publish(ctx, e))
				noError(t, r.writeRecord(ctx, backupObject(e.ID, file), false, record))
				if file != retentionFile {
					wantError(t, "SaveVerification", r.SaveVerification(ctx, e.ID, Verification{}), ErrFormat)
				}
				if file != verificationFile {
					wantError(t, "UpdateRetention", r.UpdateRetention(ctx, e.ID, func(*Retention) {}), ErrFormat)
				}
				entries, err := r.Backups(ctx)
				noError(t, err)
				if got := entries[0]; got.Verification != nil || !got.UnsupportedFormat && got.Retention.KeepUntil != forever {
					t.Errorf("the backup may expire: %+v", got)
				}
			})
		}
	}
}

func TestCleanupKeepsThePacksOfANewerVersion(t *testing.T) {
	for name, record := range newerRecords {
		for _, file := range []string{entryFile, pinFile} {
			t.Run(name+" in "+file, func(t *testing.T) {
				ctx, r, e := t.Context(), repository(t, inDirectory(t)), exampleEntry(t, exampleStart)
				put(t, r, NewPackName(e.ID, 1)+PackSuffix, []byte("blocks"))
				noError(t, r.writeRecord(ctx, backupObject(e.ID, file), true, record))
				_, err := r.DeleteIncomplete(ctx)
				noError(t, errors.Join(err, r.DeleteUnusedPacks(ctx)))
				if left := append(names(t, r, backupsPrefix), names(t, r, dataPrefix)...); len(left) != 2 {
					t.Errorf("the cleanup left only %q", left)
				}
			})
		}
	}
}
