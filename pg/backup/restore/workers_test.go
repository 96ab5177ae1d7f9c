package restore

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/backup/objstore"
)

// distantBucket serves the files of a directory repository with 50 ms of latency, at 4 MB/s for each request.
type distantBucket struct {
	objstore.Bucket // the other methods are not used
	dir             string
}

func (b distantBucket) Get(_ context.Context, key string, r objstore.Range) (io.ReadCloser, error) {
	time.Sleep(50 * time.Millisecond)
	f, err := os.Open(filepath.Join(b.dir, key))
	if err != nil {
		return nil, err
	}
	_, err = f.Seek(r.Offset, io.SeekStart)
	return &slowFile{file: f, due: time.Now()}, err
}

func (distantBucket) Close() {}

type slowFile struct {
	file *os.File
	due  time.Time // of the bytes that were read
}

func (f *slowFile) Read(p []byte) (int, error) {
	n, err := f.file.Read(p)
	f.due = f.due.Add(time.Duration(n) * time.Second / (4 << 20))
	time.Sleep(time.Until(f.due))
	return n, err
}

func (f *slowFile) Close() error { return f.file.Close() }

// quarterRandom is an endless sequence of blocks that compress to a quarter.
type quarterRandom struct{ random *rand.ChaCha8 }

func (q quarterRandom) ReadAt(p []byte, _ int64) (int, error) {
	clear(p)
	for at := 0; at < len(p); at += blocks.Size {
		_, _ = q.random.Read(p[at:min(at+blocks.Size/4, len(p))])
	}
	return len(p), nil
}

// BenchmarkWorkers restores 1 GB from a distant store with 16 workers and with 4.
func BenchmarkWorkers(b *testing.B) {
	check := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	dir := b.TempDir()
	local, err := backup.Open(b.Context(), backup.Config{URL: "file://" + dir})
	check(err)
	defer local.Close()
	check(local.Claim(b.Context(), backup.Owner{ClusterID: "1", SystemID: 1}))
	w, err := blocks.Begin(b.Context(), local, blocks.Options{ID: testID})
	check(err)
	defer w.Close()
	check(errors.Join(w.AddDir("global"), w.AddDir("base"), w.AddDir("base/5")))
	for _, name := range writtenLast {
		err = w.AddFile(name, 2, strings.NewReader("15"))
		check(err)
	}
	err = w.AddFile("base/5/16384", int64(pg.GB), quarterRandom{rand.NewChaCha8([32]byte{})})
	check(errors.Join(err, w.Finish()))
	e, err := w.Publish(backup.Entry{})
	check(err)
	e, err = local.Backup(b.Context(), e.ID)
	check(err)
	objstore.Register("s3", func(string, url.Values) (objstore.Bucket, error) { return distantBucket{dir: dir}, nil })
	distant, err := backup.Open(b.Context(), backup.Config{URL: "s3://distant"})
	check(err)
	defer distant.Close()
	rate := func(workers int) float64 {
		into, began := filepath.Join(b.TempDir(), "data"), time.Now()
		defer os.RemoveAll(into)
		check(Fetch(b.Context(), Options{Repository: distant, Entry: e, Dir: into, Workers: workers}))
		return 1024 / time.Since(began).Seconds()
	}
	few, many := rate(4), rate(16)
	b.ReportMetric(few, "MB/s-4-workers")
	b.ReportMetric(many, "MB/s-16-workers")
	b.ReportMetric(many/few, "ratio")
	b.ReportMetric(0, "ns/op")
}
