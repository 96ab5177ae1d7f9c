package blocks

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/objstore"
)

func TestParentLargerThanTheCache(t *testing.T) {
	const limit = 2 * testPackSize / Size
	r, random, files := newRepository(t, "zstd", false), newRandom(1), tree{}
	for i := range 12 {
		files[fmt.Sprint("base/5/", 16400+i)] = pages(random, 200)
	}
	begin := func(parent backup.Entry) *Writer {
		r.count++
		o := Options{ID: fmt.Sprintf("20260102T00%02d00Z-test", r.count), Parent: &parent, maxLoaded: limit}
		w, err := Begin(t.Context(), r.Repository, o)
		must(t, err)
		t.Cleanup(w.Close)
		return w
	}
	full, changed := r.backUp(nil, files), files.clone()
	changePage(random, changed["base/5/16405"][:Size])
	w := begin(full)
	for path := range files { // in another order than the parent's
		r.addChanges(w, tree{path: files[path]}, tree{path: changed[path]})
		if size := w.parent.scratch.size; size > 2*limit*slotSize {
			t.Fatalf("the temporary file has %d bytes", size)
		}
	}
	second := r.publish(w)
	if r.wantFiles(second, changed); r.newBlocks(second) != 1 {
		t.Errorf("stored %d blocks, want 1", r.newBlocks(second))
	}

	r.edit(r.packs(full)[4].Index.Object, flipMiddle)
	w = begin(second)
	r.addChanges(w, changed, changed)
	r.wantFiles(r.publish(w), changed)
	if !slices.Contains(begin(second).parent.refs, nil) {
		t.Error("a later backup would depend on the damaged index")
	}
}

func TestPacksOfTheLargestBackupFitInTheList(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test") // it writes a list of 60 MB
	}
	r, list := newRepository(t, "zstd", true), backup.PackList{}
	for blocks := int64(0); blocks < int64(MaxSize/Size)*11/10; {
		list.Packs = append(list.Packs, syntheticPack(len(list.Packs)+1))
		blocks += int64(list.Packs[len(list.Packs)-1].Blocks)
	}
	must(t, r.SavePacks(t.Context(), syntheticID, list))
}

const syntheticID = "20260101T000000Z-synthetic"

// syntheticPack describes the n-th pack of a full backup.
func syntheticPack(n int) backup.Pack {
	name, blocks := backup.NewPackName(syntheticID, n), int64(packBlocks(int(DefaultPackSize/Size), n))
	object := func(suffix string, plain int64) backup.Stored {
		return backup.Stored{Object: name + suffix + ".zst", Size: plain / 2, Plain: plain, SHA256: strings.Repeat("0", 64)}
	}
	return backup.Pack{
		Data: object(backup.PackSuffix, blocks*Size), Index: object(backup.IndexSuffix, blocks*slotSize), Blocks: uint32(blocks),
	}
}

// BenchmarkLargeParent begins an incremental backup of a synthetic parent with files of 1 GB, and adds the first 500 of
// them unchanged. It reports the peak live heap and temporary space, and the indexes that precede the first file. For
// comparison, all-indexes-MB is the temporary space for the indexes of the whole parent.
func BenchmarkLargeParent(b *testing.B) {
	const added, fileBlocks = 500, uint32(pg.GB / Size)
	for _, terabytes := range []int{1, 10, 50} {
		b.Run(fmt.Sprint(terabytes, "TB"), func(b *testing.B) {
			r, bucket, parent := syntheticParent(b, terabytes<<10, added)
			var scratch, first int64
			bucket.indexes.Store(0)
			b.ReportMetric(peakHeap(func() {
				w, err := Begin(b.Context(), r, Options{ID: "20260102T000000Z-bench", Parent: &parent, ScratchDir: b.TempDir()})
				must(b, err)
				defer w.Close()
				first = bucket.indexes.Load()
				for file := range added {
					path := fmt.Sprint("base/5/", file)
					parts, err := w.StoreAll(Source{Path: path, Size: int64(pg.GB), Unchanged: func(uint32) bool { return true }})
					must(b, err)
					must(b, w.AddParts(path, parts))
					scratch = max(scratch, w.parent.scratch.size+w.parent.extents.size)
				}
			}), "heap-MB")
			b.ReportMetric(float64(scratch)/1e6, "temporary-MB")
			b.ReportMetric(float64(terabytes<<10)*float64(fileBlocks)*slotSize/1e6, "all-indexes-MB")
			b.ReportMetric(float64(first), "indexes-first")
			b.ReportMetric(float64(parent.PackCount), "packs")
		})
	}
}

