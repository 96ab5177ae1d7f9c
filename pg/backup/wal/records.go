package wal

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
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
	recordPrefixSize = 64

	// See rmgrlist.h.
	resourceManagerXLOG       = 0
	resourceManagerXact       = 1
	resourceManagerDatabase   = 4
	resourceManagerTablespace = 5
	resourceManagerStandby    = 8
	resourceManagerHeap       = 10
	resourceManagerSequence   = 15
	resourceManagerOrigin     = 19

	operationMask    = 0x70
	databaseCreate   = 0x00
	tablespaceCreate = 0x00
	heapInPlace      = 0x70
	originDrop       = 0x10

	// preparedAtOffset is the offset of prepared_at in xl_xact_prepare.
	preparedAtOffset = 16

	xactCommit         = 0x00
	xactPrepare        = 0x10
	xactAbort          = 0x20
	xactCommitPrepared = 0x30
	xactAbortPrepared  = 0x40

	blockTopLevelXID = 252
	blockOrigin      = 253
	blockDataLong    = 254
	blockDataShort   = 255

	// postgresEpoch is 2000-01-01 UTC in microseconds since 1970.
	postgresEpoch = 946_684_800_000_000
)

// segmentSummary describes the records that begin and end in one segment.
type segmentSummary struct {
	end             pg.LSN // of the last record
	lastTransaction TransactionEnd
	// latest is the latest transaction timestamp. Timestamps are not strictly in record order.
	latest            time.Time
	createsTablespace bool
}

func (s *segmentSummary) add(rec record) {
	s.end = rec.end
	s.createsTablespace = s.createsTablespace || rec.effect == createsTablespace
	if rec.effect == endsTransaction {
		s.lastTransaction = TransactionEnd{LSN: rec.start, End: rec.end, Time: rec.time}
		if rec.time.After(s.latest) {
			s.latest = rec.time
		}
	}
}

// reaches reports whether a recovery to t needs no later segment. With an LSN target, it replays the records that begin
// before that LSN. With a time target, it stops before the first commit or abort after that time. See
// recoveryStopsBefore in PostgreSQL's xlogrecovery.c.
func (s *segmentSummary) reaches(t Target) bool {
	reachesLSN := t.LSN != 0 && s.end >= t.LSN
	reachesTime := !t.Time.IsZero() && s.latest.After(t.Time)
	return reachesLSN || reachesTime
}

// read scans a segment in the repository.
func (s *recordScanner) read(ctx context.Context, r *backup.Repository, file string, id pg.SystemID) error {
	object, err := backup.WALName(file)
	if err != nil {
		return err
	}
	in, err := r.Read(ctx, object)
	if err != nil {
		return err
	}
	defer in.Close()
	return s.scan(in, file, id)
}

// scan reads a segment to its end. The error wraps backup.ErrDamaged if its header or size does not match its name and
// system. The checksums of records are not verified.
func (s *recordScanner) scan(in io.Reader, file string, id pg.SystemID) error {
	name, err := pg.ParseWALFile(file)
	if err != nil {
		return err
	}
	mismatch := func(err error) error {
		return fmt.Errorf("WAL segment %s: %w: %w", file, backup.ErrDamaged, err)
	}
	buffered := bufio.NewReader(in)
	first, err := buffered.Peek(headerSize)
	if err != nil && !isEOF(err) {
		return err
	}
	h, err := parseHeader(first)
	if err != nil {
		return mismatch(err)
	}
	if err := h.check(name, id); err != nil {
		return mismatch(err)
	}
	if h.pageSize < 1<<10 || h.pageSize > 1<<16 || h.segmentSize%h.pageSize != 0 {
		return mismatch(fmt.Errorf("its header has an invalid page size of %d bytes", h.pageSize))
	}
	page := make([]byte, h.pageSize)
	for size := int64(0); ; size += h.pageSize {
		n, err := io.ReadFull(buffered, page)
		switch {
		case err != nil && !isEOF(err):
			return err
		case size == h.segmentSize && n == 0:
			return nil
		case size == h.segmentSize || err != nil:
			return mismatch(fmt.Errorf("it does not have %d bytes", h.segmentSize))
		}
		s.scanPage(page, h.start+pg.LSN(size))
	}
}

// recordScanner scans the records in consecutive WAL pages.
type recordScanner struct {
	// visit is called for each record whose first and last byte were scanned.
	visit func(record)
	// whole makes prefix hold the entire record when visit is called.
	whole bool
	// start is the position of a record that continues on the next page, or zero. prefix holds its first bytes.
	start  pg.LSN
	prefix []byte
}

