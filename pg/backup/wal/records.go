package wal

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// The layout of WAL pages and records, which is the same in all supported versions. See xlog_internal.h, xlogrecord.h
// and xact.h in https://github.com/postgres/postgres/tree/master/src/include/access.
const (
	shortHeaderSize  = 24     // on every page except the first of a segment
	continuesRecord  = 0x0001 // XLP_FIRST_IS_CONTRECORD
	recordAlignment  = 8
	recordHeaderSize = 24 // length uint32, XID uint32, previous uint64, info uint8, resource manager uint8, CRC
	// recordPrefixSize is enough for the header, the block headers and the time of a transaction record.
	recordPrefixSize = 48

	resourceManagerXact = 1
	xactOperationMask   = 0x70
	xactCommit          = 0x00
	xactAbort           = 0x20
	xactCommitPrepared  = 0x30
	xactAbortPrepared   = 0x40

	blockTopLevelXID = 252
	blockOrigin      = 253
	blockDataLong    = 254
	blockDataShort   = 255

	// postgresEpoch is 2000-01-01 UTC in microseconds since 1970.
	postgresEpoch = 946_684_800_000_000
)

// segmentSummary describes the records that begin and end in one segment.
type segmentSummary struct {
	lastRecord      pg.LSN // start of the last record
	lastTransaction TransactionEnd
	// latest is the latest transaction timestamp. Timestamps are not strictly in record order.
	latest time.Time
}

// reaches reports whether an inclusive recovery to t stops in or before this segment. With an LSN target, recovery
// stops after the first record that begins at or after that LSN. With a time target, it stops before the first commit
// or abort after that time. See recoveryStopsAfter and recoveryStopsBefore in PostgreSQL's xlogrecovery.c.
func (s segmentSummary) reaches(t Target) bool {
	return t.LSN != 0 && s.lastRecord >= t.LSN || !t.Time.IsZero() && s.latest.After(t.Time)
}

// scanSegment reads a segment to its end. The error wraps backup.ErrDamaged if its header or size does not match its
// name and system. The checksums of records are not verified.
func scanSegment(in io.Reader, file string, id pg.SystemID) (segmentSummary, error) {
	var s recordScanner
	name, err := pg.ParseWALFile(file)
	if err != nil {
		return s.summary, err
	}
	mismatch := func(err error) error {
		return fmt.Errorf("WAL segment %s: %w: %w", file, backup.ErrDamaged, err)
	}
	buffered := bufio.NewReader(in)
	first, err := buffered.Peek(headerSize)
	if err != nil && !isEOF(err) {
		return s.summary, err
	}
	h, err := parseHeader(first)
	if err == nil {
		err = h.check(name, id)
	}
	if err == nil && (h.pageSize < 1<<10 || h.pageSize > 1<<16 || h.segmentSize%h.pageSize != 0) {
		err = fmt.Errorf("its header has an invalid page size of %d bytes", h.pageSize)
	}
	if err != nil {
		return s.summary, mismatch(err)
	}
	page := make([]byte, h.pageSize)
	for size := int64(0); ; size += h.pageSize {
		n, err := io.ReadFull(buffered, page)
		switch {
		case err != nil && !isEOF(err):
			return s.summary, err
		case size == h.segmentSize && n == 0:
			return s.summary, nil
		case size == h.segmentSize || err != nil:
			return s.summary, mismatch(fmt.Errorf("it does not have %d bytes", h.segmentSize))
		}
		s.scanPage(page, h.start+pg.LSN(size))
	}
}

// recordScanner scans the records in consecutive WAL pages.
type recordScanner struct {
	summary segmentSummary
	// start is the position of a record that continues on the next page, or zero. prefix holds its first bytes.
	start  pg.LSN
	prefix []byte
}

// scanPage scans the page at a position.
func (s *recordScanner) scanPage(page []byte, at pg.LSN) {
	order := binary.NativeEndian
	if pg.LSN(order.Uint64(page[8:])) != at {
		s.start = 0 // the page is unused, or left over from before the file was recycled
		return
	}
	flags, offset := order.Uint16(page[2:]), shortHeaderSize
	if flags&longHeader != 0 {
		offset = headerSize
	}
	if flags&continuesRecord != 0 {
		offset += s.consume(page[offset:], order.Uint32(page[16:]))
	} else {
		s.start = 0 // discard a record left incomplete by a crash
	}
	for offset < len(page) {
		length := order.Uint32(page[offset:])
		if length < recordHeaderSize {
			return
		}
		s.start, s.prefix = at+pg.LSN(offset), s.prefix[:0]
		offset += s.consume(page[offset:], length)
	}
}

// consume reads up to remaining bytes of the current record from the rest of a page. It returns the number of bytes
// consumed, including alignment padding.
func (s *recordScanner) consume(rest []byte, remaining uint32) int {
	n := int(min(int64(remaining), int64(len(rest))))
	s.prefix = append(s.prefix, rest[:min(n, recordPrefixSize-len(s.prefix))]...)
	if s.start != 0 && uint32(n) == remaining {
		s.summary.lastRecord = s.start
		if at, ok := transactionTime(s.prefix); ok {
			s.summary.lastTransaction = TransactionEnd{LSN: s.start, Time: at}
			if at.After(s.summary.latest) {
				s.summary.latest = at
			}
		}
		s.start = 0
	}
	return (n + recordAlignment - 1) &^ (recordAlignment - 1)
}

// transactionTime returns the timestamp of a commit or abort record, given its first bytes. It returns false for other
// records.
func transactionTime(record []byte) (time.Time, bool) {
	if len(record) < recordHeaderSize || record[17] != resourceManagerXact {
		return time.Time{}, false
	}
	ends := []byte{xactCommit, xactAbort, xactCommitPrepared, xactAbortPrepared}
	if !slices.Contains(ends, record[16]&xactOperationMask) {
		return time.Time{}, false
	}
	// The main data header is the last of the block headers, and the main data begins with the timestamp.
	for offset := recordHeaderSize; offset < len(record); {
		block := record[offset]
		switch block {
		case blockDataShort:
			offset += 2
		case blockOrigin:
			offset += 3
		case blockDataLong, blockTopLevelXID:
			offset += 5
		default:
			return time.Time{}, false
		}
		if block >= blockDataLong && offset+8 <= len(record) {
			return time.UnixMicro(postgresEpoch + int64(binary.NativeEndian.Uint64(record[offset:]))).UTC(), true
		}
	}
	return time.Time{}, false
}
