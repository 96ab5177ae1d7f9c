package pg_test

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"testing"

	"github.com/ramhq/ram/pg"
)

const page = 8192

// walReader is WAL whose newest segment is on timeline 3.
type walReader struct{ *bytes.Reader }

func (walReader) Timeline() pg.Timeline { return 3 }

// walWith returns eight pages of WAL with one record of the given length at a position.
func walWith(at, length int) []byte {
	record := bytes.Repeat([]byte{7}, length)
	binary.NativeEndian.PutUint32(record, uint32(length))
	table := crc32.MakeTable(crc32.Castagnoli)
	binary.NativeEndian.PutUint32(record[20:], crc32.Update(crc32.Checksum(record[24:], table), table, record[:20]))
	wal := make([]byte, 8*page)
	writeHeader := func(start int) {
		binary.NativeEndian.PutUint16(wal[start:], 0xD110)
		binary.NativeEndian.PutUint32(wal[start+4:], 2)
		binary.NativeEndian.PutUint64(wal[start+8:], uint64(start))
	}
	writeHeader(0)
	for start := at - at%page; len(record) > 0; start += page {
		writeHeader(start)
		if len(record) < length {
			binary.NativeEndian.PutUint16(wal[start+2:], 1)
			binary.NativeEndian.PutUint32(wal[start+16:], uint32(len(record)))
		}
		record = record[copy(wal[max(at, start+24):start+page], record):]
	}
	return wal
}

func TestCheckRecord(t *testing.T) {
	const at = page + 96
	for _, test := range []struct {
		name            string
		at, length, end int
		change          func(wal []byte)
		want            pg.RecordState
	}{
		{"a record within a page", at, 104, at + 104, nil, pg.RecordValid},
		{"a record at the start of a page", page, 104, page + 128, nil, pg.RecordValid},
		{"a record that spans several pages", at, 3 * page, 5 * page, nil, pg.RecordValid},
		{"a record whose header spans two pages", 2*page - 8, 104, 3 * page, nil, pg.RecordValid},
		{"WAL that ends within a record", at, 3 * page, 3 * page, nil, pg.RecordIncomplete},
		{"WAL that ends within a header", 2*page - 8, 104, 2 * page, nil, pg.RecordIncomplete},
		{"a record that the primary has overwritten", at, 3 * page, 5 * page, func(w []byte) {
			binary.NativeEndian.PutUint16(w[2*page+2:], 8)
		}, pg.RecordValid},
		{"a record that version 19 has overwritten", at, 3 * page, 5 * page, func(w []byte) {
			for start := 0; start < len(w); start += page {
				binary.NativeEndian.PutUint16(w[start:], 0xD120)
			}
			binary.NativeEndian.PutUint16(w[2*page+2:], 4)
		}, pg.RecordValid},
		{"a record on a new timeline after a segment switch", 3 * page, 104, 4 * page, func(w []byte) {
			binary.NativeEndian.PutUint32(w[3*page+4:], 3)
		}, pg.RecordValid},
		{"a wrong magic number", at, 3 * page, 5 * page, func(w []byte) { w[2*page] ^= 1 }, pg.RecordDamaged},
		{"a wrong magic number after a segment switch", 3 * page, 104, 4 * page, func(w []byte) { w[3*page] ^= 1 }, pg.RecordDamaged},
		{"an unknown flag", at, 3 * page, 5 * page, func(w []byte) { w[2*page+2] |= 0x10 }, pg.RecordDamaged},
		{"an earlier timeline", page, 104, 2 * page, func(w []byte) {
			binary.NativeEndian.PutUint32(w[page+4:], 1)
		}, pg.RecordDamaged},
		{"an unknown timeline", page, 104, 2 * page, func(w []byte) {
			binary.NativeEndian.PutUint32(w[page+4:], 4)
		}, pg.RecordDamaged},
		{"a flipped bit", at, 104, at + 104, func(w []byte) { w[at+50] ^= 1 }, pg.RecordDamaged},
		{"a zeroed record", at, 104, at + 104, func(w []byte) { clear(w[at:]) }, pg.RecordDamaged},
		{"a zeroed page", at, 3 * page, 5 * page, func(w []byte) { clear(w[2*page : 3*page]) }, pg.RecordDamaged},
		{"a wrong length in the last page", at, 104, at + 104, func(w []byte) { w[at+2] = 1 }, pg.RecordDamaged},
		{"a wrong length in an earlier page", at, 3 * page, 3 * page, func(w []byte) { w[at+2] = 1 }, pg.RecordDamaged},
	} {
		t.Run(test.name, func(t *testing.T) {
			wal := walWith(test.at, test.length)
			if test.change != nil {
				test.change(wal)
			}
			if got := pg.CheckRecord(walReader{bytes.NewReader(wal)}, pg.LSN(test.at), pg.LSN(test.end)); got != test.want {
				t.Errorf("got state %d, want %d", got, test.want)
			}
		})
	}
}

