package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/ramhq/ram/pg"
)

// The first page of a segment begins with XLogLongPageHeaderData: magic uint16, info uint16, timeline uint32, page
// address uint64, remaining length uint32, padding, system identifier uint64, segment size uint32, block size uint32.
// See https://github.com/postgres/postgres/blob/master/src/include/access/xlog_internal.h.
const (
	headerSize = 40
	// magicHigh is the high byte of XLOG_PAGE_MAGIC in all supported PostgreSQL versions. The low byte increases
	// between versions.
	magicHigh  = 0xD1
	longHeader = 0x0002
)

// segmentHeader is the header of a segment's first page.
type segmentHeader struct {
	timeline    pg.Timeline
	start       pg.LSN
	systemID    pg.SystemID
	segmentSize int64
	pageSize    int64
}

// errNoHeader is returned for a file that does not begin with a segment header.
var errNoHeader = errors.New("its first page has no WAL header")

// parseHeader parses a segment header. PostgreSQL writes it in native byte order.
func parseHeader(page []byte) (segmentHeader, error) {
	order := binary.NativeEndian
	if len(page) < headerSize {
		return segmentHeader{}, fmt.Errorf("it has %d bytes: %w", len(page), errNoHeader)
	}
	if magic := order.Uint16(page); magic>>8 != magicHigh || order.Uint16(page[2:])&longHeader == 0 {
		return segmentHeader{}, fmt.Errorf("it begins with %04X: %w", magic, errNoHeader)
	}
	return segmentHeader{
		timeline: pg.Timeline(order.Uint32(page[4:])), start: pg.LSN(order.Uint64(page[8:])),
		systemID: pg.SystemID(order.Uint64(page[24:])), segmentSize: int64(order.Uint32(page[32:])),
		pageSize: int64(order.Uint32(page[36:])),
	}, nil
}

// readHeader reads the header of a segment. It returns an error if the header does not match the
// segment's name or the system identifier. A zero system identifier matches any.
func readHeader(f io.ReaderAt, name pg.WALFile, id pg.SystemID) (segmentHeader, error) {
	var page [headerSize]byte
	n, err := f.ReadAt(page[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return segmentHeader{}, err
	}
	h, err := parseHeader(page[:n])
	if err != nil {
		return segmentHeader{}, err
	}
	return h, h.check(name, id)
}

func (h segmentHeader) check(name pg.WALFile, id pg.SystemID) error {
	switch {
	case !pg.ValidSegmentSize(h.segmentSize):
		return fmt.Errorf("its header has an invalid segment size of %d bytes", h.segmentSize)
	case id != 0 && h.systemID != id:
		return fmt.Errorf("it has system identifier %s, but this cluster has %s", h.systemID, id)
	case !name.Fits(h.segmentSize):
		return fmt.Errorf("its name does not exist with a segment size of %s", pg.Bytes(h.segmentSize))
	case h.start != name.StartLSN(h.segmentSize):
		return fmt.Errorf("its WAL starts at %s, but its name implies %s", h.start, name.StartLSN(h.segmentSize))
	case h.timeline == 0 || h.timeline > name.Timeline:
		// A lower timeline is valid: a promotion copies the beginning of the segment, including
		// the page headers, from the previous timeline.
		return fmt.Errorf("it has WAL of timeline %d, but its name implies timeline %d", h.timeline, name.Timeline)
	}
	return nil
}

// usedBytes returns the size of a segment of the given size without the pages at its end that do not have their own
// address. It returns size for any other file, or after a read error.
func usedBytes(f io.ReaderAt, size int64) int64 {
	var page [headerSize]byte
	if _, err := f.ReadAt(page[:], 0); err != nil {
		return size
	}
	h, err := parseHeader(page[:])
	if err != nil || h.pageSize < headerSize || size%h.pageSize != 0 {
		return size
	}
	for at := size - h.pageSize; at > 0; at -= h.pageSize {
		if _, err := f.ReadAt(page[:], at); err != nil {
			return size
		}
		if pg.LSN(binary.NativeEndian.Uint64(page[8:])) == h.start+pg.LSN(at) {
			return at + h.pageSize
		}
	}
	return h.pageSize
}
