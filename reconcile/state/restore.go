package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// RestoreSource is a backup and a target up to which it is recovered.
type RestoreSource struct {
	// Repository is the name of a repository in the spec.
	Repository string `json:"repository"`
	// Backup is the ID of a backup, or BackupLatest.
	Backup string         `json:"backup"`
	Target RecoveryTarget `json:"target,omitzero"`
	// Timeline is the timeline to recover along, if the cluster has abandoned it since. Zero is the
	// newest one.
	Timeline pg.Timeline `json:"timeline,omitempty"`
	// ArchivedUpTo is the last WAL position of the previous primary, which must be archived before
	// the restore can begin. Zero waits for nothing.
	ArchivedUpTo pg.LSN `json:"archived_up_to,omitempty"`
}

// BackupLatest stands for the latest backup from which the target can be reached.
const BackupLatest = "latest"

// RecoveryTarget is the point at which a recovery ends. At most one field is set. The zero
// RecoveryTarget is the end of all archived WAL.
type RecoveryTarget struct {
	Time time.Time `json:"time,omitzero"`
	LSN  pg.LSN    `json:"lsn,omitempty"`
	// RestorePoint is a named restore point.
	RestorePoint string `json:"restore_point,omitempty"`
	// Immediate stands for the end of the backup itself, which needs no archived WAL.
	Immediate bool `json:"immediate,omitempty"`
}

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

// ClusterRestore is a restore of the whole cluster that is in progress. One node is restored and
// becomes the primary; then the others copy it.
type ClusterRestore struct {
	Source RestoreSource `json:"source"`
	Node   string        `json:"node"`
	By     string        `json:"by"`
	At     time.Time     `json:"at"`
	// PreviousPrimary was the primary before the restore, and PreviousGenerations are the copies that
	// the nodes had. The cluster goes back to them if the restore is aborted.
	PreviousPrimary     string            `json:"previous_primary,omitempty"`
	PreviousGenerations map[string]uint64 `json:"previous_generations,omitempty"`
	// Timeline is the timeline that the cluster was on.
	Timeline pg.Timeline `json:"timeline,omitempty"`
	// MinGeneration is Record.MinGeneration from before the restore.
	MinGeneration uint64 `json:"min_generation,omitempty"`
}

// RestoreCluster begins a restore of the whole cluster, or aborts the one in progress.
type RestoreCluster struct {
	// Term is the record's term when this was decided.
	Term   uint64           `json:"term"`
	Abort  bool             `json:"abort,omitempty"`
	Begin  ClusterRestore   `json:"begin,omitzero"`
	Assign []NodeAssignment `json:"assign,omitempty"`
	// Generation is the lowest generation of data directories from after the restore.
	Generation uint64      `json:"generation,omitempty"`
	Timeline   pg.Timeline `json:"timeline,omitempty"`
}

func (r *Record) restoreCluster(at time.Time, by string, cmd RestoreCluster) error {
	if cmd.Term != r.Term {
		return fmt.Errorf("%w: the restore was decided in term %d, and the cluster is in term %d", ErrStale, cmd.Term, r.Term)
	}
	if (r.Restoring != nil) != cmd.Abort {
		return fmt.Errorf("%w: another restore has begun, or this one has ended", ErrStale)
	}
	for _, a := range cmd.Assign {
		if err := r.assign(a); err != nil {
			return err
		}
	}
	r.Term++
	r.Failover = nil
	if cmd.Abort {
		r.Primary = r.Restoring.PreviousPrimary
		r.addEvent(at, Event{
			Kind: EventRestore, Severity: Warning, Node: r.Primary,
			Message: "the restore was aborted: the cluster continues with the data from before it", Reason: "requested by " + by,
		})
		r.MinGeneration, r.Restoring = r.Restoring.MinGeneration, nil
		return nil
	}
	restore := cmd.Begin
	restore.By, restore.At, restore.MinGeneration = by, at, r.MinGeneration
	r.Restoring, r.Primary = &restore, restore.Node
	r.MinGeneration, r.Timeline = cmd.Generation, max(r.Timeline, cmd.Timeline)
	// The restore abandons the writes that earlier sync sets acknowledged, so those sets no longer
	// count.
	r.Sync = SyncState{}
	r.addEvent(at, Event{
		Kind: EventRestore, Severity: Warning, Node: restore.Node,
		Message: fmt.Sprintf("restoring the cluster on %s from %s to %s", restore.Node, restore.Source.Backup, restore.Source.Target),
		Reason:  "requested by " + by,
	})
	return nil
}