func TestSpansRecord(t *testing.T) {
	const begin, length, segment = page + 24, 3*page + 8, page
	const end = begin + length + 3*24 // each further page has a header
	wal := walWith(begin, length)
	for at, want := range map[pg.LSN]bool{begin + 64: true, 2*page + 96: true, end - 8: true, end: false, end + 8: false, 7 * page: false} {
		if got := pg.SpansRecord(walReader{bytes.NewReader(wal)}, at, segment); got != want {
			t.Errorf("position %d is inside a record: %t, want %t", at, got, want)
		}
	}
	clear(wal[3*page:])
	if !pg.SpansRecord(walReader{bytes.NewReader(wal)}, begin+64, segment) {
		t.Error("the position is not inside the record once the end of that record is missing")
	}
	wal = walWith(begin, 48)
	wal[begin+2] = 1
	if pg.SpansRecord(walReader{bytes.NewReader(wal)}, begin+48, segment) {
		t.Error("the position is inside a record whose length is damaged")
	}
}

func TestWALBeyondDamage(t *testing.T) {
	const at = page + 96
	for _, test := range []struct {
		name             string
		zeroFrom, zeroTo int
		want             pg.LSN
	}{
		{"the end of WAL", at, 8 * page, 0},
		{"an incomplete last record", 3 * page, 8 * page, 0},
		{"a hole", 2 * page, 3 * page, 4 * page},
	} {
		t.Run(test.name, func(t *testing.T) {
			wal := walWith(at, 3*page)
			clear(wal[test.zeroFrom:test.zeroTo])
			if got := pg.WALBeyondDamage(walReader{bytes.NewReader(wal)}, at); got != test.want {
				t.Errorf("got %s, want %s", got, test.want)
			}
		})
	}
}

// PostgreSQL can recycle a segment of the previous timeline under the same number, so that its pages keep valid addresses.
func TestPagesOfAnEarlierTimelineAreNotWAL(t *testing.T) {
	const at = page + 96
	for timeline, want := range map[uint32]pg.LSN{1: 0, 2: 6 * page, 3: 6 * page} {
		wal := walWith(at, 5*page)
		clear(wal[at : 4*page])
		for start := 4 * page; start <= 6*page; start += page {
			binary.NativeEndian.PutUint32(wal[start+4:], timeline)
		}
		reader := walReader{bytes.NewReader(wal)}
		if got := pg.WALBeyondDamage(reader, at); got != want {
			t.Errorf("with pages of timeline %d after timeline 2, WALBeyondDamage returns %s, want %s", timeline, got, want)
		}
		if got := pg.WALEndAfter(reader, at); (got == at) != (want == 0) {
			t.Errorf("with pages of timeline %d after timeline 2, WALEndAfter returns %s", timeline, got)
		}
	}
}

func TestWALEndAfter(t *testing.T) {
	const first = page + 24
	// withSecond appends a record of 104 bytes with the given xl_prev to a record of 104 bytes.
	withSecond := func(previous uint64) []byte {
		wal := walWith(first, 104)
		second, table := wal[first+104:first+208], crc32.MakeTable(crc32.Castagnoli)
		copy(second, wal[first:])
		binary.NativeEndian.PutUint64(second[8:], previous)
		binary.NativeEndian.PutUint32(second[20:], crc32.Update(crc32.Checksum(second[24:], table), table, second[:20]))
		return wal
	}
	for _, test := range []struct {
		name        string
		wal         []byte
		known, want pg.LSN
	}{
		{"a record after the known position", withSecond(first), first + 104, first + 208},
		{"a record of a recycled segment", withSecond(5 * page), first + 104, first + 104},
		{"a record that ends in a later page", walWith(first, 2*page), first, 3*page + 72},
		{"an incomplete record", walWith(first, 3*page)[:3*page], first, 2 * page},
		{"WAL that is gone", make([]byte, 8*page), first, first},
	} {
		if got := pg.WALEndAfter(walReader{bytes.NewReader(test.wal)}, test.known); got != test.want {
			t.Errorf("%s: got %s, want %s", test.name, got, test.want)
		}
	}
}
