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
	Node          string      `json:"node"` // the source node
	Role          string      `json:"role"` // the source node's role: primary or standby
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

	Size        int64        `json:"size"`   // bytes before compression
	Stored      int64        `json:"stored"` // bytes in the repository
	Compression string       `json:"compression"`
	Encrypted   bool         `json:"encrypted"`
	Parts       []Part       `json:"parts"`
	Manifest    Stored       `json:"manifest"`
	Tablespaces []Tablespace `json:"tablespaces,omitempty"`

	// Verification is the result of the last verification, or nil. It is stored as a separate
	// object.
	Verification *Verification `json:"proof,omitempty"`
	// Damaged, if not empty, is the reason why the entry cannot be read. In that case only ID, Name and Started are
	// set; the last two are derived from the ID.
	Damaged string `json:"damaged,omitempty"`
	// Unauthenticated is set if the repository has a key and the entry has no valid MAC. Such a backup is restored only
	// if it is selected explicitly.
	Unauthenticated bool `json:"-"`
	// Rejected is the reason why an unauthenticated backup must not be restored. It is empty if
	// Config.AllowUnauthenticated permits the restore. A rejected entry contains no strings, parts or tablespaces read
	// from the repository.
	Rejected string `json:"-"`
}

// CheckUsable returns ErrDamaged or ErrUnauthenticated if the backup must not be restored.
func (e Entry) CheckUsable() error {
	switch {
	case e.Damaged != "":
		return fmt.Errorf("backup %s: %w: %s", e.ID, ErrDamaged, e.Damaged)
	case e.Rejected != "":
		return fmt.Errorf("backup %s: %w", e.ID, rejection(e.Rejected))
	}
	return nil
}

// rejection is an error message that wraps ErrUnauthenticated.
type rejection string

func (r rejection) Error() string { return string(r) }
func (r rejection) Unwrap() error { return ErrUnauthenticated }

// Part is a tar archive that contains a subset of a backup's files.
type Part struct {
	Stored
	Tablespace uint32 `json:"tablespace"` // tablespace OID; zero for the data directory
	Files      int    `json:"files"`
}

// Tablespace describes a tablespace in a backup.
type Tablespace struct {
	OID      uint32 `json:"oid"`
	Location string `json:"location"` // path on the source node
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
}
