package pg

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strconv"
)

// ControlData is the content of global/pg_control, in which a server keeps its state and its latest checkpoint.
type ControlData struct {
	ControlVersion int // format of the control file, such as 1300
	CatalogVersion int
	SystemID       SystemID
	// State is the "Database cluster state" of pg_controldata: "shut down", "shut down in recovery",
	// "in production", "in archive recovery" and so on.
	State string
	// Checkpoint is the position of the latest checkpoint record, and CheckpointRedo is the position at which recovery
	// begins. Timeline and PrevTimeline are the timelines recorded in that checkpoint.
	Checkpoint     LSN
	CheckpointRedo LSN
	Timeline       Timeline
	PrevTimeline   Timeline
	// CheckpointTime is the time in that checkpoint's record, in seconds since 1970. ParseControlDump leaves it zero,
	// because pg_controldata prints it without a time zone.
	CheckpointTime int64
	// MinRecoveryEnd is the position that recovery must reach before a standby's data is consistent. It is
	// zero on a primary.
	MinRecoveryEnd         LSN
	MinRecoveryEndTimeline Timeline
	// BackupStart is set until a restored base backup reaches consistency.
	BackupStart LSN
	// ChecksumVersion is zero if data pages have no checksums.
	ChecksumVersion int
	SegmentSize     Bytes // of WAL
	// Settings are the parameter values that the primary had when it wrote the WAL, by name. Some of them are lower
	// bounds for a standby: for example, a standby does not start if its own max_connections is lower.
	Settings map[string]string
}

// StandbyMinimum returns the Settings that must be at least as high on a standby as on its primary. Missing values are
// zero.
func (c ControlData) StandbyMinimum() StandbyMinimum {
	value := func(name string) int64 {
		n, _ := strconv.ParseInt(c.Settings[name], 10, 64)
		return n
	}
	return StandbyMinimum{
		MaxConnections:          value("max_connections"),
		MaxLocksPerTransaction:  value("max_locks_per_transaction"),
		MaxPreparedTransactions: value("max_prepared_transactions"),
		MaxWALSenders:           value("max_wal_senders"),
		MaxWorkerProcesses:      value("max_worker_processes"),
	}
}

// InRecovery reports whether the server that wrote the file was a standby or was restoring a backup.
func (c ControlData) InRecovery() bool {
	return c.State == "in archive recovery" || c.State == "shut down in recovery"
}

// controlFile is the beginning of ControlFileData in src/include/catalog/pg_control.h, as laid out by PostgreSQL 13 to
// 18 on architectures with 8-byte alignment.
type controlFile struct {
	SystemID                uint64
	ControlVersion          uint32
	CatalogVersion          uint32
	State                   uint32
	_                       [12]byte // up to the time of the last change
	Checkpoint              uint64
	Redo                    uint64
	Timeline                uint32
	PrevTimeline            uint32
	_                       [48]byte // the checkpoint's counters
	CheckpointTime          int64
	_                       [24]byte // the rest of the checkpoint's record, unloggedLSN
	MinRecoveryEnd          uint64
	MinRecoveryEndTimeline  uint32
	_                       [4]byte
	BackupStart             uint64
	_                       [12]byte // backupEndPoint, backupEndRequired
	WALLevel                uint32
	WALLogHints             bool
	_                       [3]byte
	MaxConnections          uint32
	MaxWorkerProcesses      uint32
	MaxWALSenders           uint32
	MaxPreparedTransactions uint32
	MaxLocksPerTransaction  uint32
	TrackCommitTimestamp    bool
	_                       [27]byte // up to the size of WAL pages
	SegmentSize             uint32
	_                       [20]byte // up to float8ByVal
	ChecksumVersion         uint32
}

// controlFormat describes how a control file differs from controlFile.
type controlFormat struct {
	// checksumAt is the offset of the checksum, which covers all bytes before it.
	checksumAt int
	// added lists the byte ranges of the file that are not part of controlFile, in ascending order.
	added [][2]int
}

