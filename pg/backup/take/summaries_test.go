package take

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
)

func TestDamageFoundByCompactionCausesAFallback(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	repository, err := backup.Open(t.Context(), backup.Config{URL: "file://" + dir})
	check(err)
	defer repository.Close()
	check(repository.Claim(t.Context(), backup.Owner{ClusterID: "1", SystemID: 1}))
	content := make([]byte, 32*blocks.Size)
	_, _ = rand.Read(content)
	var parent *backup.Entry
	begin := func(n int) *blocks.Writer {
		id := fmt.Sprintf("2026010%dT000000Z-test", n)
		w, err := blocks.Begin(t.Context(), repository, blocks.Options{ID: id, Parent: parent})
		check(err)
		t.Cleanup(w.Close)
		return w
	}
	// The second backup leaves one live block in the pack, which the third has to move.
	for i, size := range []int64{int64(len(content)), blocks.Size} {
		w := begin(i + 1)
		_, err := w.AddFile("base/5/100", size, bytes.NewReader(content))
		check(errors.Join(err, w.Finish()))
		e, err := w.Publish(backup.Entry{})
		check(err)
		parent = &e
	}
	list, err := repository.Packs(t.Context(), *parent)
	check(err)
	pack := list.Packs[0].Data
	check(os.WriteFile(filepath.Join(dir, pack.Object), make([]byte, pack.Size), 0o600))

	unchanged, err := binary.Append(nil, binary.NativeEndian, []uint32{incrementalMagic, 0, 1})
	check(err)
	r := &receiver{options: Options{Summaries: &Summaries{SegmentBlocks: 131072}}, writer: begin(3)}
	err = r.receiveChanges(0, "base/5/INCREMENTAL.100", &tar.Header{Size: int64(len(unchanged))}, bytes.NewReader(unchanged))
	if !errors.Is(err, ErrSummaries) || !errors.Is(err, backup.ErrDamaged) {
		t.Errorf("receiveChanges() = %v, want ErrSummaries and ErrDamaged", err)
	}
	if begin(4).CanInherit() {
		t.Error("the next backup would use the damaged pack")
	}
}
