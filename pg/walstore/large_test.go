package walstore

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"runtime"
	"slices"
	"testing"

	"github.com/ramhq/ram/pg"
)

// walOfOneRecord returns the WAL from fuzzStart to the end of a record with the given length.
func walOfOneRecord(length int) (wal []byte) {
	const continuesRecord, longHeader = 1, 2
	order, table, record := binary.NativeEndian, crc32.MakeTable(crc32.Castagnoli), make([]byte, length)
	order.PutUint32(record, uint32(length))
	order.PutUint32(record[20:], crc32.Update(crc32.Checksum(record[24:], table), table, record[:20]))
	for len(record) > 0 {
		header, flags := make([]byte, 24), uint16(0)
		if len(wal)%int(pg.MB) == 0 {
			header, flags = make([]byte, 40), longHeader
		}
		if len(wal) > 0 {
			flags |= continuesRecord
			order.PutUint32(header[16:], uint32(len(record)))
		}
		order.PutUint16(header[2:], flags)
		order.PutUint64(header[8:], uint64(fuzzStart)+uint64(len(wal)))
		n := min(len(record), pageSize-len(header))
		wal, record = append(append(wal, header...), record[:n]...), record[n:]
	}
	return wal
}

// readBy returns the bytes that f reads, and the number of its system calls that read.
func readBy(t *testing.T, f func()) (bytes, calls int) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	count := func() (bytes, calls int) {
		text, err := os.ReadFile("/proc/thread-self/io")
		must(t, err)
		_, err = fmt.Sscanf(string(text), "rchar: %d\nwchar: %d\nsyscr: %d", &bytes, new(int), &calls)
		must(t, err)
		return bytes, calls
	}
	bytesBefore, callsBefore := count()
	f()
	bytes, calls = count()
	return bytes - bytesBefore, calls - callsBefore
}

// Commits wait while the receiver reads.
func TestALargeRecordIsReadABoundedNumberOfTimes(t *testing.T) {
	wal := walOfOneRecord(12 << 20)
	pages, end := len(wal)/pageSize, fuzzStart+pg.LSN(len(wal))
	receiveFrom := func(t *testing.T, start pg.LSN) *Store {
		s, at := open(t, t.TempDir()), start
		stored := pg.StoredWAL{SystemID: 1, History: pg.TimelineHistory{Timeline: 1}, Start: start, End: start}
		must(t, s.resume(control{WAL: stored, SegmentSize: pg.MB}))
		var messages [][]byte
		for part := range slices.Chunk(wal[start-fuzzStart:], sendSize) {
			messages = append(messages, slices.Concat(binary.BigEndian.AppendUint64([]byte{'w'}, uint64(at)), make([]byte, 16), part))
			at += pg.LSN(len(part))
		}
		var confirmed pg.LSN
		bytes, calls := readBy(t, func() { confirmed = feed(s, messages...) })
		if confirmed != end || bytes > 2*len(wal) || calls > 2*pages {
			t.Errorf("confirmed %s of %s, after %d reads of %d bytes for %d bytes of WAL", confirmed, end, calls, bytes, len(wal))
		}
		return s
	}
	t.Run("the store begins within it", func(t *testing.T) { receiveFrom(t, fuzzStart+pg.LSN(pg.MB)) })
	s := receiveFrom(t, fuzzStart)
	t.Run("the background check reads it in parts, and finds damage", func(t *testing.T) {
		r := s.newReceiver(Source{}, io.Discard)
		defer r.close()
		for range 2 * len(wal) / scrubSize {
			if bytes, _ := readBy(t, func() { must(t, r.scrub()) }); bytes > 2*scrubSize {
				t.Fatalf("one step has read %d bytes", bytes)
			}
		}
		must(t, r.out.zero(fuzzStart+pg.LSN(5*pg.MB), fuzzStart+pg.LSN(5*pg.MB)+100))
		for range len(wal)/scrubSize + 2 {
			if r.scrub() != nil {
				return
			}
		}
		t.Error("the damage was not found")
	})
	t.Run("a standby is within it", func(t *testing.T) {
		s := receiveFrom(t, fuzzStart)
		_, calls := readBy(t, func() {
			for at := fuzzStart; at < end; at += pg.LSN(pg.MB) {
				must(t, s.prune(at))
			}
		})
		if start := s.State().WAL.Start; calls > 2*pages || start != fuzzStart {
			t.Errorf("the store begins at %s, after %d reads for %d pages", start, calls, pages)
		}
	})
}
