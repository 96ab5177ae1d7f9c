package extraction

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
)

func TestOpenFilesReadsLargeAndFragmentedFiles(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r, err := backup.Open(t.Context(), backup.Config{URL: "file://" + t.TempDir()})
	must(err)
	defer r.Close()
	must(r.Claim(t.Context(), backup.Owner{ClusterID: "1", SystemID: 1}))
	// Blocks of zeros are not stored, so each of the other blocks is a separate extent.
	large, random := make([]byte, (chunkBlocks+10)*blocks.Size+100), rand.NewChaCha8([32]byte{})
	for at := len(large) - 100; at > 0; at -= 9 * blocks.Size {
		_, _ = random.Read(large[at:][:100])
	}
	contents := map[string][]byte{"large": large, "small": []byte("content"), "empty": {}}
	const id = "20260101T000000Z-test"
	w, err := blocks.Begin(t.Context(), r, blocks.Options{ID: id})
	must(err)
	defer w.Close()
	for path, content := range contents {
		_, err := w.AddFile(path, int64(len(content)), bytes.NewReader(content))
		must(err)
	}
	must(w.Finish())
	entry, err := w.Publish(backup.Entry{ID: id, Name: "test", SystemID: 1, Finished: time.Now()})
	must(err)

	files, release, err := openFiles(t.Context(), r, entry)
	must(err)
	defer release()
	for path, want := range contents {
		file, err := files.Open(t.Context(), path)
		must(err)
		if got, err := io.ReadAll(file); err != nil || !bytes.Equal(got, want) || files.Sizes()[path] != int64(len(want)) {
			t.Errorf("%s: read %d bytes that differ from the %d stored: %v", path, len(got), len(want), err)
		}
	}
	if _, err := files.Open(t.Context(), "missing"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	unsupported := backup.Entry{ID: id, Damaged: "it has format 1", UnsupportedFormat: true}
	if _, _, err := openFiles(t.Context(), r, unsupported); !errors.Is(err, backup.ErrFormat) {
		t.Errorf("a backup in an unsupported format: %v", err)
	}
}
