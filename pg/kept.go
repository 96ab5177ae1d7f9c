package pg

import "time"

// KeptFiles are files that a node retains although its server no longer uses them.
type KeptFiles struct {
	Path string `json:"path"`
	// At is the time at which the files were last used. Reason explains why they are kept.
	At     time.Time `json:"at,omitzero"`
	Reason string    `json:"reason"`
	// Size includes the tablespaces of a data directory. It is zero while unknown.
	Size Bytes `json:"size"`
	// Temporary is set if ram deletes the files automatically once the new clone is replicating. Other files are
	// deleted only on request.
	Temporary bool `json:"temporary,omitempty"`
	// WAL describes the WAL in these files that the cluster lacks; nil if there is none.
	WAL *DivergedWAL `json:"wal,omitempty"`
}
