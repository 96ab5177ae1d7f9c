package blocks

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// testRepository is a repository in a directory.
type testRepository struct {
	*backup.Repository
	t      testing.TB
	dir    string
	config backup.Config
	count  int // the number of backups begun
}

func newRepository(t testing.TB, compression string, encrypted bool) *testRepository {
	t.Helper()
	r := &testRepository{t: t, dir: t.TempDir()}
	r.config = backup.Config{URL: "file://" + r.dir, Compression: compression}
	if encrypted {
		r.config.KeyFile = filepath.Join(t.TempDir(), "key")
		r.addKey()
	}
	r.reopen()
	must(t, r.Claim(t.Context(), backup.Owner{ClusterID: "1", SystemID: 1}))
	return r
}

// addKey inserts a new identity before the others.
func (r *testRepository) addKey() {
	//lint:ignore SA1019 ram's keys are X25519 keys.
	identity, err := age.GenerateX25519Identity()
	must(r.t, err)
	old, _ := os.ReadFile(r.config.KeyFile)
	must(r.t, os.WriteFile(r.config.KeyFile, append([]byte(identity.String()+"\n"), old...), 0o600))
}

func (r *testRepository) reopen() {
	opened, err := backup.Open(r.t.Context(), r.config)
	must(r.t, err)
	r.t.Cleanup(func() { opened.Close() })
	r.Repository = opened
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tree holds the content of files by path.
type tree map[string][]byte

func (files tree) clone() tree {
	cloned := tree{}
	for path, content := range files {
		cloned[path] = bytes.Clone(content)
	}
	return cloned
}

// pages returns n different pages that compress to about a twentieth.
func pages(random *rand.Rand, n int) []byte {
	content := make([]byte, n*Size)
	for page := range slices.Chunk(content, Size) {
		changePage(random, page)
	}
	return content
}

func changePage(random *rand.Rand, page []byte) {
	for i := 0; i+8 <= min(400, len(page)); i += 8 {
		binary.LittleEndian.PutUint64(page[i:], random.Uint64())
	}
}

const testPackSize = 256 * Size

func (r *testRepository) begin(parent *backup.Entry) *Writer {
	r.t.Helper()
	r.count++
	id := time.Date(2026, 1, 1, 0, r.count, 0, 0, time.UTC).Format("20060102T150405Z") + "-test"
	w, err := Begin(r.t.Context(), r.Repository, Options{ID: id, Parent: parent, PackSize: testPackSize})
	must(r.t, err)
	r.t.Cleanup(w.Close)
	return w
}

func (r *testRepository) addAll(w *Writer, files tree) {
	r.t.Helper()
	for _, path := range slices.Sorted(maps.Keys(files)) {
		err := w.AddFile(path, int64(len(files[path])), bytes.NewReader(files[path]))
		must(r.t, err)
	}
}

// addChanges adds files as a backup with WAL summaries would: only the blocks that differ from old are sent. New files,
// and those with a partial block, are sent whole.
func (r *testRepository) addChanges(w *Writer, old, files tree) {
	r.t.Helper()
	for _, path := range slices.Sorted(maps.Keys(files)) {
		before, content := old[path], files[path]
		if before == nil || len(before)%Size != 0 || len(content)%Size != 0 {
			r.addAll(w, tree{path: content})
			continue
		}
		padded := append(slices.Clip(before), make([]byte, len(content))...)
		changed := make([]bool, len(content)/Size)
		for block := range changed {
			changed[block] = !bytes.Equal(padded[block*Size:][:Size], content[block*Size:][:Size])
		}
		r.addBlocks(w, path, content, changed)
	}
}

// addBlocks adds a file of which only some blocks are sent.
func (r *testRepository) addBlocks(w *Writer, path string, content []byte, changed []bool) {
	r.t.Helper()
	parts, err := w.StoreAll(Source{
		Path: path, Size: int64(len(content)), Content: bytes.NewReader(content),
		Unchanged: func(block uint32) bool { return !changed[block] },
	})
	must(r.t, err)
	must(r.t, w.AddParts(path, parts))
}

// testStart is the StartLSN of every backup.
const testStart = pg.LSN(0x5000000)

func (r *testRepository) publish(w *Writer) backup.Entry {
	r.t.Helper()
	defer w.Close()
	must(r.t, w.Finish())
	e, err := w.Publish(backup.Entry{StartLSN: testStart})
	must(r.t, err)
	return e
}

// backUp takes a backup that compares all blocks with the parent.
func (r *testRepository) backUp(parent *backup.Entry, files tree) backup.Entry {
	r.t.Helper()
	w := r.begin(parent)
	r.addAll(w, files)
	return r.publish(w)
}

type memory []byte

func (m memory) WriteAt(p []byte, offset int64) (int, error) {
	return copy(m[offset:offset+int64(len(p))], p), nil
}

func (r *testRepository) open(e backup.Entry) (*Backup, []File, error) {
	b, err := Open(r.t.Context(), r.Repository, e)
	if err != nil {
		return nil, nil, err
	}
	r.t.Cleanup(b.Close)
	var files []File
	for f, err := range b.Files(r.t.Context()) {
		if err != nil {
			return nil, nil, err
		}
		files = append(files, f)
	}
	return b, files, nil
}

func (r *testRepository) restore(e backup.Entry) (tree, error) {
	b, list, err := r.open(e)
	if err != nil {
		return nil, err
	}
	files, requests := tree{}, []Request(nil)
	for _, f := range list {
		files[f.Path] = make([]byte, f.Size)
		requests = append(requests, Request{File: f, To: memory(files[f.Path])})
	}
	return files, b.Read(r.t.Context(), requests, 3)
}

// wantFiles checks that a backup restores to the given files.
func (r *testRepository) wantFiles(e backup.Entry, want tree) {
	r.t.Helper()
	got, err := r.restore(e)
	if err != nil || !maps.EqualFunc(got, want, bytes.Equal) {
		r.t.Fatalf("backup %s restores to the wrong content (error: %v)", e.ID, err)
	}
}

func (r *testRepository) packs(e backup.Entry) []backup.Pack {
	r.t.Helper()
	list, err := r.Packs(r.t.Context(), e)
	must(r.t, err)
	return list.Packs
}

// newBlocks returns the number of blocks in the packs that a backup has written and refers to.
func (r *testRepository) newBlocks(e backup.Entry) (n int) {
	r.t.Helper()
	for _, p := range r.packs(e) {
		if strings.Contains(p.Name(), e.ID) {
			n += int(p.Blocks)
		}
	}
	return n
}

// wantOnly checks that the repository has exactly the packs that the backups refer to.
func (r *testRepository) wantOnly(entries ...backup.Entry) {
	r.t.Helper()
	var want, got []string
	for _, e := range entries {
		for _, p := range r.packs(e) {
			want = append(want, p.Data.Object, p.Index.Object)
		}
	}
	objects, err := r.List(r.t.Context(), "data/")
	must(r.t, err)
	for _, o := range objects {
		got = append(got, o.Stored)
	}
	slices.Sort(want)
	slices.Sort(got)
	if want = slices.Compact(want); !slices.Equal(got, want) {
		r.t.Fatalf("the repository has %v, the backups need %v", got, want)
	}
}

// edit changes the stored bytes of an object.
func (r *testRepository) edit(object string, change func([]byte) []byte) {
	r.t.Helper()
	content, err := os.ReadFile(filepath.Join(r.dir, object))
	must(r.t, err)
	must(r.t, os.WriteFile(filepath.Join(r.dir, object), change(content), 0o600))
}

func flipMiddle(b []byte) []byte { b[len(b)/2] ^= 1; return b }

// sample returns two relations, several small files, and edge cases: empty, all zeros, and a name that is not UTF-8.
func sample(random *rand.Rand) tree {
	files := tree{
		"base/5/100": pages(random, 600), "base/5/200": append(pages(random, 40), make([]byte, 3*Size)...),
		"PG_VERSION": []byte("18\n"), "empty": {}, "zeros": make([]byte, Size+5), "latin-\xe9": pages(random, 2)[:Size+100],
	}
	for i := range 5 {
		files[fmt.Sprint("global/", i)] = pages(random, 1+i)
	}
	return files
}

func newRandom(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }
