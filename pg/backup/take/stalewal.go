package take

import (
	"encoding/binary"
	"io"
	"path"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/blocks"
)

// Offsets in XLogLongPageHeaderData, the header of a segment's first page. The page address is in every page header.
// See https://github.com/postgres/postgres/blob/master/src/include/access/xlog_internal.h.
const (
	pageAddressOffset = 8
	pageSizeOffset    = 36
)

// withoutStaleWAL returns the content of a file. If the file is a recycled WAL segment, the pages that remain from its
// previous use are replaced with zeros. Recovery treats both stale pages and zeros as the end of WAL. A standby cannot
// switch segments when a backup ends, so up to 16 MB of stale pages would otherwise be stored with every backup.
func withoutStaleWAL(name string, size int64, content io.Reader) io.Reader {
	dir, base := path.Split(name)
	file, err := pg.ParseWALFile(base)
	isSegment := dir == "pg_wal/" && err == nil && file.Kind == pg.WALSegment
	wholePages := size != 0 && size%blocks.Size == 0
	if !isSegment || !wholePages {
		return content
	}
	start := file.Number(size) * uint64(size)
	return &segmentReader{from: content, start: start, address: start}
}

// segmentReader reads a WAL segment, and returns zeros for each page whose address does not match its position.
type segmentReader struct {
	from       io.Reader
	start      uint64 // the WAL address of the first page
	address    uint64 // the WAL address of the next page
	recognized bool   // the first page is current, and its page size is blocks.Size
	page       [blocks.Size]byte
	rest       []byte // the part of page that has not been returned
}

// Read implements io.Reader.
func (r *segmentReader) Read(p []byte) (int, error) {
	if len(r.rest) == 0 {
		if _, err := io.ReadFull(r.from, r.page[:]); err != nil {
			return 0, err
		}
		// A stale page has the address from the segment's previous use.
		current := binary.NativeEndian.Uint64(r.page[pageAddressOffset:]) == r.address
		if isFirstPage := r.address == r.start; isFirstPage {
			r.recognized = current && binary.NativeEndian.Uint32(r.page[pageSizeOffset:]) == blocks.Size
		}
		if r.recognized && !current {
			clear(r.page[:])
		}
		r.rest = r.page[:]
		r.address += blocks.Size
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}
