package pg

import (
	"encoding/binary"
	"hash/crc32"
	"io"
)

// RecordState is the result of validating one WAL record.
type RecordState int

const (
	// RecordValid means that replay can continue past the record.
	RecordValid RecordState = iota + 1
	// RecordIncomplete means that the WAL ends before the record does. This is normal after the loss of a primary, and
	// no commit depends on such a record.
	RecordIncomplete
	// RecordDamaged means that the record, or a page that contains it, is invalid or unreadable.
	RecordDamaged
)

// The layout of XLogRecord and XLogPageHeaderData, which is the same in all versions since 9.5, except for pageFlags.
// See src/include/access/xlogrecord.h and xlog_internal.h.
const (
	recordHeaderSize = 24
	recordCRCOffset  = 20
	recordAlignment  = 8

	pageContinuesRecord = 0x1 // XLP_FIRST_IS_CONTRECORD
	pageHasLongHeader   = 0x2 // XLP_LONG_HEADER

	pageMagic18 = 0xD118 // XLOG_PAGE_MAGIC of version 18; it increases with every version
)

// pageFlags returns XLP_FIRST_IS_OVERWRITE_CONTRECORD and XLP_ALL_FLAGS for the version that wrote a page. Version 19
// removed XLP_BKP_REMOVABLE and reused its bit.
func pageFlags(page []byte) (overwritesRecord, all uint16) {
	if binary.NativeEndian.Uint16(page) > pageMagic18 {
		return 0x4, 0x7
	}
	return 0x8, 0xF
}

// WAL is the WAL of one server. Offsets are LSNs.
type WAL interface {
	io.ReaderAt
	// Timeline returns the highest timeline of the segments that ReadAt reads.
	Timeline() Timeline
}

// CheckRecord validates the WAL record that follows the position at, which must be the end of a record. The WAL ends
// at end. A primary sends WAL up to the end of a record or of a page, so a record is incomplete only if end is a page
// boundary.
func CheckRecord(wal WAL, at, end LSN) RecordState {
	state, _ := newRecordReader(wal, at).next(at, end)
	return state
}

// EndOfWAL returns how far crash recovery can read the WAL from the record that begins at from. The result includes the
// complete pages of a last record that is incomplete, because a standby may have received them. A read error counts as
// the end of WAL. EndOfWAL reads all of that WAL, which can be several times max_wal_size.
func EndOfWAL(wal WAL, from LSN, segmentSize Bytes) LSN {
	r := newRecordReader(wal, from)
	for at := from; ; {
		state, reached := r.next(at, maxLSN)
		if state != RecordValid {
			return reached
		}
		at = alignLSN(reached, recordAlignment)
		if r.isSegmentSwitch() {
			at = alignLSN(at, LSN(segmentSize))
		}
	}
}

// RecordChecker validates consecutive records as CheckRecord does, while the WAL grows. It continues within a record
// that was incomplete, so it reads each page of even the largest record once. It is not safe for concurrent use.
type RecordChecker struct {
	reader      *recordReader
	at          LSN
	segmentSize Bytes
}

// NewRecordChecker returns a RecordChecker that begins at the position at, which must be the end of a record.
func NewRecordChecker(wal WAL, at LSN, segmentSize Bytes) *RecordChecker {
	return &RecordChecker{reader: newRecordReader(wal, at), at: at, segmentSize: segmentSize}
}

// Check continues until it has reached the position stop. The WAL ends at end, and must not have changed before the end
// of the previous call. Check returns the end of the last valid record, and RecordValid or the state of the next record.
// A segment switch includes the rest of its segment.
func (c *RecordChecker) Check(stop, end LSN) (LSN, RecordState) {
	r := c.reader
	r.pageStart = maxLSN // the latest page may have grown
	for c.at < min(stop, end) {
		state, reached := r.next(c.at, end)
		if state != RecordValid {
			return c.at, state
		}
		if reached = alignLSN(reached, recordAlignment); r.isSegmentSwitch() {
			reached = alignLSN(reached, LSN(c.segmentSize))
		}
		if reached > end {
			return c.at, RecordIncomplete
		}
		c.at = reached
	}
	return c.at, RecordValid
}

// FirstRecord returns the first position between two records at or after start, which must be the beginning of a page.
// The WAL ends at end. Unless the state is RecordValid, it returns start.
func FirstRecord(wal WAL, start, end LSN) (LSN, RecordState) {
	header := make([]byte, walPageHeader)
	for page := start; page < end; page += walPage {
		if !readPage(wal, page, header) {
			return start, RecordDamaged
		}
		flags, at := binary.NativeEndian.Uint16(header[2:]), page+walPageHeader
		if flags&pageContinuesRecord == 0 {
			return page, RecordValid
		}
		if flags&pageHasLongHeader != 0 {
			at = page + walSegmentHeader
		}
		// Skip xlp_rem_len, the rest of a record from an earlier page. It may fill this page too.
		if at += alignLSN(LSN(binary.NativeEndian.Uint32(header[16:])), recordAlignment); at <= min(page+walPage, end) {
			return at, RecordValid
		}
	}
	return start, RecordIncomplete
}

