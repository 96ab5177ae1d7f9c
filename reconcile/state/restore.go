package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state/promotion"
	"github.com/ramhq/ram/spec"
)

// RestoreSource is a backup and a target up to which it is recovered.
type RestoreSource struct {
	// Repository is the name of a repository in the spec.
	Repository string `json:"repository"`
	// Backup is the ID of a backup, or BackupLatest.
	Backup string         `json:"backup"`
	Target RecoveryTarget `json:"target,omitzero"`
	// PointLSN is the position that Target.RestorePoint had at the time of the request, since its name can be reused.
	// Zero selects the latest restore point of that name.
	PointLSN pg.LSN `json:"point_lsn,omitempty"`
	// Timeline is the timeline to recover along, if the cluster has since abandoned it. Zero selects the newest
	// timeline.
	Timeline pg.Timeline `json:"timeline,omitempty"`
	// ArchivedUpTo is the last WAL position of the previous primary, which must be archived before the restore can
	// begin. If it is zero, the restore does not wait.
	ArchivedUpTo pg.LSN `json:"archived_up_to,omitempty"`
	// AcceptGap is the first missing file of a gap in the archive. A restore without a target may end at that gap, and
	// is rejected at any other.
	AcceptGap string `json:"accept_gap,omitempty"`
	// UndoBackup becomes PastRestore.UndoBackup.
	UndoBackup string `json:"undo_backup,omitempty"`
	// FullCopy is Data.FullCopy for the copies that a restore of the cluster stages.
	FullCopy bool `json:"full_copy,omitempty"`
	// IfExists allows a new cluster to be initialized if the repository has no backup.
	IfExists bool `json:"if_exists,omitempty"`
}

// IncludesLatestWrites reports whether the target is the end of an archive to which the primary still adds WAL.
func (s RestoreSource) IncludesLatestWrites() bool {
	return s.Target == RecoveryTarget{} && s.ArchivedUpTo != 0
}

// BackupLatest selects the latest backup from which the target can be reached.
const BackupLatest = "latest"

// RecoveryTarget is the point at which recovery stops. At most one field is set. The zero RecoveryTarget is the end of
// the archived WAL.
//
// See https://www.postgresql.org/docs/current/continuous-archiving.html.
type RecoveryTarget struct {
	Time time.Time `json:"time,omitzero"`
	LSN  pg.LSN    `json:"lsn,omitempty"`
	// RestorePoint is a named restore point.
	RestorePoint string `json:"restore_point,omitempty"`
	// Immediate selects the end of the backup itself, which needs no archived WAL.
	Immediate bool `json:"immediate,omitempty"`
}

// IsMoment reports whether the target refers to the data that the cluster had at a time, on whichever timeline.
func (t RecoveryTarget) IsMoment() bool { return !t.Time.IsZero() || t.RestorePoint != "" }

// String describes the target.
func (t RecoveryTarget) String() string {
	switch {
	case !t.Time.IsZero():
		return t.Time.UTC().Format(time.RFC3339Nano)
	case t.LSN != 0:
		return "LSN " + t.LSN.String()
	case t.RestorePoint != "":
		return "restore point " + t.RestorePoint
	case t.Immediate:
		return "the end of the backup"
	}
	return "the end of the archive"
}

// ResetCluster begins a term in which the cluster continues with different data. It cancels a failover in progress.
type ResetCluster struct {
	// Term is the term in which the command was computed.
	Term    uint64 `json:"term"`
	Primary string `json:"primary"`
	// Grounds are those of a restore or a major upgrade, such as StagedCopy. Evidence concerns Primary. Fence is needed
	// only for FallbackData.
	Grounds  promotion.Grounds `json:"grounds"`
	Evidence DataEvidence      `json:"evidence,omitzero"`
	Fence    *FenceEvidence    `json:"fence,omitempty"`
	// MinGeneration replaces Record.MinGeneration.
	MinGeneration uint64 `json:"min_generation,omitempty"`
	// Timeline is the timeline that the primary begins; zero if it continues its own.
	Timeline pg.Timeline `json:"timeline,omitempty"`
	// Sync replaces Record.Sync.
	Sync SyncState `json:"sync,omitzero"`
	// DiscardSlots is the reason why the logical slots are discarded; empty if they stay.
	DiscardSlots string `json:"discard_slots,omitempty"`
}

// reset implements ResetCluster, which may be nil. The caller has checked its grounds.
func (r *Record) reset(at time.Time, cmd *ResetCluster) error {
	if cmd == nil {
		return nil
	}
	if cmd.Term != r.Term {
		return fmt.Errorf("%w: this was decided in term %d, and the cluster is in term %d", ErrStale, cmd.Term, r.Term)
	}
	r.Term++
	r.Primary = cmd.Primary
	r.Failover = nil
	r.MinGeneration = cmd.MinGeneration
	r.Timeline = max(r.Timeline, cmd.Timeline)
	// Witnesses that store WAL must confirm no more commits of the old data.
	r.sealWitnesses()
	r.Sync = cmd.Sync
	if cmd.DiscardSlots != "" {
		r.discardSlots(at, cmd.DiscardSlots)
	}
	return nil
}

