package pg

import (
	"fmt"
	"strconv"
	"strings"
)

// controlLabels are the labels of pg_controldata for the settings in the control file, with LC_ALL=C.
var controlLabels = map[string]string{
	"wal_level":                 "wal_level setting",
	"wal_log_hints":             "wal_log_hints setting",
	"track_commit_timestamp":    "track_commit_timestamp setting",
	"max_connections":           "max_connections setting",
	"max_worker_processes":      "max_worker_processes setting",
	"max_wal_senders":           "max_wal_senders setting",
	"max_prepared_transactions": "max_prepared_xacts setting",
	"max_locks_per_transaction": "max_locks_per_xact setting",
}

// ParseControlDump parses the output of pg_controldata with LC_ALL=C, including its warnings. It is the fallback for
// formats that ParseControlData does not support. It returns ErrControlDamaged for a checksum warning, or an error that
// names a missing or malformed line.
func ParseControlDump(text string) (ControlData, error) {
	// The spelling and the output stream of this warning vary by version. The values are printed regardless.
	if strings.Contains(strings.ToLower(text), "calculated crc checksum does not match") {
		return ControlData{}, ErrControlDamaged
	}
	d := controlDump{lines: map[string]string{}}
	for line := range strings.Lines(text) {
		if label, value, ok := strings.Cut(line, ":"); ok {
			d.lines[label] = strings.TrimSpace(value)
		}
	}
	c := ControlData{
		ControlVersion: int(d.number("pg_control version number")), CatalogVersion: int(d.number("Catalog version number")),
		SystemID: SystemID(d.number("Database system identifier")), State: d.text("Database cluster state"),
		Checkpoint: d.lsn("Latest checkpoint location"), CheckpointRedo: d.lsn("Latest checkpoint's REDO location"),
		Timeline:               Timeline(d.number("Latest checkpoint's TimeLineID")),
		PrevTimeline:           Timeline(d.number("Latest checkpoint's PrevTimeLineID")),
		MinRecoveryEnd:         d.lsn("Minimum recovery ending location"),
		MinRecoveryEndTimeline: Timeline(d.number("Min recovery ending loc's timeline")),
		BackupStart:            d.lsn("Backup start location"),
		ChecksumVersion:        int(d.number("Data page checksum version")), SegmentSize: Bytes(d.number("Bytes per WAL segment")),
		Settings: map[string]string{},
	}
	for name, label := range controlLabels {
		c.Settings[name] = d.text(label)
	}
	return c, d.err
}

// controlDump holds the output lines of pg_controldata by label, and the first parse error.
type controlDump struct {
	lines map[string]string
	err   error
}

func (d *controlDump) text(label string) string {
	value, ok := d.lines[label]
	if !ok && d.err == nil {
		d.err = fmt.Errorf("pg_controldata did not print %q", label)
	}
	return value
}

func (d *controlDump) number(label string) uint64 {
	n, err := strconv.ParseUint(d.text(label), 10, 64)
	if err != nil && d.err == nil {
		d.err = fmt.Errorf("pg_controldata: %s %q is not a number", label, d.lines[label])
	}
	return n
}

func (d *controlDump) lsn(label string) LSN {
	l, err := ParseLSN(d.text(label))
	if err != nil && d.err == nil {
		d.err = fmt.Errorf("pg_controldata: %s: %w", label, err)
	}
	return l
}