func alignLSN(l, to LSN) LSN { return (l + to - 1) / to * to }

// recordReader validates consecutive WAL records.
type recordReader struct {
	wal   WAL
	table *crc32.Table
	// page is the valid page that begins at pageStart, which is maxLSN if there is none. previous is the header of the
	// latest valid page, or nil.
	page, previous []byte
	pageStart      LSN
	header         []byte // of the latest record, as far as it was read
	incomplete     partialRecord
}

// partialRecord is the state of the validation of a record. The zero value stands for no record.
type partialRecord struct {
	at, nextPage LSN
	remaining    int
	crc          uint32
}

func newRecordReader(wal WAL, at LSN) *recordReader {
	return &recordReader{
		wal: wal, table: crc32.MakeTable(crc32.Castagnoli),
		page: make([]byte, walPage), previous: headerBefore(wal, at-at%walPage), pageStart: maxLSN,
	}
}

// load reads the page at start, and reports whether it is valid.
func (r *recordReader) load(start LSN) bool {
	if r.pageStart == start {
		return true
	}
	r.pageStart = maxLSN
	if !readPage(r.wal, start, r.page) || !validHeader(r.page, r.previous, r.wal.Timeline()) {
		return false
	}
	r.pageStart, r.previous = start, append(r.previous[:0], r.page[:walPageHeader]...)
	return true
}

// next validates a record as CheckRecord does. reached is the end of a valid record. Otherwise it is the end of the last
// page that the record fills, or at if there is none. If the previous call found the same record incomplete, next
// continues where that call ended.
func (r *recordReader) next(at, end LSN) (state RecordState, reached LSN) {
	if r.incomplete.at != at || r.incomplete.remaining == 0 {
		r.incomplete = partialRecord{nextPage: at - at%walPage}
		r.header = r.header[:0]
	}
	page := r.page
	start := r.incomplete.nextPage
	remaining := r.incomplete.remaining // bytes of the record that have not been read
	crc := r.incomplete.crc
	r.incomplete = partialRecord{}
	for ; max(at, start) < end; start += walPage {
		reached = max(at, start)
		if !r.load(start) {
			return RecordDamaged, reached
		}
		begun := len(r.header) > 0 // the record began on an earlier page
		offset := int(reached - start)
		if offset == 0 {
			flags := binary.NativeEndian.Uint16(page[2:])      // xlp_info
			rest := int(binary.NativeEndian.Uint32(page[16:])) // xlp_rem_len
			if overwritesRecord, _ := pageFlags(page); begun && flags&overwritesRecord != 0 {
				r.header = r.header[:0]
				return RecordValid, start // the primary abandoned the record in a crash, and replay skips it
			}
			continuesRecord := flags&pageContinuesRecord != 0
			wrongLength := begun && rest != remaining
			if begun != continuesRecord || wrongLength {
				return RecordDamaged, reached
			}
			offset = walPageHeader
			if flags&pageHasLongHeader != 0 {
				offset = walSegmentHeader
			}
		}
		if !begun {
			remaining = int(binary.NativeEndian.Uint32(page[offset:])) // xl_tot_len
			if remaining < recordHeaderSize {
				return RecordDamaged, reached
			}
		}
		part := page[offset : offset+min(remaining, walPage-offset)]
		partEnd := start + LSN(offset+len(part))
		// WAL ends only at the end of a record or of a page, so the length of this record is wrong.
		if partEnd > end {
			return RecordDamaged, reached
		}
		inHeader := min(len(part), recordHeaderSize-len(r.header))
		// The checksum covers the record's data first, and its header last.
		r.header = append(r.header, part[:inHeader]...)
		crc = crc32.Update(crc, r.table, part[inHeader:])
		remaining -= len(part)
		if remaining > 0 {
			continue
		}
		if crc32.Update(crc, r.table, r.header[:recordCRCOffset]) != binary.NativeEndian.Uint32(r.header[recordCRCOffset:]) {
			return RecordDamaged, reached
		}
		return RecordValid, partEnd
	}
	r.incomplete = partialRecord{at, start, remaining, crc}
	return RecordIncomplete, end
}

// isSegmentSwitch reports whether the latest record is XLOG_SWITCH, after which the rest of the segment is unused.
func (r *recordReader) isSegmentSwitch() bool { return r.isXLOG(xlogSwitch) }

// maxWALGap is how many bytes of invalid pages are skipped in search of a valid page: two segments of the default size.
const maxWALGap = 32 << 20

// WALBeyondDamage distinguishes damage from the end of WAL when replay has stopped at the position at and the true end
// is unknown. If the next record is invalid and valid pages follow it, WALBeyondDamage returns the start of the last
// valid page. Otherwise it returns zero, so damage in the last page is not detected.
func WALBeyondDamage(wal WAL, at LSN) LSN {
	last := lastPage(wal, at)
	if last <= at || CheckRecord(wal, at, last+walPage) != RecordDamaged {
		return 0
	}
	return last
}

