package lazy

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/blocks"
	"github.com/ramhq/ram/pg/base/sysuser"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// randomBytes returns content that has a few blocks of zeros, for which a backup has no extent.
func randomBytes(size int) []byte {
	content := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(size)}).Read(content)
	clear(content[size/3 : size/3+min(size/3, 3*blocks.Size)])
	return content
}

// backUp stores one file. It returns a function that presents that file again, and the paths of the packs. Nothing is
// mounted, because the kernel's cache would answer most reads.
func backUp(t *testing.T, content []byte) (open func() *file, packs []string) {
	ctx, dir := t.Context(), t.TempDir()
	r, err := backup.Open(ctx, backup.Config{URL: "file://" + dir, Compression: "none"})
	must(t, err)
	t.Cleanup(func() { r.Close() })
	must(t, r.Claim(ctx, backup.Owner{ClusterID: "1", SystemID: 1}))
	w, err := blocks.Begin(ctx, r, blocks.Options{ID: "20260102T020000Z-test", PackSize: 2 * chunkSize})
	must(t, err)
	defer w.Close()
	err = w.AddFile("base/5/16400", int64(len(content)), bytes.NewReader(content))
	must(t, errors.Join(err, w.Finish()))
	entry, err := w.Publish(backup.Entry{})
	must(t, err)
	from, err := blocks.Open(ctx, r, entry)
	must(t, err)
	t.Cleanup(from.Close)
	m := &FS{options: Options{Backup: from, Dir: t.TempDir(), OnError: func(err error) { t.Log(err) }}}
	m.cache = newCache(ctx, m)
	t.Cleanup(m.cache.close)
	for f, err := range from.Files(ctx) {
		must(t, err)
		open = func() *file { return newFile(m, f) }
	}
	packs, _ = filepath.Glob(dir + "/data/*/*.pack.*")
	return open, packs
}

func read(t *testing.T, f *file, offset, length int) ([]byte, syscall.Errno) {
	result, errno := f.Read(t.Context(), nil, bytes.Repeat([]byte{0xFF}, length), int64(offset))
	if errno != 0 {
		return nil, errno
	}
	content, _ := result.Bytes(nil)
	return content, 0
}

func TestAFileBehavesLikeItsCopyInMemory(t *testing.T) {
	original := randomBytes(12*blocks.Size + 100)
	open, _ := backUp(t, original)
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		position := func(limit int) int { return random.IntN(limit)*blocks.Size + random.IntN(2)*random.IntN(blocks.Size) }
		f, want := open(), slices.Clone(original)
		extend := func(size int) { want = append(want, make([]byte, max(size-len(want), 0))...) }
		for step := range 8 {
			at, length := position(16), max(position(3), 1)
			var errno syscall.Errno
			switch random.IntN(4) {
			case 0:
				in := &fuse.SetAttrIn{SetAttrInCommon: fuse.SetAttrInCommon{Valid: fuse.FATTR_SIZE, Size: uint64(at)}}
				errno = f.Setattr(t.Context(), nil, in, new(fuse.AttrOut))
				extend(at)
				want = want[:at]
			case 1:
				errno = f.Allocate(t.Context(), nil, uint64(at), uint64(length), 0)
				extend(at + length)
			default:
				content := randomBytes(length)
				_, errno = f.Write(t.Context(), nil, content, int64(at))
				extend(at + length)
				copy(want[at:], content)
			}
			for _, from := range []int{0, position(20)} {
				if got, _ := read(t, f, from, 20*blocks.Size); errno != 0 || !bytes.Equal(got, want[min(from, len(want)):]) {
					t.Fatalf("seed %d, step %d: error %d, or the content after offset %d differs", seed, step, errno, from)
				}
			}
		}
	}
}

func TestWorkersRaiseTheReadAheadAsFarAsTheCachePermits(t *testing.T) {
	for _, c := range []struct {
		options Options
		want    limits
	}{
		{Options{Workers: 1}, limits{downloads: 10, readAhead: 20, size: 80 << 20}},
		{Options{Workers: 16, CacheSize: 1 << 30}, limits{downloads: 32, readAhead: 64, size: 1 << 30}},
		{Options{Workers: 16, CacheSize: 100 << 20}, limits{downloads: 32, readAhead: 25, size: 100 << 20}},
	} {
		if got := limitsOf(c.options); got != c.want {
			t.Errorf("%d workers and %d bytes: got %+v, want %+v", c.options.Workers, c.options.CacheSize, got, c.want)
		}
	}
}

func TestConcurrentReadersOfMoreThanTheCache(t *testing.T) {
	const minCacheSize = 80 << 20
	want := randomBytes(minCacheSize + 8*chunkSize)
	open, _ := backUp(t, want)
	f := open()
	scan := func() error {
		const step = 300_000 // some reads span two chunks
		for at := 0; at < len(want); at += step {
			if got, _ := read(t, f, at, step); !bytes.Equal(got, want[at:min(at+step, len(want))]) {
				return errors.New("the content differs")
			}
		}
		return nil
	}
	must(t, scan())
	var readers errgroup.Group
	readers.Go(scan)
	readers.Go(scan)
	must(t, readers.Wait())
	f.fs.cache.close()
	if chunks, _ := os.ReadDir(f.fs.options.Dir); len(chunks) > minCacheSize/chunkSize {
		t.Errorf("the cache has %d chunks", len(chunks))
	}
}

func TestDamageFailsOnlyTheReadsThatNeedIt(t *testing.T) {
	want := randomBytes(6 * chunkSize)
	open, packs := backUp(t, want)
	intact, err := os.ReadFile(packs[0])
	must(t, err)
	flipped := slices.Clone(intact)
	flipped[1000] ^= 1
	for name, damage := range map[string]func() error{
		"missing":   func() error { return os.Remove(packs[0]) },
		"truncated": func() error { return os.Truncate(packs[0], 1000) },
		"changed":   func() error { return os.WriteFile(packs[0], flipped, 0o600) },
	} {
		f := open()
		must(t, damage())
		if _, errno := read(t, f, 0, blocks.Size); errno != syscall.EIO {
			t.Errorf("%s: a read returns error %d, want EIO", name, errno)
		}
		if _, errno := f.Write(t.Context(), nil, []byte("x"), 1); errno != syscall.EIO {
			t.Errorf("%s: a write to part of a block returns error %d, want EIO", name, errno)
		}
		if got, _ := read(t, f, 5*chunkSize, chunkSize); !bytes.Equal(got, want[5*chunkSize:]) {
			t.Errorf("%s: the blocks of another pack cannot be read", name)
		}
		must(t, os.WriteFile(packs[0], intact, 0o600))
		if got, _ := read(t, f, 0, len(want)); !bytes.Equal(got, want) {
			t.Errorf("%s: the content differs after the repair", name)
		}
	}
}

func TestRootDoesNotOpenTheFilesOfOthers(t *testing.T) {
	m := &FS{options: Options{Dir: t.TempDir(), User: sysuser.User{UID: uint32(os.Geteuid()) + 1, Other: true}}}
	path := m.newPath()
	must(t, os.WriteFile(path, nil, 0o600))
	if _, err := m.open(path); !errors.Is(err, os.ErrPermission) {
		t.Errorf("open returns %v, want a permission error", err)
	}
}
