package pg

import (
	"fmt"
	"regexp"
	"strconv"
)

// WALFileKind is the kind of a file that PostgreSQL archives.
type WALFileKind int

// The kinds of files that PostgreSQL archives.
const (
	// WALSegment is a whole segment of the write-ahead log.
	WALSegment WALFileKind = iota + 1
	// PartialWALSegment is the last segment of a timeline, incomplete because a standby was
	// promoted.
	PartialWALSegment
	// TimelineHistoryFile lists the ancestors of a timeline.
	TimelineHistoryFile
	// BackupHistoryFile describes a base backup.
	BackupHistoryFile
)

// WALFile is the parsed name of a file that PostgreSQL archives. The zero WALFile is
// invalid.
type WALFile struct {
	Kind     WALFileKind
	Timeline Timeline
	// high and low are the two halves of the segment number in the name. The number itself depends on the segment size,
	// which the name does not include.
	high, low uint32
}

var walFileName = regexp.MustCompile(`^([0-9A-F]{8})(?:(\.history)|([0-9A-F]{8})([0-9A-F]{8})(\.partial|\.[0-9A-F]{8}\.backup)?)$`)

// ParseWALFile parses the name of a file that PostgreSQL archives. It returns an error for any name that PostgreSQL
// would not generate, including paths and lowercase hexadecimal digits.
func ParseWALFile(name string) (WALFile, error) {
	m := walFileName.FindStringSubmatch(name)
	if m == nil {
		return WALFile{}, fmt.Errorf("%q is not the name of a WAL segment, a partial segment, "+
			"a timeline history file or a backup history file", name)
	}
	f := WALFile{Kind: WALSegment, Timeline: Timeline(parseHex32(m[1])), high: parseHex32(m[3]), low: parseHex32(m[4])}
	switch {
	case m[2] != "":
		f.Kind = TimelineHistoryFile
	case m[5] == ".partial":
		f.Kind = PartialWALSegment
	case m[5] != "":
		f.Kind = BackupHistoryFile
	}
	if f.Timeline == 0 {
		return WALFile{}, fmt.Errorf("%q is the name of a file of timeline 0, which does not exist", name)
	}
	return f, nil
}

// parseHex32 reads up to eight hexadecimal digits. The empty string is zero.
func parseHex32(digits string) uint32 {
	v, _ := strconv.ParseUint(digits, 16, 32)
	return uint32(v)
}

// Number returns the segment number, which is the number of segments that precede the file in the write-ahead log.
// segmentSize is in bytes.
func (f WALFile) Number(segmentSize int64) uint64 {
	return uint64(f.high)*segmentsPerID(segmentSize) + uint64(f.low)
}

// StartLSN returns the position of the segment's first byte.
func (f WALFile) StartLSN(segmentSize int64) LSN {
	return LSN(f.Number(segmentSize) * uint64(segmentSize))
}

// Fits reports whether the file name is valid for the given segment size in bytes.
func (f WALFile) Fits(segmentSize int64) bool {
	return uint64(f.low) < segmentsPerID(segmentSize)
}

// SegmentName returns the file name of a WAL segment. Segments are numbered from zero, as
// in WALFile.Number.
func SegmentName(t Timeline, number uint64, segmentSize int64) string {
	perID := segmentsPerID(segmentSize)
	return fmt.Sprintf("%08X%08X%08X", uint32(t), uint32(number/perID), uint32(number%perID))
}

// segmentsPerID returns the number of segments whose names share the middle eight digits.
func segmentsPerID(segmentSize int64) uint64 { return 1 << 32 / uint64(segmentSize) }

// ValidSegmentSize reports whether PostgreSQL supports WAL segments of the given size in bytes.
func ValidSegmentSize(size int64) bool {
	return size >= 1<<20 && size <= 1<<30 && size&(size-1) == 0
}

// HistoryFileName returns the file name of the timeline's history.
func (t Timeline) HistoryFileName() string { return fmt.Sprintf("%08X.history", uint32(t)) }

// PostgreSQL's default WAL page size, and the sizes of the page and segment headers.
const (
	walPage          = 8192
	walPageHeader    = 24
	walSegmentHeader = 40
)
