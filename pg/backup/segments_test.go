package backup

import (
	"context"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/objstore"
)

// countingStore counts listings.
type countingStore struct {
	store
	walks *atomic.Int64
}

func (s countingStore) walk(ctx context.Context, prefix string, visit func(objstore.Object)) error {
	s.walks.Add(1)
	return s.store.walk(ctx, prefix, visit)
}

// failingStore fails all listings.
type failingStore struct{ store }

func (failingStore) walk(context.Context, string, func(objstore.Object)) error { return ErrUnavailable }

func TestSegmentsListsOnlyChangedDirectories(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, walks := t.TempDir(), new(atomic.Int64)
	r, err := Open(t.Context(), Config{URL: "file://" + dir})
	check(err)
	defer r.Close()
	check(r.Claim(t.Context(), Owner{ClusterID: "c1", SystemID: 1}))
	r.store = countingStore{r.store, walks}
	write := func(file string) string {
		name, err := WALName(file)
		check(err)
		stored, err := r.Write(t.Context(), name, []byte(file), CreateOptions{})
		check(err)
		return filepath.Join(dir, stored.Object)
	}
	var files []string
	for number := range uint64(20) { // 4 in a directory
		files = append(files, write(pg.SegmentName(1, number, 1<<30)))
	}
	write(pg.SegmentName(1, 20, 1<<30) + ".partial")
	write("00000002.history")
	compare := func() (listings int64) {
		t.Helper()
		var got, want []string
		objects, err := r.List(t.Context(), walPrefix)
		check(err)
		for _, o := range objects {
			if f, _ := pg.ParseWALFile(path.Base(o.Name)); f.Kind == pg.WALSegment {
				want = append(want, fmt.Sprint(path.Base(o.Name), " ", o.Size, " ", o.At.UnixMicro()))
			}
		}
		walks.Store(0)
		directories, err := r.Segments(t.Context(), "")
		check(err)
		for _, d := range directories {
			for _, s := range d.Segments {
				got = append(got, fmt.Sprint(d.File(s), " ", s.Size, " ", s.At))
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("segments (-complete listing +got):\n%s", diff)
		}
		return walks.Load()
	}
	for deadline := time.Now().Add(time.Minute); compare() > 0; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("unchanged directories are listed again")
		}
	}
	check(os.Remove(files[1]))
	failing := r.view(0, 0)
	failing.store = failingStore{r.store}
	if _, err := failing.Segments(t.Context(), ""); err == nil {
		t.Error("a failed listing is not reported")
	}
	check(os.RemoveAll(filepath.Dir(files[8])))
	write(pg.SegmentName(1, 5, 1<<30))
	write(pg.SegmentName(2, 20, 1<<30))
	if listings := compare(); listings != 3 {
		t.Errorf("listed %d directories, want the 3 that have changed", listings)
	}
}
