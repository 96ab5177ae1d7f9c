package delta

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/pg"
)

// files are the contents of the files of a directory, by name.
type files map[string][]byte

func noise(seed byte, size int) []byte {
	content := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{seed}).Read(content)
	return content
}

// heap returns heap pages of random tuples. variant sets the volatile bytes, in which a standby may differ.
func heap(pages int, variant byte) []byte {
	const tuples, length, stride = 60, 125, 128
	content, order := noise(1, pages*blockSize), binary.LittleEndian
	for page := range slices.Chunk(content, blockSize) {
		lower, upper := pageHeaderSize+tuples*linePointerSize, blockSize-tuples*stride
		for at, value := range map[int]int{
			pageLower: lower, pageUpper: upper, pageSpecial: blockSize, pageSizeField: blockSize | 4,
		} {
			order.PutUint16(page[at:], uint16(value))
		}
		clear(page[lower:upper])
		page[8], page[lower] = variant, variant
		for i := range tuples {
			offset := blockSize - (i+1)*stride
			order.PutUint32(page[pageHeaderSize+i*linePointerSize:], uint32(offset|1<<15|length<<17))
			order.PutUint32(page[offset+tupleCommandID:], uint32(i)*uint32(variant))
			order.PutUint16(page[offset+tupleInfomask:], uint16(variant)<<8)
			copy(page[offset+length:], []byte{variant, 0, 0})
		}
	}
	return content
}

func (f files) write(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, content := range f {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func (f files) check(t *testing.T, dir string) {
	t.Helper()
	got := files{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			got[name], err = os.ReadFile(filepath.Join(dir, name))
		}
		return err
	})
	if err != nil || !maps.EqualFunc(f, got, bytes.Equal) {
		t.Errorf("wrong files or contents: %q, %v", slices.Sorted(maps.Keys(got)), err)
	}
}

// produce returns a function for Send that sends the files and then returns end.
func (f files) produce(end error) func(context.Context, *Sender) error {
	return func(_ context.Context, s *Sender) error {
		return errors.Join(s.Begin(Header{Size: pg.MB}), s.Write(func(w *Writer) error {
			for _, name := range slices.Sorted(maps.Keys(f)) {
				err := errors.Join(w.Dir(filepath.Dir(name), 0o700),
					w.File(name, 0o600, int64(len(f[name])), bytes.NewReader(f[name])))
				if err != nil {
					return err
				}
			}
			return nil
		}), end)
	}
}

// transfer runs both sides. wrap, if not nil, replaces the receiver's end of the stream.
func transfer(
	t *testing.T, produce func(context.Context, *Sender) error, o Options, wrap func(net.Conn) io.ReadWriteCloser,
) (Stats, error) {
	near, far := net.Pipe()
	sent := make(chan error)
	go func() { sent <- Send(t.Context(), far, 4, produce) }()
	var stream io.ReadWriteCloser = near
	if wrap != nil {
		stream = wrap(near)
	}
	stats, err := Receive(t.Context(), stream, o)
	if sendErr := <-sent; err == nil && sendErr != nil {
		t.Error("only the sender failed:", sendErr)
	}
	return stats, err
}

func TestOnlyDifferencesAreTransferred(t *testing.T) {
	const size = 300 * blockSize
	table, random := heap(300, 1), noise(2, size)
	flipped := bytes.Clone(table)
	flipped[size/2-1000] ^= 1
	zeroed := append(make([]byte, blockSize), table[blockSize:]...)
	many := files{}
	for i := range 2 * batchExtents {
		many[fmt.Sprint("d/", i)] = random[:i]
	}
	for _, c := range []struct {
		rule                   string
		source, basis, partial files
		atMost                 pg.Bytes
	}{
		{"files are compressed", files{"f": bytes.Repeat([]byte("rows"), size)}, nil, nil, size / 100},
		{"equal blocks", files{"f": random}, files{"f": random}, nil, size / 100},
		{"pages of a standby", files{"f": table}, files{"f": heap(300, 0)}, nil, size / 100},
		{"a damaged page with the same LSN", files{"f": table}, files{"f": flipped}, nil, size / 100},
		{"a page that is zero on the receiver", files{"f": table}, files{"f": zeroed}, nil, size / 100},
		{"a page that is zero on the sender", files{"f": make([]byte, size)}, files{"f": table}, nil, size / 100},
		{"a longer file", files{"f": random[:size-5]}, files{"f": random}, nil, size / 100},
		{"a shorter file", files{"f": random}, files{"f": random[:size-5]}, nil, size / 100},
		{"another file of the same name", files{"f": random}, files{"f": table}, nil, size + size/100},
		{"a directory of the same name", files{"f": nil}, files{"f/g": table}, files{"f/g": table}, pg.KB},
		{"small and empty files", many, many, nil, 100 * pg.KB},
		{"an interrupted transfer", files{"f": table}, nil, files{"f": append(flipped, 1), "d/dropped": random}, size / 100},
		{
			"an interrupted transfer, then the basis",
			files{"f": table},
			files{"f": append(noise(3, size/2), table[size/2:]...)},
			files{"f": table[:size/2+7]},
			size / 100,
		},
	} {
		t.Run(c.rule, func(t *testing.T) {
			o := Options{Dir: c.partial.write(t), Basis: c.basis.write(t)}
			var stats Stats
			var err error
			synctest.Test(t, func(t *testing.T) { stats, err = transfer(t, c.source.produce(nil), o, nil) })
			if err != nil || stats.Transferred > c.atMost {
				t.Errorf("transferred %d bytes, want at most %d: %v", stats.Transferred, c.atMost, err)
			}
			c.source.check(t, o.Dir)
			c.basis.check(t, o.Basis)
		})
	}
}

