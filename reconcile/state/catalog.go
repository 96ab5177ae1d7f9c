package state

import (
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// Catalog lists the contents of a repository when it was last read.
type Catalog struct {
	At      time.Time       `json:"at"`
	Backups []CatalogBackup `json:"backups"`
}

// UnusableBackup is the reason why a node cannot restore a backup.
type UnusableBackup struct {
	Reason string `json:"reason"`
	// Unauthenticated is set if the node has the key, but the backup is not authenticated with it. This happens after
	// an upgrade from a version that did not authenticate backups, and when a repository gets its first key.
	Unauthenticated bool `json:"unauthenticated,omitempty"`
}

// RebuildProblem is the reason why the present state of the cluster could not be rebuilt from the repository of its
// archive, or from one of copy_to.
type RebuildProblem struct {
	// Copy names the repository if it is one of copy_to.
	Copy   string `json:"copy,omitempty"`
	Reason string `json:"reason"`
	// NoBackup is set if the cluster awaits its first backup.
	NoBackup bool `json:"no_backup,omitempty"`
}

// Newest returns the newest backup in the catalog from which the cluster can be restored; ok is false if there is none.
func (c Catalog) Newest() (newest CatalogBackup, ok bool) {
	for _, b := range c.Backups {
		if !b.Useful() {
			continue
		}
		if !ok || b.Finished.After(newest.Finished) {
			newest, ok = b, true
		}
	}
	return newest, ok
}

// forgetRepositories drops what is known about the repositories that the next spec removes or moves to another URL.
func (r *Record) forgetRepositories(next *spec.Cluster) {
	gone := func(name string) bool {
		return RepositoryURL(next, name) == "" || RepositoryURL(next, name) != RepositoryURL(r.Spec, name)
	}
	r.Catalogs = maps.Clone(r.Catalogs)
	maps.DeleteFunc(r.Catalogs, func(name string, _ Catalog) bool { return gone(name) })
	r.Surveys = maps.Clone(r.Surveys)
	maps.DeleteFunc(r.Surveys, func(name string, _ Survey) bool { return gone(name) })
	if gone(r.SourceRepository) {
		r.SourceRepository = ""
	}
}

// RepositoryURL returns the URL of the named repository, or an empty string if c is nil or has none of that name.
func RepositoryURL(c *spec.Cluster, name string) string {
	if c == nil {
		return ""
	}
	for _, r := range c.Repositories {
		if r.Name == name {
			return r.URL
		}
	}
	return ""
}

// CatalogBackup holds the attributes of a backup on which decisions depend.
type CatalogBackup struct {
	ID       string      `json:"id"`
	Name     string      `json:"name"`
	Node     string      `json:"node,omitempty"`
	Started  time.Time   `json:"started"`
	Finished time.Time   `json:"finished"`
	Timeline pg.Timeline `json:"timeline"`
	StartLSN pg.LSN      `json:"start_lsn"`
	StopLSN  pg.LSN      `json:"stop_lsn"`
	Size     pg.Bytes    `json:"size"`
	Stored   pg.Bytes    `json:"stored"`
	// Added is the size by which the backup enlarged the repository. Stored also includes the objects that it shares.
	Added pg.Bytes `json:"added,omitempty"`
	// Method is how the backup found the blocks to store: "full", "pages" or "summaries".
	Method string `json:"method,omitempty"`
	// SystemID is the system identifier of the backup, and Major its major version of PostgreSQL.
	SystemID pg.SystemID `json:"system_id,omitempty"`
	Major    int         `json:"major,omitempty"`
	// OtherSystem is set if the cluster has another system identifier: the backup was taken before a major upgrade, or
	// after an upgrade that was later rolled back. Such a backup can only be restored into a new cluster.
	OtherSystem bool `json:"other_system,omitempty"`
	// RollbackPossible is set if the backup is from before a major upgrade that has not been finalized.
	RollbackPossible bool `json:"rollback_possible,omitempty"`
	// KeepUntil is the time before which the backup is not deleted; zero unless an operator has set one.
	KeepUntil time.Time `json:"keep_until,omitzero"`
	// UndoUntil is the time until which the backup and its WAL are kept, so that a restore can be reversed; zero for a
	// backup that is not a PastRestore.UndoBackup.
	UndoUntil time.Time `json:"undo_until,omitzero"`
	// Standalone is set if retention no longer keeps the archived WAL after the backup, which can therefore be restored
	// only to its end.
	Standalone bool `json:"standalone,omitempty"`
	// VerifiedAt is when the backup was last restored successfully as a test; zero for never.
	VerifiedAt time.Time `json:"verified_at,omitzero"`
	// FetchRate and ReplayRate are the bytes of files and of WAL that this test restored per second; zero if unknown.
	FetchRate  pg.Bytes `json:"fetch_rate,omitempty"`
	ReplayRate pg.Bytes `json:"replay_rate,omitempty"`
	// Invalid is why the backup cannot be restored; empty if no reason is known.
	Invalid string `json:"invalid,omitempty"`
	// UnsupportedFormat is set if this version of ram cannot read the backup's format. Such a backup never expires.
	UnsupportedFormat bool `json:"unsupported_format,omitempty"`
	// DatabaseDamage is the damage that a restore test found in the database, such as an index that does not match its
	// table. The backup itself is intact, and can be restored.
	DatabaseDamage string `json:"database_damage,omitempty"`
	// OnAbandonedTimeline is set if the cluster was restored to a point before this backup, which therefore belongs to
	// the abandoned history.
	OnAbandonedTimeline bool `json:"on_abandoned_timeline,omitempty"`
	// Unauthenticated is set if the repository has a key, but the backup is not authenticated with it. It is restored
	// only if the spec allows that and an operator names the backup.
	Unauthenticated bool `json:"unauthenticated,omitempty"`
}

// RepairDatabase is the advice for a CatalogBackup.DatabaseDamage.
const RepairDatabase = "repair the running database, an index with REINDEX, and then take and verify a new backup"

// Useful reports whether the cluster can be restored from a backup: it is not known to be invalid, it is authenticated,
// it has the cluster's system identifier, and it is not on a timeline that a restore has abandoned.
func (b CatalogBackup) Useful() bool {
	return b.Invalid == "" && !b.OnAbandonedTimeline && !b.Unauthenticated && !b.OtherSystem
}

// RelativeTo returns b with OtherSystem, RollbackPossible and UndoUntil set for a cluster state.
func (b CatalogBackup) RelativeTo(r *Record) CatalogBackup {
	b.OtherSystem = b.SystemID != 0 && r.SystemID != 0 && b.SystemID != r.SystemID
	b.RollbackPossible = b.OtherSystem && r.Upgrade != nil && b.SystemID == r.Upgrade.From.ID
	if past, ok := findLast(r.PastRestores, func(p PastRestore) bool { return p.UndoBackup == b.ID }); ok {
		b.UndoUntil = past.Restored.AddDate(0, 0, UndoDays)
	}
	return b
}

// setCatalog stores the catalog of a repository, with the backups of other systems marked.
func (r *Record) setCatalog(repository string, c Catalog) {
	c.Backups = mapped(c.Backups, func(b CatalogBackup) CatalogBackup { return b.RelativeTo(r) })
	r.Catalogs = withEntry(r.Catalogs, repository, c)
}

// catalogAfter returns the catalog to store when a job ends that has listed its repository.
//
// Concurrent jobs may end in another order than they have listed the repository. The job that ends later therefore
// contributes only its own part: a verification its findings, and a holder of LockCatalog the rest. Otherwise a new backup
// could leave the catalog, and retention could delete the newest verified backup (S7).
func (r *Record) catalogAfter(job Job, listed Catalog) Catalog {
	stored, exists := r.Catalogs[job.Repository]
	ranAlone := r.Format < concurrentVerifyFormat || stored.At.Equal(job.CatalogAt)
	if !exists || ranAlone {
		return listed
	}
	if job.Kind == JobVerify {
		return Catalog{At: listed.At, Backups: withFindings(stored.Backups, r.currentFindings(job, listed.Backups))}
	}
	return Catalog{At: listed.At, Backups: withFindings(listed.Backups, stored.Backups)}
}

// currentFindings returns the backups in a verification's listing whose findings may replace those of the cluster state.
func (r *Record) currentFindings(verification Job, listed []CatalogBackup) []CatalogBackup {
	endedMeanwhile := func(o Operation) bool {
		return o.verifiesIn(verification.Repository) && !o.InProgress() && !o.Finished.Before(verification.Started)
	}
	if !slices.ContainsFunc(r.Operations, endedMeanwhile) {
		return listed
	}
	// The listing may lack the findings of that other verification. Damage counts even so, until the next listing.
	return slices.DeleteFunc(slices.Clone(listed), func(b CatalogBackup) bool {
		return b.ID != verification.Backup && b.Invalid == ""
	})
}

// withFindings returns backups with the results of verifications as in verified. It does not modify its arguments.
func withFindings(backups, verified []CatalogBackup) []CatalogBackup {
	return mapped(backups, func(b CatalogBackup) CatalogBackup {
		i := slices.IndexFunc(verified, func(v CatalogBackup) bool { return v.ID == b.ID })
		if i < 0 {
			return b
		}
		b.VerifiedAt = verified[i].VerifiedAt
		b.FetchRate = verified[i].FetchRate
		b.ReplayRate = verified[i].ReplayRate
		b.Invalid = verified[i].Invalid
		b.DatabaseDamage = verified[i].DatabaseDamage
		return b
	})
}

// DescribeMethod returns CatalogBackup.Method in words.
func DescribeMethod(method string) string {
	switch method {
	case "pages":
		return "incremental, by comparing pages"
	case "summaries":
		return "incremental, by WAL summaries"
	}
	return "full"
}

// RestorePoint is a named point in the WAL, as written by pg_create_restore_point.
type RestorePoint struct {
	Name     string      `json:"name"`
	Timeline pg.Timeline `json:"timeline,omitempty"`
	LSN      pg.LSN      `json:"lsn"`
	// At is when the restore point was recorded, a moment after it was written.
	At time.Time `json:"at"`
	// SystemID identifies the system whose WAL has the restore point.
	SystemID pg.SystemID `json:"system_id,omitempty"`
}

// FindRestorePoint returns the latest restore point with a name in the WAL of the cluster's current system.
func (r *Record) FindRestorePoint(name string) (RestorePoint, bool) {
	return findLast(r.RestorePoints, func(p RestorePoint) bool { return p.Name == name && p.SystemID == r.SystemID })
}

// maxRestorePoints limits the restore points and past restores in the cluster state.
const maxRestorePoints = 200
