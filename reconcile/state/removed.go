package state

import (
	"fmt"
	"time"

	"github.com/ramhq/ram/spec"
)

// Migration is a database that ram 0.2 was migrating in. The type remains because every member must be able to replay
// the Raft log of a cluster that has had one.
type Migration struct {
	Database    string      `json:"database"`
	ID          string      `json:"id"`
	Origin      spec.Origin `json:"origin"`
	Stage       string      `json:"stage"`
	Serial      uint64      `json:"serial"`
	Serving     string      `json:"serving"`
	HasOwnTypes bool        `json:"has_own_types,omitempty"`
	Requested   string      `json:"requested,omitempty"`
	Comparison  struct {
		At          time.Time `json:"at,omitzero"`
		Tables      int       `json:"tables,omitempty"`
		Rows        int64     `json:"rows,omitempty"`
		Differences []string  `json:"differences,omitempty"`
		Problem     string    `json:"problem,omitempty"`
	} `json:"comparison,omitzero"`
	Reason     string `json:"reason,omitempty"`
	Generation uint64 `json:"generation,omitempty"`
}

// OldFormatRemedy is the next action for a cluster whose format is below OldestFormat.
const OldFormatRemedy = "install ram 0.3 on every host, wait until the cluster version has risen, and then upgrade"

// CheckRemovedFeatures returns an error if the cluster is using a format or a feature that this version lacks. ramd must
// not act on such a state. rec must be the node's latest state: earlier entries of the Raft log may have either.
func CheckRemovedFeatures(rec *Record) error {
	if rec.Formed() && rec.Format < OldestFormat {
		return fmt.Errorf("the cluster has version %d, that of ram 0.1, but this ramd needs at least version %d: %s",
			rec.Format, OldestFormat, OldFormatRemedy)
	}
	if len(rec.Migrations) == 0 {
		return nil
	}
	return fmt.Errorf("database %s is being migrated, but %s: install ram 0.2 on this host again, end the migration by "+
		"removing its origin block, and then upgrade", rec.Migrations[0].Database, spec.OriginRemoved)
}
