package state

import "fmt"

// Data is the desired state of a node's data directory.
type Data struct {
	// Generation is the required generation. A directory that is missing or has a lower one is created from Source.
	Generation uint64     `json:"generation,omitempty"`
	Source     DataSource `json:"source,omitzero"`
	// CatchingUp is set for a standby that was restored from a backup or had damaged WAL, until it has caught up with
	// the primary. See Candidate.CatchingUp.
	CatchingUp bool `json:"catching_up,omitempty"`

	// The remaining fields concern the directory that is replaced.

	// FullCopy is set if the new directory must not reuse its blocks.
	FullCopy bool `json:"full_copy,omitempty"`
	// KeepOldCopy is set if a restore of the cluster replaces it. It is kept permanently, and if its server is a primary,
	// that server archives its last WAL even without a lease.
	KeepOldCopy bool `json:"keep_old_copy,omitempty"`
	// ReplacesCopy is set if it may be a pre-seeded directory (DataDirectory.Copied).
	ReplacesCopy bool `json:"replaces_copy,omitempty"`
	// MovedFrom is its path, if that differs from Server.DataDir; an empty string denotes the default location. It is
	// removed once the clone in the new location works. MovedFrom is nil if the data has not moved.
	MovedFrom *string `json:"moved_from,omitempty"`
}

// DataSourceKind names one of the states of a DataSource.
type DataSourceKind string

const (
	// FromCluster clones a standby from its upstream, and runs initdb for the first primary. No other primary can replace
	// its data.
	FromCluster DataSourceKind = ""
	// FromBackup restores a backup. A primary is recovered up to a target; a standby continues from the backup by
	// following its upstream.
	FromBackup DataSourceKind = "backup"
	// FromBackupDeferred precedes FromBackup on a primary, until the previous primary has archived its last WAL.
	FromBackupDeferred DataSourceKind = "backup-deferred"
	// FromBackupCanceled stops the restore of a primary. It has no effect once the restored data is in place.
	FromBackupCanceled DataSourceKind = "backup-canceled"
)

// DataSource determines how a data directory is created. The zero DataSource is FromCluster.
type DataSource struct {
	Kind DataSourceKind `json:"kind,omitempty"`
	// Restore is nil for FromCluster, and required for the other kinds.
	Restore *RestoreSource `json:"restore,omitempty"`
}

// RestoreFrom returns FromBackup with a source, or FromCluster if source is nil.
func RestoreFrom(source *RestoreSource) DataSource {
	if source == nil {
		return DataSource{}
	}
	return DataSource{Kind: FromBackup, Restore: source}
}

func (s DataSource) validate(duty DutyKind) error {
	switch s.Kind {
	case FromCluster, FromBackup:
	case FromBackupDeferred, FromBackupCanceled:
		if duty != DutyPrimary {
			return fmt.Errorf("the data source %s is not valid with the duty %s", s.Kind, duty)
		}
	default:
		return fmt.Errorf("unknown data source %q", s.Kind)
	}
	if (s.Kind == FromCluster) != (s.Restore == nil) {
		return fmt.Errorf("the data source %q must name a backup if and only if it restores one", s.Kind)
	}
	return nil
}

// Restore returns the backup from which the data directory is created, or nil. The caller must not modify it.
func (a Assignment) Restore() *RestoreSource { return a.Data.Source.Restore }