// scanPage scans the page at a position. The page header has the flags at offset 2, the page's own address at 8, and
// the remaining length of a continued record at 16.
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
		offset += s.consume(page[offset:], at+pg.LSN(offset), order.Uint32(page[16:]))
	} else {
		s.start = 0 // discard a record left incomplete by a crash
	}
	for offset < len(page) {
		length := order.Uint32(page[offset:])
		if length < recordHeaderSize {
			// No record is this short, so the rest of the page is unused.
			return
		}
		s.start, s.prefix = at+pg.LSN(offset), s.prefix[:0]
		offset += s.consume(page[offset:], at+pg.LSN(offset), length)
	}
}

// consume reads up to remaining bytes of the current record from the rest of a page, which begins at a position. It
// returns the number of bytes consumed, including alignment padding.
func (s *recordScanner) consume(rest []byte, at pg.LSN, remaining uint32) int {
	n := int(min(int64(remaining), int64(len(rest))))
	padded := (n + recordAlignment - 1) &^ (recordAlignment - 1)
	kept := n
	if !s.whole {
		kept = min(n, recordPrefixSize-len(s.prefix))
	}
	s.prefix = append(s.prefix, rest[:kept]...)
	// start is zero for the rest of a record whose beginning was not scanned.
	if s.start != 0 && uint32(n) == remaining {
		rec := parseRecord(s.start, s.prefix)
		rec.end = at + pg.LSN(padded)
		s.visit(rec)
		s.start = 0
	}
	return padded
}

// record describes a WAL record.
type record struct {
	start, end pg.LSN
	effect     effect
	time       time.Time // set for endsTransaction and prepares
}

// effect classifies a record by what remains of it if recovery ends before the next commit.
type effect int

const (
	rollsBack         effect = iota // nothing that a query could see
	endsTransaction                 // a commit or an abort
	prepares                        // PREPARE TRANSACTION
	createsTablespace               // permanent
	// permanent is any other change that no rollback undoes: the files of a database or tablespace, a sequence, a
	// replication origin, or an in-place update of a catalog, with which DROP DATABASE begins.
	permanent
)

func (e effect) isPermanent() bool { return e == permanent || e == createsTablespace }

// parseRecord describes the record at start, given its first bytes. The record header has the transaction ID at offset
// 4, the operation at 16 and the resource manager at 17.
func parseRecord(start pg.LSN, prefix []byte) record {
	rec := record{start: start}
	if len(prefix) < recordHeaderSize {
		return rec
	}
	switch operation := prefix[16] & operationMask; prefix[17] {
	case resourceManagerXact:
		rec.effect, rec.time = parseTransaction(operation, prefix)
	case resourceManagerDatabase:
		// ALTER DATABASE SET TABLESPACE deletes the old files after its commit, without a transaction ID.
		if operation == databaseCreate || binary.NativeEndian.Uint32(prefix[4:]) != 0 {
			rec.effect = permanent
		}
	case resourceManagerTablespace:
		rec.effect = permanent
		if operation == tablespaceCreate {
			rec.effect = createsTablespace
		}
	case resourceManagerHeap:
		if operation == heapInPlace {
			rec.effect = permanent
		}
	case resourceManagerSequence:
		rec.effect = permanent
	case resourceManagerOrigin:
		if operation == originDrop {
			rec.effect = permanent
		}
	}
	return rec
}

// parseTransaction returns the effect and the timestamp of a transaction record.
func parseTransaction(operation byte, prefix []byte) (effect, time.Time) {
	found, timeOffset := endsTransaction, 0
	switch operation {
	case xactCommit, xactAbort, xactCommitPrepared, xactAbortPrepared:
	case xactPrepare:
		found, timeOffset = prepares, preparedAtOffset
	default:
		return rollsBack, time.Time{}
	}
	data := mainData(prefix)
	if len(data) < timeOffset+8 { // only a malformed record is this short
		return rollsBack, time.Time{}
	}
	return found, time.UnixMicro(postgresEpoch + int64(binary.NativeEndian.Uint64(data[timeOffset:]))).UTC()
}

// mainData returns the main data in the first bytes of a record that refers to no blocks, or nil. Its header is the
// last of the block headers.
func mainData(prefix []byte) []byte {
	for offset := recordHeaderSize; offset < len(prefix); {
		block := prefix[offset]
		switch block {
		case blockDataShort:
			offset += 2
		case blockOrigin:
			offset += 3
		case blockDataLong, blockTopLevelXID:
			offset += 5
		default:
			return nil
		}
		if block >= blockDataLong && offset <= len(prefix) {
			return prefix[offset:]
		}
	}
	return nil
}
