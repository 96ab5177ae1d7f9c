package backup

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
)

// Entry describes one backup in the catalog.
type Entry struct {
	Format int    `json:"format"` // set by Publish
	ID     string `json:"id"`
	Name   string `json:"name"` // set by the schedule or the operator

	Cluster       string      `json:"cluster"`
	ClusterID     string      `json:"cluster_id,omitempty"` // as in Owner
	Node          string      `json:"node"`                 // the source node
	Role          string      `json:"role"`                 // the source node's role: primary or standby
	SystemID      pg.SystemID `json:"system_id"`
	Version       int         `json:"version"` // major version of PostgreSQL
	ServerVersion string      `json:"server_version"`
	By            string      `json:"by"`            // the requester
	Job           uint64      `json:"job,omitempty"` // number of the job that took the backup

	Started     time.Time   `json:"started"`
	Finished    time.Time   `json:"finished"`
	Timeline    pg.Timeline `json:"timeline"`
	StartLSN    pg.LSN      `json:"start_lsn"`
	StopLSN     pg.LSN      `json:"stop_lsn"` // the earliest possible recovery target
	SegmentSize int64       `json:"segment_size"`

	Checksums bool `json:"checksums"` // the source had data checksums

	Method Method `json:"method"`
	// Parent is the ID of the backup with which the source was compared. Restoring this backup does not require the
	// parent.
	Parent string `json:"parent,omitempty"`
	// ParentStartLSN is the parent's StartLSN if the parent is known to be in the backup's history, and otherwise zero.
	ParentStartLSN pg.LSN `json:"parent_start_lsn,omitempty"`

	Size        int64        `json:"size"`   // bytes of all files
	Stored      int64        `json:"stored"` // bytes of all objects that the backup needs, including shared ones
	Added       int64        `json:"added"`  // bytes by which the backup enlarged the repository
	Compression string       `json:"compression"`
	Encrypted   bool         `json:"encrypted"`
	Tablespaces []Tablespace `json:"tablespaces,omitempty"`

	// Map lists the files and the positions of their blocks in PackCount packs.
	Map       Stored `json:"map,omitzero"`
	PackCount int    `json:"pack_count,omitempty"`

	// Verification is the result of the last verification, or nil. It is stored as a separate object.
	Verification *Verification `json:"proof,omitempty"`
	// Retention is stored as a separate object.
	Retention Retention `json:"-"`
	// Damaged, if not empty, is the reason why the entry cannot be read. In that case only ID, Name and Started are
	// set; the last two are derived from the ID.
	Damaged string `json:"damaged,omitempty"`
	// UnsupportedFormat is set, in addition to Damaged or Rejected, if the entry has a format that this version of ram
	// cannot read. The backup may be intact, so it must be deleted only at an operator's request.
	UnsupportedFormat bool `json:"-"`
	// Unauthenticated is set if the repository has a key and the entry has no valid MAC. Such a backup is restored only
	// if it is selected explicitly.
	Unauthenticated bool `json:"-"`
	// Rejected is the reason why an unauthenticated backup must not be restored. It is empty if
	// Config.AllowUnauthenticated permits the restore. A rejected entry contains no strings or tablespaces read from
	// the repository.
	Rejected string `json:"-"`
}

// Method identifies how a backup determined which blocks to store.
type Method string

// The backup methods. Each yields a backup that can be restored independently of others.
const (
	MethodFull      Method = "full"      // stored every block
	MethodPages     Method = "pages"     // read every block and compared it with the parent's
	MethodSummaries Method = "summaries" // read the blocks that the server's WAL summaries list
)

// CheckUsable returns ErrUnauthenticated, ErrFormat or ErrDamaged if the backup must not be restored.
func (e Entry) CheckUsable() error {
	switch {
	case e.Rejected != "":
		return fmt.Errorf("backup %s: %w", e.ID, rejection{e.Rejected, ErrUnauthenticated})
	case e.UnsupportedFormat:
		return fmt.Errorf("backup %s: %w", e.ID, rejection{e.Damaged, ErrFormat})
	case e.Damaged != "":
		return fmt.Errorf("backup %s: %w: %s", e.ID, ErrDamaged, e.Damaged)
	}
	return nil
}

// rejection is an error whose message already includes that of the sentinel error which it wraps.
type rejection struct {
	message  string
	sentinel error
}

func (r rejection) Error() string { return r.message }
func (r rejection) Unwrap() error { return r.sentinel }

// Tablespace describes a tablespace in a backup.
type Tablespace struct {
	OID      uint32 `json:"oid"`
	Location string `json:"location"`       // path on the source node
	Size     int64  `json:"size,omitempty"` // bytes of its files
}

// Verification is the result of a verification, which restores the backup to a temporary server.
type Verification struct {
	Format   int           `json:"format"` // set when it is stored
	At       time.Time     `json:"at"`     // completion time
	Node     string        `json:"node"`   // the node that ran it
	OK       bool          `json:"ok"`
	Error    string        `json:"error,omitempty"` // set if OK is false
	Took     time.Duration `json:"took"`            // nanoseconds
	Timeline pg.Timeline   `json:"timeline"`
	// RestoredLSN is the position to which the restored server replayed WAL.
	RestoredLSN      pg.LSN `json:"restored_lsn"`
	Pages            int64  `json:"pages"`             // pages with a valid checksum
	Indexes          int64  `json:"indexes"`           // indexes that passed amcheck
	AmcheckDatabases int    `json:"amcheck_databases"` // databases with the amcheck extension
	// FetchTime is the time in which the files were restored, and ReplayTime that of the recovery from Entry.StartLSN to
	// RestoredLSN. Both are in nanoseconds, and zero if they are unknown.
	FetchTime  time.Duration `json:"fetch_time,omitempty"`
	ReplayTime time.Duration `json:"replay_time,omitempty"`
	// Fault is the cause of the failure. It is empty if OK is set, or if the cause is unknown.
	Fault Fault `json:"fault,omitempty"`
}

// Fault is the cause of a failed verification.
type Fault string

const (
	// FaultObjects means that specific objects are damaged or missing. New backups do not reuse those objects.
	FaultObjects Fault = "objects"
	// FaultDatabase means that the backup was restored as it was written, but that the database in it has damaged
	// indexes.
	FaultDatabase Fault = "database"
)

// RestoreError returns the reason why the backup could not be restored when it was last verified, or an empty string.
// A backup of a damaged database can be restored; see DatabaseError.
func (e Entry) RestoreError() string {
	if v := e.Verification; v != nil && !v.OK && v.Fault != FaultDatabase {
		return v.Error
	}
	return ""
}

// DatabaseError returns the damage that the last verification found in the restored database, or an empty string.
func (e Entry) DatabaseError() string {
	if v := e.Verification; v != nil && v.Fault == FaultDatabase {
		return v.Error
	}
	return ""
}

// HasDamagedObjects reports whether objects of the backup are known to be damaged or missing.
func (e Entry) HasDamagedObjects() bool {
	return e.Verification != nil && e.Verification.Fault == FaultObjects
}

// HasDamageSince reports whether damaged objects have been recorded since an earlier reading of the same backup's entry.
func (e Entry) HasDamageSince(earlier Entry) bool {
	if !e.HasDamagedObjects() {
		return false
	}
	return !earlier.HasDamagedObjects() || !e.Verification.At.Equal(earlier.Verification.At)
}