// RestoreOperation is the kind of the operation that restores the cluster.
const RestoreOperation OperationKind = "restore"

// WithoutRestore returns the cluster state in which a takeover has ended a restore whose primary has not started, and
// a description of the effect. Without such a restore it returns r and an empty string. The fence is lifted without a
// new serial, so the caller must begin a failover before any node receives the result.
func (r *Record) WithoutRestore(at time.Time) (_ *Record, effect string) {
	restore := r.ActiveOperation(RestoreOperation)
	if restore == nil {
		return r, ""
	}
	// A restore can be canceled until its commit, and then excludes failovers until it starts the primary.
	primaryStarted := !restore.Phase.Cancel && !restore.Phase.Locks.Excludes(ToFailOver)
	if primaryStarted {
		return r, ""
	}
	next := *r
	next.Operations = slices.Clone(r.Operations)
	op := next.findActive(func(o *Operation) bool { return o.Kind == RestoreOperation })
	outcome := OutcomeSuperseded
	effect = op.Title() + " is committed, so the takeover continues with the restored data"
	if op.Phase.Cancel {
		outcome = OutcomeCanceled
		effect = op.Title() + " is canceled by the takeover, and has changed no data"
	}
	op.apply(at, OperationUpdate{Outcome: outcome, Message: effect})
	if a := r.Assignments[r.Primary]; a.Fenced() {
		// The fence, which keeps the primary stopped, gives way to the ordinary task, or that of a major upgrade.
		a.Task = r.UpgradeTask()
		next.Assignments = withEntry(r.Assignments, a.Node, a)
	}
	return &next, effect
}

// Restored describes a restore that is being committed.
type Restored struct {
	Source RestoreSource `json:"source"`
	// History is that of the restored data.
	History pg.TimelineHistory `json:"history,omitzero"`
}

// PastRestore is a restore of the cluster that was committed at the time Restored.
type PastRestore struct {
	Restored time.Time   `json:"restored"`
	SystemID pg.SystemID `json:"system_id,omitempty"`
	// UndoBackup is the ID of the backup from which the data before the restore can be recovered; empty if there was
	// none. Retention keeps it and its WAL for UndoDays.
	UndoBackup string `json:"undo_backup,omitempty"`
}

// UndoDays is the number of days for which a restore can at least be reversed.
const UndoDays = 7

// RestoredSince reports whether the cluster's current system has been restored after a time.
func (r *Record) RestoredSince(at time.Time) bool {
	return slices.ContainsFunc(r.PastRestores, func(p PastRestore) bool {
		return p.SystemID == r.SystemID && p.Restored.After(at)
	})
}

// PredatesRestore reports whether a data directory predates the last restore of the cluster. Such a directory is
// unusable, even if it has more WAL.
func (r *Record) PredatesRestore(d pg.DataDirectory) bool {
	return d.State == pg.DirCluster && d.Generation < r.MinGeneration
}

// DataPredateRestore is the reason given for a node whose data directory predates the last restore.
const DataPredateRestore = "its data is from before the last restore of the cluster"

// recordRestore adds a restore to PastRestores. It also updates the catalogs, because it may be days before a job reads
// the repository again. Later restore points remain, because another restore can reach them.
func (r *Record) recordRestore(at time.Time, done Restored) {
	r.PastRestores = appendBounded(r.PastRestores, maxRestorePoints, PastRestore{
		Restored: at, SystemID: r.SystemID, UndoBackup: done.Source.UndoBackup,
	})
	for name, c := range r.Catalogs {
		c.Backups = markAbandoned(c.Backups, done.History)
		r.setCatalog(name, c)
	}
}

// markAbandoned returns a copy of backups in which exactly those are marked that are outside the cluster's history.
func markAbandoned(backups []CatalogBackup, history pg.TimelineHistory) []CatalogBackup {
	return mapped(backups, func(b CatalogBackup) CatalogBackup {
		if !b.OtherSystem && b.Timeline != 0 { // a damaged entry has no timeline
			b.OnAbandonedTimeline = !history.Contains(b.Timeline, b.StopLSN)
		}
		return b
	})
}

// BootstrapSource returns the backup from which the spec creates the cluster; nil for initdb.
func BootstrapSource(c *spec.Cluster) *RestoreSource {
	if c.Bootstrap == nil || c.Bootstrap.Restore == nil {
		return nil
	}
	b := c.Bootstrap.Restore
	source := &RestoreSource{Repository: b.Repository, Backup: b.Backup, IfExists: b.IfExists, AcceptGap: b.AcceptGap}
	// Without a target time, parsing fails and the target stays zero. nil requires an explicit time zone.
	if at, err := pg.ParseTimestamp(b.TargetTime, nil); err == nil {
		source.Target.Time = at
	}
	return source
}
