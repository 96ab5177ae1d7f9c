package pg

import (
	"bytes"
	"cmp"
	"encoding/binary"
)

// WALScan describes a sequence of valid WAL records. Its positions are those at which the records begin, except End.
type WALScan struct {
	// Last is the last record, or zero if there is none. End is the position that follows it, or the position at which
	// the scan began.
	Last, End LSN
	// Previous is the record that precedes the first one, or zero if the scan has found none.
	Previous LSN
	// AfterFirst is the position that follows the first record, or zero if the scan has found none.
	AfterFirst LSN
	// Checkpoints are the checkpoint records of both kinds, in order.
	Checkpoints []LSN
	// Boundaries are the records that a primary writes when it starts or stops, in order: shutdown checkpoints, which
	// also end a crash recovery, and the records that end the recovery of a standby. A standby cannot begin to write
	// without such a record, so all WAL between two boundaries was written by one server.
	Boundaries []LSN
}

// EndsAt reports whether the last record of the scan is the one before the given position. That position may be the end
// of the record, or the beginning of the next one, which differ by a page header.
func (s WALScan) EndsAt(at LSN) bool {
	if s.End%walPage == 0 {
		return at >= s.End && at-s.End <= walSegmentHeader
	}
	return at == s.End
}

// SpansRecord reports whether the position at, which must not be zero, is inside a record. It reads the WAL from the
// beginning of that segment, and returns false if it cannot reach the position.
func SpansRecord(wal WAL, at LSN, segmentSize Bytes) bool {
	segment := (at - 1) / LSN(segmentSize) * LSN(segmentSize)
	first, state := FirstRecord(wal, segment, at)
	if state != RecordValid {
		return state == RecordIncomplete // a record from an earlier segment continues beyond the position
	}
	before := ScanWAL(wal, first, at, segmentSize)
	if before.EndsAt(at) {
		return false
	}
	state, end := newRecordReader(wal, before.End).next(before.End, maxLSN)
	if state != RecordValid {
		// The record may be incomplete. Its length could also be damaged, unless the header of a later page confirms it.
		secondPage := (before.End/walPage + 1) * walPage
		return end > secondPage && end > at
	}
	// The second scan also checks that the record points to its predecessor.
	return ScanWAL(wal, first, alignLSN(end, recordAlignment), segmentSize).End > at
}

// The layout of XLogRecord, and the records of the resource manager XLOG. See src/include/catalog/pg_control.h.
const (
	recordPreviousOffset = 8
	recordInfoOffset     = 16
	recordManagerOffset  = 17

	xlogManager = 0

	xlogCheckpointShutdown = 0x00
	xlogCheckpointOnline   = 0x10
	xlogSwitch             = 0x40
	xlogEndOfRecovery      = 0x90
)

// ScanWAL reads the records that follow the position from, which must be the beginning or the end of a record. It stops
// at the first invalid record, and before the first that does not end by the position to; zero means no limit. A read
// error counts as the end of WAL. ScanWAL validates the checksum of every record, so it reads all of that WAL.
func ScanWAL(wal WAL, from, to LSN, segmentSize Bytes) WALScan {
	if to == 0 {
		to = maxLSN
	}
	r := newRecordReader(wal, from)
	scan := WALScan{End: from}
	for {
		state, reached := r.next(scan.End, to)
		if state != RecordValid {
			return scan
		}
		// The reader has no header for a record that a crash has cut off. The next record replaces it.
		if len(r.header) == 0 {
			scan.End = reached
			continue
		}
		// The rest of a recycled page can have intact records, but they do not point to their predecessor.
		previous := LSN(binary.NativeEndian.Uint64(r.header[recordPreviousOffset:]))
		if scan.Last != 0 && previous != scan.Last {
			return scan
		}
		if scan.Last == 0 {
			scan.Previous = previous
		}
		scan.Last = skipPageHeader(scan.End, segmentSize)
		if r.isXLOG(xlogCheckpointShutdown) || r.isXLOG(xlogCheckpointOnline) {
			scan.Checkpoints = append(scan.Checkpoints, scan.Last)
		}
		if r.isXLOG(xlogCheckpointShutdown) || r.isXLOG(xlogEndOfRecovery) {
			scan.Boundaries = append(scan.Boundaries, scan.Last)
		}
		scan.End = alignLSN(reached, recordAlignment)
		if r.isSegmentSwitch() {
			scan.End = alignLSN(scan.End, LSN(segmentSize))
		}
		scan.AfterFirst = cmp.Or(scan.AfterFirst, scan.End)
	}
}

// HasCheckpointOf reports whether the checkpoint record at the position in a control file is the one that the file
// describes. Two servers can write a checkpoint at one position, but the records then have different times. The result
// is true if the control file's time is unknown.
func HasCheckpointOf(wal WAL, control ControlData) bool {
	if control.CheckpointTime == 0 {
		return true
	}
	const maxLength = 128 // of the record, in all versions
	var record []byte
	for at := control.Checkpoint; len(record) < maxLength; {
		at = skipPageHeader(at, control.SegmentSize)
		part := make([]byte, min(maxLength-len(record), int(walPage-at%walPage)))
		if _, err := wal.ReadAt(part, int64(at)); err != nil {
			break // the record may be the last one of the WAL
		}
		record = append(record, part...)
		at += LSN(len(part))
	}
	return bytes.Contains(record, binary.NativeEndian.AppendUint64(nil, uint64(control.CheckpointTime)))
}

// skipPageHeader returns where a record begins whose predecessor ends at the given position.
func skipPageHeader(at LSN, segmentSize Bytes) LSN {
	switch {
	case at%LSN(segmentSize) == 0:
		return at + walSegmentHeader
	case at%walPage == 0:
		return at + walPageHeader
	}
	return at
}

// isXLOG reports whether the latest record belongs to the resource manager XLOG, and has the given type.
func (r *recordReader) isXLOG(recordType byte) bool {
	if len(r.header) != recordHeaderSize || r.header[recordManagerOffset] != xlogManager {
		return false
	}
	const typeMask = 0xF0 // XLR_RMGR_INFO_MASK
	return r.header[recordInfoOffset]&typeMask == recordType
}
