package spec

// Bootstrap selects the source of a new cluster's data. Without this block the cluster is initialized empty.
type Bootstrap struct {
	Restore  *Restore  `json:"restore,omitempty"`
	Existing *Existing `json:"existing,omitempty"`
}

// Restore is the backup from which the new cluster is initialized.
type Restore struct {
	// Repository is the name of the repository that holds the backup.
	Repository string `json:"repository"`
	// Backup is the ID of the backup.
	//
	// Allowed: "latest", an ID shown by ramctrl backup list
	Backup string `json:"backup"`
	// TargetTime is the target of point-in-time recovery, including a time zone.
	//
	// Allowed: RFC 3339, such as "2026-11-20T12:00:00Z", or any PostgreSQL output format for a timestamp with time zone
	//
	// Default: the end of the archived WAL
	TargetTime string `json:"target_time,omitempty"`
	// AcceptGap accepts the loss of all commits after a gap in the archived WAL. A restore without a target time is
	// rejected at any other gap.
	//
	// Allowed: the name of the first missing WAL file, as shown by the rejection
	AcceptGap string `json:"accept_gap,omitempty"`
	// IfExists initializes an empty cluster if the repository has no backup, so that one spec serves both the first
	// installation and a rebuild. A repository that cannot be read is an error, not an empty one. So is a backup in
	// another repository to which the spec writes.
	IfExists bool `json:"if_exists,omitempty"`
}

// Existing adopts a PostgreSQL cluster that is already running in the nodes' data directories. No data is copied; each
// server is restarted once, in place.
type Existing struct {
	// SystemIdentifier is the system identifier of the cluster, as shown by pg_controldata. A data directory with a
	// different identifier is not modified.
	SystemIdentifier string `json:"system_identifier"`
	// Superuser is the superuser role that PostgreSQL's system user can connect as on the Unix socket without a
	// password.
	Superuser string `json:"superuser"`
	// SwitchoverTo is the standby that becomes the primary during the adoption. By default the primary is restarted
	// in place, which is least disruptive for load balancers and for clients configured with a single address. The plan
	// shows the impact of either choice.
	//
	// Allowed: a promotable standby of the existing cluster
	//
	// Default: none; the primary does not change
	SwitchoverTo string `json:"switchover_to,omitempty"`
}
