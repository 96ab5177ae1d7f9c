package pgtest

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
)

// Segment returns a valid WAL segment of 1 MB with the given file name. It has one commit record, in the bytes 40 to 73,
// and a segment switch.
func Segment(file string, id pg.SystemID, committed time.Time) []byte {
	const size = 1 << 20
	name, _ := pg.ParseWALFile(file)
	order := binary.NativeEndian
	b := make([]byte, size)
	order.PutUint16(b[0:], 0xD110) // xlp_magic
	order.PutUint16(b[2:], 0x0002) // XLP_LONG_HEADER
	order.PutUint32(b[4:], uint32(name.Timeline))
	order.PutUint64(b[8:], uint64(name.StartLSN(size)))
	order.PutUint64(b[24:], uint64(id))
	order.PutUint32(b[32:], size)
	order.PutUint32(b[36:], 8192)
	putRecord := func(record []byte, manager, info byte, data []byte) {
		order.PutUint32(record, uint32(24+len(data)))
		record[16], record[17] = info, manager
		order.PutUint32(record[20:], crc32.Checksum(slices.Concat(data, record[:20]), crc32.MakeTable(crc32.Castagnoli)))
		copy(record[24:], data)
	}
	timestamp := committed.Sub(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)).Microseconds()
	putRecord(b[40:], 1, 0, order.AppendUint64([]byte{255, 8}, uint64(timestamp)))
	putRecord(b[80:], 0, 0x40, nil)
	return b
}