// PastRestore is a completed restore of the cluster. Until Restored, the cluster was on Timeline,
// which it left at LSN.
type PastRestore struct {
	LSN      pg.LSN      `json:"lsn"`
	Timeline pg.Timeline `json:"timeline,omitempty"`
	Restored time.Time   `json:"restored"`
}

// TimelineAt returns the timeline that the cluster was on at a given time, if a restore has abandoned
// it since. Zero stands for the newest timeline, and is also the result for the zero time.
func (r *Record) TimelineAt(at time.Time) pg.Timeline {
	for _, b := range r.PastRestores {
		if !at.IsZero() && at.Before(b.Restored) {
			return b.Timeline
		}
	}
	return 0
}

// PredatesRestore reports whether a data directory is from before the last restore of the cluster.
// Such a copy is useless, even if it has more WAL.
func (r *Record) PredatesRestore(d pg.DataDirectory) bool {
	return d.State == pg.DirCluster && d.Generation < r.MinGeneration
}

// DataPredateRestore is why a node with such a data directory cannot be used.
const DataPredateRestore = "its data is from before the last restore of the cluster"

// endRestore ends the restore of the cluster. It removes the restore points on the abandoned
// timeline, which no recovery reaches any more.
func (r *Record) endRestore(at time.Time, switchPoint pg.LSN) {
	if r.Restoring == nil {
		return
	}
	node, target := r.Restoring.Node, r.Restoring.Source.Target.Time
	r.PastRestores = appendBounded(r.PastRestores, maxRestorePoints, PastRestore{LSN: switchPoint, Timeline: r.Restoring.Timeline, Restored: at})
	r.RestorePoints = slices.DeleteFunc(slices.Clone(r.RestorePoints), func(p RestorePoint) bool {
		return p.LSN > switchPoint || !target.IsZero() && p.At.After(target)
	})
	r.markAbandonedBackups(switchPoint)
	r.Restoring = nil
	r.addEvent(at, Event{
		Kind: EventRestore, Severity: Info, Node: node,
		Message: fmt.Sprintf("node %s has been restored and accepts writes; the other nodes are copied from it", node),
		Reason:  "the previous data directory is kept beside the new one",
	})
}

// markAbandonedBackups updates the catalogs at the end of a restore, because no job may read the repository for days:
// backups that end after the switch point are abandoned, and the restored one is not.
func (r *Record) markAbandonedBackups(switchPoint pg.LSN) {
	if switchPoint <= 1 {
		return // the restored node did not report it
	}
	for name, c := range r.Catalogs {
		c.Backups = slices.Clone(c.Backups)
		for i, b := range c.Backups {
			restored := b.ID == r.Restoring.Source.Backup
			c.Backups[i].OnAbandonedTimeline = !restored && (b.OnAbandonedTimeline || b.StopLSN > switchPoint)
		}
		r.Catalogs = withEntry(r.Catalogs, name, c)
	}
}

// BootstrapSource returns the backup from which the spec creates the cluster; nil for initdb.
func BootstrapSource(c *spec.Cluster) *RestoreSource {
	if c.Bootstrap == nil || c.Bootstrap.Restore == nil {
		return nil
	}
	b := c.Bootstrap.Restore
	source := &RestoreSource{Repository: b.Repository, Backup: b.Backup}
	if at, err := pg.ParseTimestamp(b.TargetTime, nil); err == nil {
		source.Target.Time = at
	}
	return source
}
