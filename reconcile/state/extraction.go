package state

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/pg"
)

// Extraction holds the parameters of a JobExtract.
type Extraction struct {
	// Object is the table, schema or database, by its name at the recovery target.
	Object pg.ObjectName `json:"object"`
	// As is the object that the job creates on the primary. If it is zero, the job writes a dump instead.
	As pg.ObjectName `json:"as,omitzero"`
	// Source is the backup and the recovery target. If its ArchivedUpTo is set, the primary is running, and the job first
	// makes it archive its latest WAL.
	Source RestoreSource `json:"source"`
	// DiskLimit limits the scratch directory on the job's node.
	DiskLimit pg.Bytes `json:"disk_limit"`
}

// IsDump reports whether the job writes a dump instead of loading the object.
func (e Extraction) IsDump() bool { return e.As == pg.ObjectName{} }

// DumpLifetime is how long a node keeps a dump that has not been downloaded.
const DumpLifetime = 24 * time.Hour

// StagingDatabase returns the temporary name of the database that the job loads, or "" if the job does not load a
// database.
func (j Job) StagingDatabase() string {
	if e := j.Extraction; e == nil || e.IsDump() || !e.As.IsDatabase() {
		return ""
	}
	return fmt.Sprintf("ram_extract_%d_%d", j.ID, j.Started.UnixMicro())
}
