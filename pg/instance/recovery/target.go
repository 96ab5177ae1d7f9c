package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
)

// TargetKind is the kind of a recovery target.
type TargetKind string

// An empty kind is TargetLatest.
const (
	TargetLatest    TargetKind = "latest"    // the end of all available WAL
	TargetImmediate TargetKind = "immediate" // the end of the backup itself; needs no archive
	TargetTime      TargetKind = "time"
	TargetLSN       TargetKind = "lsn"
	TargetName      TargetKind = "name" // a restore point created by pg_create_restore_point
)

// Target is the point at which a recovery ends. The zero value is the end of all WAL on the latest timeline.
//
// See the recovery target settings in https://www.postgresql.org/docs/current/runtime-config-wal.html.
type Target struct {
	Kind TargetKind `json:"kind"`
	// Time, LSN and Name are used with TargetTime, TargetLSN and TargetName, respectively.
	Time time.Time `json:"time,omitzero"`
	LSN  pg.LSN    `json:"lsn,omitzero"`
	Name string    `json:"name,omitempty"`
	// Inclusive also replays the transaction or record that is exactly at Time or LSN.
	Inclusive bool `json:"inclusive,omitempty"`
	// Before, if not zero, is the start of the record before which recovery stops instead. It must not be before the
	// end of the backup, and no commit that the target includes may follow it.
	Before pg.LSN `json:"before,omitzero"`
	// Timeline is the timeline to follow. Zero means the latest one or, for TargetImmediate, that of the backup.
	Timeline pg.Timeline `json:"timeline,omitempty"`
}

// Check returns an error if the target is incomplete or invalid.
func (t Target) Check() error {
	switch t.Kind {
	case "", TargetLatest, TargetImmediate:
	case TargetTime:
		if t.Time.IsZero() {
			return errors.New("the recovery target has no time")
		}
	case TargetLSN:
		if t.LSN == 0 {
			return errors.New("the recovery target has no LSN")
		}
	case TargetName:
		if t.Name == "" || len(t.Name) > pg.MaxNameBytes || strings.ContainsAny(t.Name, "\x00\n\r") {
			return fmt.Errorf("restore point name %q is invalid; it must have 1 to %d bytes on one line", t.Name, pg.MaxNameBytes)
		}
	default:
		return fmt.Errorf("recovery target %q is not latest, immediate, time, lsn or name", t.Kind)
	}
	return nil
}

// mayBeAtEnd returns the *TargetError in the error missed if the recovery may have reached the target nevertheless, and
// nil otherwise. PostgreSQL detects that it has reached TargetImmediate or TargetLSN only when it reads the next
// record, which may not exist.
func (t Target) mayBeAtEnd(missed error) *TargetError {
	targetErr, ok := errors.AsType[*TargetError](missed)
	needsNextRecord := t.Kind == TargetImmediate || t.Kind == TargetLSN
	if !ok || targetErr.Early || !needsNextRecord {
		return nil
	}
	return targetErr
}

// TimeLayout is the format of PostgreSQL's timestamps in time zone UTC.
const TimeLayout = "2006-01-02 15:04:05.999999-07"

// String describes the target, for example "LSN 0/3000060 on timeline 2".
func (t Target) String() string {
	where := "the end of all WAL"
	switch t.Kind {
	case TargetImmediate:
		where = "the end of the backup"
	case TargetTime:
		where = "time " + t.Time.UTC().Format(TimeLayout)
	case TargetLSN:
		where = "LSN " + t.LSN.String()
	case TargetName:
		where = fmt.Sprintf("restore point %q", t.Name)
	}
	if t.Timeline != 0 {
		where += fmt.Sprintf(" on timeline %d", t.Timeline)
	}
	return where
}

// settings returns the target and a RecoveryOptions.RestoreCommand as PostgreSQL's settings.
func (t Target) settings(restoreCommand string) map[string]string {
	if t.Before != 0 {
		t = Target{Kind: TargetLSN, LSN: t.Before, Timeline: t.Timeline}
	}
	set := map[string]string{
		"restore_command": cmp.Or(restoreCommand, "false"), "recovery_target_action": "promote",
		"recovery_target_timeline": "latest",
	}
	switch t.Kind {
	case TargetImmediate:
		set["recovery_target"] = "immediate"
		set["recovery_target_timeline"] = "current"
	case TargetTime:
		set["recovery_target_time"] = t.Time.UTC().Format(TimeLayout)
	case TargetLSN:
		set["recovery_target_lsn"] = t.LSN.String()
	case TargetName:
		set["recovery_target_name"] = t.Name
	}
	set["recovery_target_inclusive"] = "off"
	if t.Inclusive {
		set["recovery_target_inclusive"] = "on"
	}
	if t.Timeline != 0 {
		set["recovery_target_timeline"] = strconv.FormatUint(uint64(t.Timeline), 10)
	}
	return set
}

// ErrTarget is returned when the available WAL does not contain the recovery target.
var ErrTarget = errors.New("the recovery target was not reached")

// TargetError wraps ErrTarget and records how far the recovery progressed.
type TargetError struct {
	Target Target
	// Early is set if the target is before the end of the backup, where its data becomes
	// consistent. Reached is empty then.
	Early bool
	// Reached is the beginning of the last replayed record, without a timeline.
	Reached datadir.Recovered
}

// Error describes how far the recovery progressed and suggests the next action.
func (e *TargetError) Error() string {
	if e.Early {
		return fmt.Sprintf("%v: %s is before the end of the backup; restore an earlier backup or choose a later target",
			ErrTarget, e.Target)
	}
	position := "before any record was replayed"
	if e.Reached.LSN != 0 {
		position = "after LSN " + e.Reached.LSN.String()
	}
	last := "no commit was replayed"
	if !e.Reached.Time.IsZero() {
		last = "the last replayed commit was at " + e.Reached.Time.UTC().Format(TimeLayout)
	}
	return fmt.Sprintf("%v: the target is %s, but WAL ends %s, and %s; "+
		"choose an earlier target, or check that the archive has the missing WAL",
		ErrTarget, e.Target, position, last)
}

// Unwrap returns ErrTarget.
func (e *TargetError) Unwrap() error { return ErrTarget }