// controlFormats are the known formats, by ControlData.ControlVersion.
var controlFormats = map[uint32]controlFormat{
	1300: {checksumAt: 288},
	1700: {checksumAt: 288},
	1800: {checksumAt: 292},
	// PostgreSQL 19 has a larger checkpoint record, and stores the pages per SLRU segment before the WAL page size.
	1905: {checksumAt: 308, added: [][2]int{{56, 64}, {232, 236}}},
}

// ErrControlFormat is returned for a control file format that ParseControlData does not support. The pg_controldata of
// the server's major version can read such a file; see ParseControlDump.
var ErrControlFormat = errors.New("its format is unknown")

// ErrControlDamaged means that the checksum of a control file is wrong: the file is damaged, or it was read while
// the server wrote it.
var ErrControlDamaged = errors.New("its checksum does not match")

// ParseControlData parses the content of global/pg_control. It returns ErrControlFormat for an unknown format and
// ErrControlDamaged for a checksum mismatch. pg_controldata prints the same information, but running it would add ten
// milliseconds to a switchover.
func ParseControlData(content []byte) (ControlData, error) {
	if len(content) < binary.Size(controlFile{}) {
		return ControlData{}, fmt.Errorf("it has only %d bytes", len(content))
	}
	// PostgreSQL writes the file in native byte order.
	version := binary.NativeEndian.Uint32(content[8:])
	format, known := controlFormats[version]
	at := format.checksumAt
	switch {
	case !known:
		return ControlData{}, fmt.Errorf("%w: version %d is not used by PostgreSQL %d to %d on this architecture",
			ErrControlFormat, version, OldestKnownMajor, NewestKnownMajor)
	case len(content) < at+4 || crc32.Checksum(content[:at], crc32.MakeTable(crc32.Castagnoli)) != binary.NativeEndian.Uint32(content[at:]):
		return ControlData{}, ErrControlDamaged
	}
	var f controlFile
	if _, err := binary.Decode(format.common(content[:at]), binary.NativeEndian, &f); err != nil {
		return ControlData{}, err
	}
	return ControlData{
		ControlVersion: int(f.ControlVersion), CatalogVersion: int(f.CatalogVersion),
		SystemID: SystemID(f.SystemID), State: nameOf(controlStates, f.State),
		Checkpoint: LSN(f.Checkpoint), CheckpointRedo: LSN(f.Redo), Timeline: Timeline(f.Timeline), PrevTimeline: Timeline(f.PrevTimeline),
		MinRecoveryEnd: LSN(f.MinRecoveryEnd), MinRecoveryEndTimeline: Timeline(f.MinRecoveryEndTimeline), BackupStart: LSN(f.BackupStart),
		CheckpointTime: f.CheckpointTime, ChecksumVersion: int(f.ChecksumVersion), SegmentSize: Bytes(f.SegmentSize),
		Settings: map[string]string{
			"wal_level":                 nameOf(walLevels, f.WALLevel),
			"wal_log_hints":             boolText(f.WALLogHints),
			"track_commit_timestamp":    boolText(f.TrackCommitTimestamp),
			"max_connections":           strconv.Itoa(int(f.MaxConnections)),
			"max_worker_processes":      strconv.Itoa(int(f.MaxWorkerProcesses)),
			"max_wal_senders":           strconv.Itoa(int(f.MaxWALSenders)),
			"max_prepared_transactions": strconv.Itoa(int(f.MaxPreparedTransactions)),
			"max_locks_per_transaction": strconv.Itoa(int(f.MaxLocksPerTransaction)),
		},
	}, nil
}

// common returns the content of a control file without the ranges in f.added.
func (f controlFormat) common(content []byte) []byte {
	var kept []byte
	from := 0
	for _, r := range f.added {
		kept = append(kept, content[from:r[0]]...)
		from = r[1]
	}
	return append(kept, content[from:]...)
}

// controlStates and walLevels name the values of PostgreSQL's enums DBState and WalLevel, as pg_controldata prints
// them.
var (
	controlStates = []string{
		"starting up", "shut down", "shut down in recovery", "shutting down", "in crash recovery", "in archive recovery", "in production",
	}
	walLevels = []string{"minimal", "replica", "logical"}
)

func nameOf(names []string, number uint32) string {
	if int64(number) >= int64(len(names)) {
		return fmt.Sprintf("unknown (%d)", number)
	}
	return names[number]
}
