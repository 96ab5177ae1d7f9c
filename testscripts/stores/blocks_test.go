package stores

import (
	"bytes"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
)

// countingResponse adds the bytes of a response body to total, before it sends them.
type countingResponse struct {
	http.ResponseWriter
	total *atomic.Int64
}

func (c countingResponse) Write(p []byte) (int, error) {
	c.total.Add(int64(len(p)))
	return c.ResponseWriter.Write(p)
}

func backUpFile(t *testing.T, r *backup.Repository, id string, parent *backup.Entry, content []byte) backup.Entry {
	t.Helper()
	w, err := blocks.Begin(t.Context(), r, blocks.Options{ID: id, Parent: parent})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err = w.AddFile("file", int64(len(content)), bytes.NewReader(content)); err == nil {
		err = w.Finish()
	}
	if err != nil {
		t.Fatal(err)
	}
	e, err := w.Publish(backup.Entry{})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func testBlocks(t *testing.T, p location) {
	r, content := p.open(t, backup.Retry{}), sample(256*blocks.Size)
	full := backUpFile(t, r, "20260101T000000Z-full", nil, content)
	content[100*blocks.Size]++
	e := backUpFile(t, r, "20260102T000000Z-later", &full, content)
	if err := r.DeleteBackup(t.Context(), full.ID); err != nil || e.Added > full.Added/20 {
		t.Fatalf("added %d bytes; DeleteBackup: %v", e.Added, err)
	}
	from, err := blocks.Open(t.Context(), r, e)
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	var downloaded atomic.Int64
	p.inject(func(w http.ResponseWriter, r *http.Request, store http.Handler) {
		if strings.Contains(r.URL.Path, backup.PackSuffix) {
			w = countingResponse{w, &downloaded}
		}
		store.ServeHTTP(w, r)
	})
	got := &blocks.Buffer{Blocks: []uint32{0, 100, 200, 255}, Data: make([]byte, 4*blocks.Size)}
	for f, err := range from.Files(t.Context()) {
		if err == nil {
			err = from.Read(t.Context(), []blocks.Request{{File: f, Blocks: got.Blocks, To: got}}, 2)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for i, block := range got.Blocks {
		if !bytes.Equal(got.Data[i*blocks.Size:][:blocks.Size], content[block*blocks.Size:][:blocks.Size]) {
			t.Errorf("block %d differs", block)
		}
	}
	if n := downloaded.Load(); n == 0 || n > e.Stored/4 {
		t.Errorf("downloaded %d of %d bytes", n, e.Stored)
	}
}