// faulty is a stream that passes all data after a number of bytes to fault, which may modify it or fail the read.
type faulty struct {
	net.Conn
	after int
	fault func(data []byte) error
}

func (f *faulty) Read(p []byte) (int, error) {
	n, err := f.Conn.Read(p)
	if f.after -= n; f.after < 0 && err == nil {
		return n, f.fault(p[max(0, n+f.after):n])
	}
	return n, err
}

func TestFailures(t *testing.T) {
	source := files{"f": noise(1, 6*batchSize)}
	after := func(n int, fault func([]byte) error) func(net.Conn) io.ReadWriteCloser {
		return func(c net.Conn) io.ReadWriteCloser { return &faulty{c, n, fault} }
	}
	fails := func(rule, want string, produce func(context.Context, *Sender) error, wrap func(net.Conn) io.ReadWriteCloser) {
		t.Run(rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := Options{Dir: t.TempDir()}
				if _, err := transfer(t, produce, o, wrap); err == nil || !strings.Contains(err.Error(), want) {
					t.Fatalf("got %v, want %q", err, want)
				}
				if _, err := transfer(t, source.produce(nil), o, nil); err != nil {
					t.Fatal(err)
				}
				source.check(t, o.Dir)
			})
		})
	}
	fails("the sender fails after all files", "damaged source", source.produce(errors.New("damaged source")), nil)
	fails("the connection breaks", "lost the connection", source.produce(nil),
		after(4*batchSize, func([]byte) error { return io.ErrClosedPipe }))
	var flipped bool
	fails("a bit is flipped", "checksum", source.produce(nil), after(batchSize/2+5000, func(data []byte) error {
		if !flipped {
			data[0], flipped = data[0]^1, true
		}
		return nil
	}))
	fails("a path outside the directory", "invalid part", files{"../f": nil}.produce(nil), nil)
}

func TestLostHostTimesOutButASlowOneDoesNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := func() net.Conn {
			near, far := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, far) }()
			return near
		}
		if _, err := Receive(t.Context(), silent(), Options{}); !errors.Is(err, errIdle) {
			t.Error("a lost sender:", err)
		}
		if err := Send(t.Context(), silent(), 1, files{"f": nil}.produce(nil)); !errors.Is(err, errIdle) {
			t.Error("a lost receiver:", err)
		}
		o := Options{Dir: t.TempDir(), Progress: func(_, _ pg.Bytes) { time.Sleep(10 * idleTimeout) }}
		_, err := transfer(t, func(ctx context.Context, s *Sender) error {
			time.Sleep(10 * idleTimeout)
			return files{"f": {1}}.produce(nil)(ctx, s)
		}, o, nil)
		if err != nil {
			t.Error("a slow checkpoint and disk:", err)
		}
	})
}

// The correctness of a transfer rests on this property, for valid and for damaged pages.
func TestJoinUndoesSplit(t *testing.T) {
	random, valid := rand.New(rand.NewPCG(1, 2)), heap(1, 1)
	for i := range 3000 {
		page := bytes.Clone(valid)
		if i%3 == 0 { // an index page
			binary.LittleEndian.PutUint16(page[pageSpecial:], blockSize-16)
		}
		for range i % 100 {
			page[random.IntN(300)] = byte(random.Uint32())
		}
		got := bytes.Clone(page)
		rest, ok := joinVolatile(got, splitVolatile(got, nil))
		if !ok || len(rest) != 0 || !bytes.Equal(got, page) {
			t.Fatalf("page %d differs; %d bytes are left", i, len(rest))
		}
	}
}

func TestNewerFormatIsRejected(t *testing.T) {
	own, other := net.Pipe()
	l := newLink(t.Context(), own)
	defer l.close()
	go func() { _ = gob.NewEncoder(other).Encode(message{Format: format + 1, End: true}) }()
	if _, err := l.receive(); err == nil || !strings.HasSuffix(err.Error(), "upgrade ramd on all hosts") {
		t.Errorf("receive() = %v", err)
	}
}
