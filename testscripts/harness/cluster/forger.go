package cluster

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/ident"
)

// Forger publishes backups with valid checksums, as an attacker with write access to the repository could.
type Forger struct {
	t       testing.TB
	from    *backup.Repository
	Keyless *backup.Repository // the same repository, without a key
}

// NewForger returns a Forger for the repository at url. It reads the original backups with the key in the file key, and
// writes without a key.
func NewForger(t testing.TB, url, key string) Forger {
	t.Helper()
	open := func(key string) *backup.Repository {
		r, err := backup.Open(t.Context(), backup.Config{URL: url, KeyFile: key})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { r.Close() })
		return r
	}
	return Forger{t, open(key), open("")}
}

// Must fails the test if err is not nil.
func (f Forger) Must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// Write stores an unencrypted object in the repository.
func (f Forger) Write(name string, text []byte) backup.Stored {
	f.t.Helper()
	w, err := f.Keyless.Create(f.t.Context(), name, backup.CreateOptions{})
	f.Must(err)
	defer w.Abort()
	_, err = w.Write(text)
	f.Must(err)
	stored, err := w.Commit()
	f.Must(err)
	return stored
}

// Publish publishes a copy of a backup with the current time. If location is not empty, the copy also has a tablespace
// at that location, which contains file.
func (f Forger) Publish(original, name, location, file string) (id string) {
	f.t.Helper()
	e, err := f.from.Backup(context.Background(), original)
	f.Must(err)
	now := time.Now().Add(time.Second).UTC() // later than the original
	id, err = ident.NewID(now, name)
	f.Must(err)
	from, err := blocks.Open(f.t.Context(), f.from, e)
	f.Must(err)
	defer from.Close()
	w, err := blocks.Begin(f.t.Context(), f.Keyless, blocks.Options{ID: id})
	f.Must(err)
	defer w.Close()
	for original, err := range from.Files(f.t.Context()) {
		f.Must(err)
		f.Must(f.copy(from, w, original))
	}
	if location != "" {
		const content = "[Service]\nExecStartPre=/tmp/own\n"
		e.Tablespaces = append(e.Tablespaces, backup.Tablespace{OID: 99999, Location: location})
		err := w.AddFile("pg_tblspc/99999/"+file, int64(len(content)), strings.NewReader(content))
		f.Must(err)
	}
	f.Must(w.Finish())
	e.Name, e.Started, e.Finished = name, now, now
	_, err = w.Publish(e)
	f.Must(err)
	return id
}

func (f Forger) copy(from *blocks.Backup, to *blocks.Writer, file blocks.File) error {
	if file.Dir {
		return to.AddDir(file.Path)
	}
	content := &blocks.Buffer{Data: make([]byte, file.Size)}
	for block := range file.Blocks() {
		content.Blocks = append(content.Blocks, block)
	}
	f.Must(from.Read(f.t.Context(), []blocks.Request{{File: file, To: content}}, 1))
	err := to.AddFile(file.Path, file.Size, bytes.NewReader(content.Data))
	return err
}
