package blocks

import (
	"encoding/binary"
	"fmt"
	"runtime"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// BenchmarkMemory reports the peak live heap during a full backup, during an incremental backup after 1 % of the blocks
// have changed, and while that backup is read. The blocks are nearly empty, so that the benchmark needs little time and
// space.
func BenchmarkMemory(b *testing.B) {
	for _, c := range []struct {
		files int
		size  pg.Bytes
	}{{2, pg.GB}, {20, pg.GB}, {100_000, 2 * Size}} {
		b.Run(fmt.Sprintf("%d files of %s", c.files, c.size), func(b *testing.B) {
			r := newRepository(b, "zstd", false)
			var last *backup.Entry
			for version, name := range []string{"full-MB", "incremental-MB"} {
				b.ReportMetric(peakHeap(func() {
					o := Options{ID: fmt.Sprintf("2026010%dT000000Z-bench", version+1), Parent: last}
					w, err := Begin(b.Context(), r.Repository, o)
					must(b, err)
					source := &numberedBlocks{version: uint64(version)}
					for file := range c.files {
						err := w.AddFile(fmt.Sprint("base/16384/", 16385+file), int64(c.size), source)
						must(b, err)
					}
					last = new(r.publish(w))
				}), name)
			}
			b.ReportMetric(peakHeap(func() { readAndDiscard(b, r, *last) }), "read-MB")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// readAndDiscard reads a backup in batches like those of a restore.
func readAndDiscard(b *testing.B, r *testRepository, e backup.Entry) {
	from, err := Open(b.Context(), r.Repository, e)
	must(b, err)
	defer from.Close()
	var requests []Request
	var size int64
	for f, err := range from.Files(b.Context()) {
		must(b, err)
		if requests, size = append(requests, Request{File: f, To: discard{}}), size+f.Size; len(requests) == 500 || size >= 2<<30 {
			must(b, from.Read(b.Context(), requests, 4))
			requests, size = nil, 0
		}
	}
}

type discard struct{}

func (discard) WriteAt(p []byte, _ int64) (int, error) { return len(p), nil }

// numberedBlocks is an endless sequence of blocks that contain their number. Every hundredth also contains a version.
type numberedBlocks struct{ number, version uint64 }

func (s *numberedBlocks) ReadAt(p []byte, _ int64) (int, error) {
	clear(p)
	for at := 0; at < len(p); at += Size {
		s.number++
		binary.LittleEndian.PutUint64(p[at:], s.number)
		if s.number%100 == 0 {
			binary.LittleEndian.PutUint64(p[at+8:], s.version)
		}
	}
	return len(p), nil
}

// peakHeap returns the largest heap in MB that a garbage collection found live during f.
func peakHeap(f func()) float64 {
	runtime.GC()
	end, result := make(chan struct{}), make(chan uint64)
	go func() {
		sample := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		for peak, tick := uint64(0), time.Tick(10*time.Millisecond); ; {
			select {
			case <-tick:
				metrics.Read(sample)
				peak = max(peak, sample[0].Value.Uint64())
			case <-end:
				result <- peak
				return
			}
		}
	}()
	f()
	close(end)
	return float64(<-result) / 1e6
}