// lastPage returns the start of the last valid page after the position at, or that of the page that contains at.
func lastPage(wal WAL, at LSN) LSN {
	last := at - at%walPage
	pages := pageFinder{wal: wal}
	if header := headerBefore(wal, alignLSN(at, walPage)); header != nil {
		pages.accept(header)
	}
	header := make([]byte, walPageHeader)
	for {
		for start := last + walPage; start <= last+maxWALGap; start += walPage {
			if pages.read(start, header) {
				last = start
			}
		}
		next, found := pages.nextLargeSegment(last)
		if !found {
			return last
		}
		last = next
	}
}

// pageFinder reads page headers in the order of their positions. The timelines of valid pages never decrease. A page with
// an earlier one is left from a segment that was recycled under its own number, because it lay beyond a switch of timelines.
type pageFinder struct {
	wal      WAL
	timeline Timeline
}

// read is like readPage, but also rejects a page of an earlier timeline.
func (f *pageFinder) read(start LSN, header []byte) bool {
	return readPage(f.wal, start, header) && f.accept(header)
}

// accept reports whether a page can follow those so far.
func (f *pageFinder) accept(header []byte) bool {
	timeline := Timeline(binary.NativeEndian.Uint32(header[4:])) // xlp_tli
	if timeline < f.timeline {
		return false
	}
	// A damaged header must not hide the pages after it.
	if timeline <= f.wal.Timeline() {
		f.timeline = timeline
	}
	return true
}

// nextLargeSegment returns the start of one of the two segments after a page, if it has been written and segments are
// so large that maxWALGap does not cover both. A segment switch leaves the rest of its segment without valid pages.
func (f *pageFinder) nextLargeSegment(page LSN) (start LSN, found bool) {
	const sizeOffset = 32 // of xlp_seg_size
	header := make([]byte, walSegmentHeader)
	for size := LSN(maxWALGap); ValidSegmentSize(int64(size)); size *= 2 {
		next := alignLSN(page+1, size)
		for _, start := range []LSN{next, next + size} {
			if f.read(start, header) && LSN(binary.NativeEndian.Uint32(header[sizeOffset:])) == size {
				return start, true
			}
		}
	}
	return 0, false
}

// WALEndAfter returns a position at or before which all complete records of wal end, and which does not lie beyond the
// WAL that was written. The WAL is known to reach the position known, which need not be the end of a record; the result
// is at least that. Unlike EndOfWAL it does not stop at damage, and reads only page headers and the last page.
func WALEndAfter(wal WAL, known LSN) LSN {
	order := binary.NativeEndian
	page := make([]byte, walPage)
	start := lastPage(wal, known)
	if !readPage(wal, start, page) {
		return known
	}
	aligned := func(length uint32) LSN { return (LSN(length) + 7) &^ 7 }
	// Find the first record that begins in the last page, and advance over the valid ones.
	flags, at := order.Uint16(page[2:]), start+walPageHeader
	if flags&pageHasLongHeader != 0 {
		at = start + walSegmentHeader
	}
	end := start
	if flags&pageContinuesRecord != 0 {
		at += aligned(order.Uint32(page[16:])) // xlp_rem_len
		if at <= start+walPage {
			end = at
		}
	}
	for at < start+walPage && CheckRecord(wal, at, start+walPage) == RecordValid {
		// The rest of a recycled page has intact records too, but their xl_prev points into WAL that is gone.
		previous := LSN(order.Uint64(page[at-start+8:]))
		if at >= known && !readPage(wal, previous-previous%walPage, make([]byte, walPageHeader)) {
			break
		}
		at += aligned(order.Uint32(page[at-start:]))
		end = at
	}
	return max(known, end)
}

// readPage fills buf from the page at start, and reports whether the page has that address. Pages of a recycled segment
// have older addresses until they are overwritten.
func readPage(wal io.ReaderAt, start LSN, buf []byte) bool {
	_, err := wal.ReadAt(buf, int64(start))
	return err == nil && LSN(binary.NativeEndian.Uint64(buf[8:])) == start
}

// headerBefore returns the header of the last page before start, or nil if there is none within maxWALGap. It skips the
// zeroed pages that follow a segment switch.
func headerBefore(wal io.ReaderAt, start LSN) []byte {
	header := make([]byte, walPageHeader)
	for back := LSN(walPage); back <= min(start, maxWALGap); back += walPage {
		if readPage(wal, start-back, header) {
			return header
		}
	}
	return nil
}

// validHeader checks xlp_magic, xlp_info and xlp_tli as XLogReaderValidatePageHeader does. No CRC covers these fields.
// previous is the header of an earlier page, or nil.
func validHeader(page, previous []byte, newest Timeline) bool {
	order := binary.NativeEndian
	timeline := order.Uint32(page[4:])
	if _, all := pageFlags(page); order.Uint16(page[2:])&^all != 0 || Timeline(timeline) > newest {
		return false
	}
	return previous == nil || order.Uint16(page) == order.Uint16(previous) && timeline >= order.Uint32(previous[4:])
}
