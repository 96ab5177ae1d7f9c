package pg

// PrimaryOnly is the state of a running primary that is not replicated to its standbys. It is lost in a switchover or
// failover, and most of it also in a restart.
type PrimaryOnly struct {
	// Databases lists the databases that have such objects or could not be queried, sorted by name.
	Databases []PrimaryOnlyObjects `json:"databases,omitempty"`
	// ListeningSessions is the number of sessions whose latest statement is LISTEN. PostgreSQL does not expose other
	// listening sessions.
	ListeningSessions int `json:"listening_sessions,omitempty"`
	// LockingSessions is the number of sessions that hold advisory locks.
	LockingSessions int `json:"locking_sessions,omitempty"`
	// Problem is the error that prevented the check; empty on success.
	Problem string `json:"problem,omitempty"`
}

// PrimaryOnlyObjects are the objects in one database whose content is not replicated.
type PrimaryOnlyObjects struct {
	Database string `json:"database"`
	// UnloggedTables are sorted by decreasing size. Their contents survive a clean shutdown.
	UnloggedTables []UnloggedTable `json:"unlogged_tables,omitempty"`
	// TemporaryObjects is the number of temporary tables, views and sequences.
	TemporaryObjects int `json:"temporary_objects,omitempty"`
	// Problem is the error that prevented the check of this database; empty on success.
	Problem string `json:"problem,omitempty"`
}

// UnloggedTable is a table whose changes are not written to WAL.
type UnloggedTable struct {
	// Name is schema-qualified, and quoted where SQL requires it.
	Name string `json:"name"`
	// Size excludes indexes. It is zero if unknown because the table is locked.
	Size Bytes `json:"size,omitempty"`
}
