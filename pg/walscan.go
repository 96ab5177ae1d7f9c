package pg

import "encoding/binary"

// WALScan describes a sequence of valid WAL records. Its positions are those at which the records begin, except End.
type WALScan struct {
	// Last is the last record, or zero if there is none. End is the position that follows it, or the position at which
	// the scan began.
	Last, End LSN
	// Checkpoints are the checkpoint records of both kinds, in order.
	Checkpoints []LSN
	// Boundaries are the records that a primary writes when it starts or stops, in order: shutdown checkpoints, which
	// also end a crash recovery, and the records that end the recovery of a standby. A standby cannot begin to write
	// without such a record, so all WAL between two boundaries was written by one server.
	Boundaries []LSN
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
	}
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
