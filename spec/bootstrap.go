package spec

// Bootstrap says where the data of a new cluster comes from. Without this block the cluster begins empty.
type Bootstrap struct {
	Restore  *Restore  `json:"restore,omitempty"`
	Existing *Existing `json:"existing,omitempty"`
}

// Restore is the backup that the new cluster starts from.
type Restore struct {
	// Repository is the name of the repository that holds the backup.
	Repository string `json:"repository"`
	// Backup is the identifier of the backup.
	//
	// Allowed: "latest", an identifier that ramctrl backup list shows
	Backup string `json:"backup"`
	// TargetTime is the point in time to recover to, with its zone.
	//
	// Allowed: RFC 3339, such as "2026-11-20T12:00:00Z", and any form in which PostgreSQL prints a time with its zone
	//
	// Default: the end of the archived WAL
	TargetTime string `json:"target_time,omitempty"`
	// IfExists initializes an empty cluster if the repository has no backup, so that one spec serves both the first
	// installation and a rebuild. A repository that cannot be read is an error, not an empty one.
	IfExists bool `json:"if_exists,omitempty"`
}

// Existing says that the data directories of the nodes hold a running PostgreSQL cluster already. ram takes it over
// without copying it: each server is restarted once, in place.
type Existing struct {
	// SystemIdentifier is the system identifier of that cluster, which pg_controldata shows. Data with another one
	// are not touched.
	SystemIdentifier string `json:"system_identifier"`
	// Superuser is the role as which PostgreSQL's system user can log in on the Unix socket without a password.
	Superuser string `json:"superuser"`
	// SwitchoverTo is a standby that becomes the primary when the present one is taken over. By default the primary is restarted
	// in place, which clients with one address and load balancers notice least. The plan says what either costs.
	//
	// Allowed: a node that is a standby of that cluster and can become primary
	//
	// Default: no node; the primary stays where it is
	SwitchoverTo string `json:"switchover_to,omitempty"`
}
