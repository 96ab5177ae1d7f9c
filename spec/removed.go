package spec

import "github.com/ramhq/ram/pg"

// Origin is the block with which ram 0.2 migrated a database in. A spec that has one is invalid. The type remains
// because stored revisions and the Raft log are decoded strictly, and must keep their digests.
type Origin struct {
	Host           string   `json:"host"`
	Port           int      `json:"port,omitempty"`
	Database       string   `json:"database,omitempty"`
	User           string   `json:"user"`
	Password       string   `json:"password,omitempty"`
	PasswordFile   string   `json:"password_file,omitempty"`
	CAFile         string   `json:"ca_file"`
	ServeFrom      string   `json:"serve_from,omitempty"`
	Reverse        *bool    `json:"reverse,omitempty"`
	MaxRetainedWAL pg.Bytes `json:"max_retained_wal,omitempty"`
	CutoverTimeout Duration `json:"cutover_timeout,omitempty"`
	LeaveBehind    []string `json:"leave_behind,omitempty"`
}

// The message and the remedy for an origin block.
const (
	OriginRemoved = "migrations were removed after ram 0.2"
	OriginRemedy  = "remove the origin block, and copy the database with pg_dump or a subscription; " +
		"end a migration that is in progress with ram 0.2"
)