// syntheticParent stores the map of a backup with files of 1 GB, and the indexes for the first indexed of them. The
// other objects are only listed.
func syntheticParent(b *testing.B, files, indexed int) (*backup.Repository, *sparseBucket, backup.Entry) {
	bucket := &sparseBucket{}
	objstore.Register("s3", func(string, url.Values) (objstore.Bucket, error) { return bucket, nil })
	r, err := backup.Open(b.Context(), backup.Config{URL: "s3://synthetic"})
	must(b, err)
	must(b, r.Claim(b.Context(), backup.Owner{ClusterID: "1", SystemID: 1}))
	_, err = r.BeginBackup(b.Context(), syntheticID, "", nil)
	must(b, err)
	var list backup.PackList
	var lines bytes.Buffer
	for file, free := 0, uint32(0); file < files; file++ {
		f := File{Path: fmt.Sprint("base/5/", file), Size: int64(pg.GB)}
		for block := uint32(0); block < f.Blocks(); {
			if free == 0 {
				pack := syntheticPack(len(list.Packs) + 1)
				if file < indexed {
					x := index{indexHead{pack.Data, r.Encoding(), frameBlocks, []indexFile{{f.Path, pack.Blocks}}}, nil, nil}
					x.frames, x.slots = make([]uint32, pack.Blocks/frameBlocks), make([]slot, pack.Blocks)
					content, _ := x.encode()
					pack.Index, err = r.Write(b.Context(), pack.Name()+backup.IndexSuffix, content, backup.CreateOptions{})
					must(b, err)
				} else {
					bucket.objects.Store(pack.Index.Object, sparseObject{size: pack.Index.Size})
				}
				bucket.objects.Store(pack.Data.Object, sparseObject{size: pack.Data.Size})
				list.Packs, free = append(list.Packs, pack), pack.Blocks
			}
			last, count := len(list.Packs)-1, min(free, f.Blocks()-block)
			f.Extents = append(f.Extents, Extent{block, count, uint32(last), list.Packs[last].Blocks - free})
			block, free = block+count, free-count
		}
		must(b, json.NewEncoder(&lines).Encode(encodeFile(f)))
	}
	e := backup.Entry{ID: syntheticID, PackCount: len(list.Packs), Method: backup.MethodFull}
	e.Map, err = r.Write(b.Context(), backup.MapName(e.ID), lines.Bytes(), backup.CreateOptions{})
	must(b, err)
	must(b, r.SavePacks(b.Context(), e.ID, list))
	must(b, r.Publish(b.Context(), e))
	e, err = r.Backup(b.Context(), e.ID)
	must(b, err)
	return r, bucket, e
}

// sparseBucket is an object store in memory, whose objects may have a size but no content.
type sparseBucket struct {
	objects sync.Map     // of sparseObject
	indexes atomic.Int64 // downloads
}

type sparseObject struct {
	size    int64
	content []byte
}

func (s *sparseBucket) Put(_ context.Context, key string, content []byte, _ objstore.WriteOptions) error {
	s.objects.Store(key, sparseObject{int64(len(content)), bytes.Clone(content)})
	return nil
}

func (s *sparseBucket) Get(_ context.Context, key string, _ objstore.Range) (io.ReadCloser, error) {
	object, found := s.objects.Load(key)
	if !found {
		return nil, objstore.ErrNotFound
	}
	if strings.Contains(key, backup.IndexSuffix) {
		s.indexes.Add(1)
	}
	return io.NopCloser(bytes.NewReader(object.(sparseObject).content)), nil
}

func (s *sparseBucket) List(_ context.Context, prefix, _ string) (found []objstore.Object, _ string, _ error) {
	for key, object := range s.objects.Range {
		if strings.HasPrefix(key.(string), prefix) {
			found = append(found, objstore.Object{Key: key.(string), Size: object.(sparseObject).size})
		}
	}
	return found, "", nil
}

func (s *sparseBucket) Begin(_ context.Context, key string, _ objstore.WriteOptions) (objstore.Upload, error) {
	return &sparseUpload{bucket: s, key: key}, nil
}

func (s *sparseBucket) Delete(_ context.Context, key string) error {
	s.objects.Delete(key)
	return nil
}

func (*sparseBucket) Close() {}

type sparseUpload struct {
	bucket *sparseBucket
	key    string
	parts  sync.Map
}

func (u *sparseUpload) Send(_ context.Context, number int, part []byte) error {
	u.parts.Store(number, bytes.Clone(part))
	return nil
}

func (u *sparseUpload) Finish(ctx context.Context, number int, last []byte) error {
	var content []byte
	for n := 1; n < number; n++ {
		part, _ := u.parts.Load(n)
		content = append(content, part.([]byte)...)
	}
	return u.bucket.Put(ctx, u.key, append(content, last...), objstore.WriteOptions{})
}

func (*sparseUpload) Cancel(context.Context) error { return nil }
