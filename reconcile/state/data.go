package state

import (
	"errors"
	"fmt"

	"github.com/ramhq/ram/pg"
)

// Data is the desired state of a node's data directory.
type Data struct {
	// Generation is the required generation. A directory that is missing or has a lower one is created from Source.
	Generation uint64     `json:"generation,omitempty"`
	Source     DataSource `json:"source,omitzero"`
	Origin     Provenance `json:"origin,omitzero"`
	State      DataState  `json:"state,omitempty"`
	// CascadeTimeline is the primary's timeline at the time when the node was assigned another standby as its upstream.
	// It is zero once the node's WAL is known to be the primary's again. See Assignment.HasUnverifiedTimeline.
	CascadeTimeline pg.Timeline `json:"cascade_timeline,omitempty"`

	// The remaining fields concern the directory that is replaced.

	// FullCopy is set if the new directory must not reuse its blocks.
	FullCopy bool `json:"full_copy,omitempty"`
	// KeepOldCopy is set if it is kept permanently.
	KeepOldCopy bool `json:"keep_old_copy,omitempty"`
	// Replaces is the kind of directory that may be replaced.
	Replaces Replaced `json:"replaces,omitempty"`
	// MovedFrom is its path, if that differs from Server.DataDir; an empty string denotes the default location. It is
	// removed once the clone in the new location works. MovedFrom is nil if the data has not moved.
	MovedFrom *string `json:"moved_from,omitempty"`
}

// DataState is the relation of a data directory to the commits that its node has acknowledged.
type DataState string

const (
	// DataComplete has all of those commits.
	DataComplete DataState = ""
	// DataCatchingUp may lack some, so the node's promise counts towards no sync set (S2). It is the state of a standby
	// that was restored from a backup or adopted late, or had damaged WAL, until it has caught up with the
	// primary.
	DataCatchingUp DataState = "catching-up"
	// DataSpooled has them only together with the node's spool, from which PostgreSQL streams. The node gives no promise.
	DataSpooled DataState = "spooled"
)

// Spooled reports whether the state is DataSpooled.
func (d Data) Spooled() bool { return d.State == DataSpooled }

// CatchingUp reports whether the state is DataCatchingUp.
func (d Data) CatchingUp() bool { return d.State == DataCatchingUp }

// Replaced is the kind of directory that a new generation may replace.
type Replaced string

const (
	// ReplacesOwn replaces only a directory that this node's ramd has used. A copied one (DataDirectory.Copied) may
	// have writes that an operator needs, so the agent waits for the leader's decision.
	ReplacesOwn Replaced = ""
	// ReplacesCopied also replaces a copied directory, which is then kept under another name.
	ReplacesCopied Replaced = "pre-seeded"
)

// DescribeCopiedData returns the problem of a standby whose data directory was replaced by a copy, with the remedy.
func DescribeCopiedData(node string) string {
	return "its data directory is a copy that ramd did not create, and ram no longer uses such copies: run ramctrl " +
		"nodes reinit " + node + ", which keeps it under another name, and reuses its blocks with --from backup"
}

func (d Data) validate(duty DutyKind) error {
	switch d.State {
	case DataComplete, DataCatchingUp:
	case DataSpooled:
		if duty != DutyFollow && duty != DutyDetach {
			return fmt.Errorf("the data state %s is not valid with the duty %s", d.State, duty)
		}
	default:
		return fmt.Errorf("unknown data state %q", d.State)
	}
	if d.Replaces != ReplacesOwn && d.Replaces != ReplacesCopied {
		return fmt.Errorf("unknown kind of replaced directory %q", d.Replaces)
	}
	return errors.Join(d.Source.validate(duty), d.Origin.validate())
}

// DataSourceKind names one of the states of a DataSource.
type DataSourceKind string

const (
	// FromCluster clones a standby from its upstream, and runs initdb for the first primary. No other primary can replace
	// its data.
	FromCluster DataSourceKind = ""
	// FromBackup restores a backup. The first primary of a cluster is recovered up to a target; a standby continues from
	// the backup by following its upstream.
	FromBackup DataSourceKind = "backup"
	// FromStaged uses the copy that the node has staged for a restore of the cluster, which has been committed.
	FromStaged DataSourceKind = "staged"
)

// DataSource determines how a data directory is created. The zero DataSource is FromCluster.
type DataSource struct {
	Kind DataSourceKind `json:"kind,omitempty"`
	// Restore is set for FromBackup.
	Restore *RestoreSource `json:"restore,omitempty"`
	// Staged is the ID of the operation, and Branch the promotion of the committed copy, for FromStaged.
	Staged uint64       `json:"staged,omitempty"`
	Branch StagedBranch `json:"branch,omitzero"`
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
	case FromStaged:
		if duty != DutyPrimary && duty != DutyDetach {
			return fmt.Errorf("the data source %s is not valid with the duty %s", s.Kind, duty)
		}
	default:
		return fmt.Errorf("unknown data source %q", s.Kind)
	}
	staged := s.Kind == FromStaged
	namesOperation := s.Staged != 0
	namesBranch := s.Branch.ID != ""
	if staged != namesOperation || staged != namesBranch {
		return fmt.Errorf("the data source %q must name an operation and a branch if and only if it uses a staged copy", s.Kind)
	}
	if (s.Kind == FromBackup) != (s.Restore != nil) {
		return fmt.Errorf("the data source %q must name a backup if and only if it restores one", s.Kind)
	}
	return nil
}

// Restore returns the backup from which the data directory is created, or nil. The caller must not modify it.
func (a Assignment) Restore() *RestoreSource { return a.Data.Source.Restore }
