package pg

// UnreplicatedSpace is the size of the files that a server's clients create without WAL. Standbys lack these files, and
// get their own when they are promoted and receive the same clients.
type UnreplicatedSpace struct {
	// Temporary is for temporary files, such as those of sorts, and for temporary tables.
	Temporary Bytes `json:"temporary,omitempty"`
	// Unlogged is for unlogged tables and their indexes.
	Unlogged Bytes `json:"unlogged,omitempty"`
	// Spilled is for the transactions that logical decoding has spilled to disk.
	Spilled Bytes `json:"spilled,omitempty"`
}

// Total returns the sum of all fields.
func (s UnreplicatedSpace) Total() Bytes { return s.Temporary + s.Unlogged + s.Spilled }

// TemporaryUser is a session, and the size of its temporary files and tables.
type TemporaryUser struct {
	PID      int    `json:"pid"`
	User     string `json:"user"`
	Database string `json:"database"`
	Size     Bytes  `json:"size"`
}
