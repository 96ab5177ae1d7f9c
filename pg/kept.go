package pg

import "time"

// KeptFiles are files of a node that its server no longer uses.
type KeptFiles struct {
	Path string `json:"path"`
	// At is when they were last used, and Reason says why they are kept.
	At     time.Time `json:"at,omitzero"`
	Reason string    `json:"reason"`
	// Size includes the tablespaces that belong to a data directory. It is zero while it is not known.
	Size Bytes `json:"size"`
	// Temporary is set if ram deletes them by itself, when the new copy of the data replicates. It deletes
	// others only on request.
	Temporary bool `json:"temporary,omitempty"`
	// WAL is what the cluster lacks and these files have; nil for nothing.
	WAL *DivergedWAL `json:"wal,omitempty"`
}
