package repositories

import (
	"context"
	"errors"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/audit"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// Restorable describes what can be restored from a repository.
type Restorable struct {
	// Survey has the damage.
	state.Survey
	// Periods has the periods of all systems. Set.Survey omits them.
	Periods []Period
	// Rebuild is the reason why a new cluster could not be restored to the present, or nil.
	Rebuild error
}

// ErrNoBackup is a value of Restorable.Rebuild.
var ErrNoBackup = errors.New("it has no backup yet")

// maxDamage limits the damage of each severity in a survey, which is stored in the cluster state.
const maxDamage = 20

// Survey lists all systems of an open repository, and combines that with the recorded results of verifications. It reads
// no segments and no packs. uploads describes the WAL of the cluster's own system. Survey returns an error if the
// repository is unavailable, which shows nothing about its content.
func (s Set) Survey(ctx context.Context, name string, r *backup.Repository, uploads wal.Uploads) (Restorable, error) {
	return s.survey(ctx, name, r, surveyor{uploads: uploads})
}

// Restorable is like Survey, but also returns the periods, for which it reads the segments at their ends.
func (s Set) Restorable(ctx context.Context, name string, r *backup.Repository, uploads wal.Uploads) (Restorable, error) {
	return s.survey(ctx, name, r, surveyor{uploads: uploads, withPeriods: true})
}

// surveyor collects the result of Set.Survey or Set.Restorable.
type surveyor struct {
	uploads     wal.Uploads
	withPeriods bool

	rec    *state.Record
	listed []Listed // the backups of all systems
	found  Restorable
}

// survey implements Survey and Restorable.
func (s Set) survey(ctx context.Context, name string, r *backup.Repository, v surveyor) (_ Restorable, err error) {
	v.rec = s.Record()
	// addSystem replaces this value if the cluster's own system has a backup.
	v.found.Rebuild = ErrNoBackup
	v.found.CatalogAt = v.rec.Catalogs[name].At
	if v.listed, err = s.List(ctx, name, r); err != nil {
		return v.found, err
	}
	v.addVanished(name)
	if len(v.listed) > 0 {
		systems, err := r.Systems(ctx)
		if err != nil {
			return v.found, err
		}
		for _, system := range systems {
			if err := v.addSystem(ctx, system); err != nil {
				return v.found, err
			}
		}
	}
	v.found.NeedsBackup = v.found.backupWouldHelp()
	return v.found, nil
}

// backupWouldHelp reports whether a backup job would make more of the cluster's history restorable.
func (r Restorable) backupWouldHelp() bool {
	// Damage prevents a restore to the present, and a new backup would not depend on the damaged objects.
	if r.Rebuild != nil && len(r.Damage) > 0 {
		return true
	}
	// A backup job also stores damaged history files again.
	return slices.ContainsFunc(r.Damage, func(d state.Damage) bool {
		f, err := pg.ParseWALFile(d.Object)
		isHistory := err == nil && f.Kind == pg.TimelineHistoryFile
		return isHistory && !d.Minor
	})
}

// RecordDamage reads the suspects of o again after a restore has failed on them, and records their damage as a
// verification would. It returns an error if the cluster may not write to the repository.
func (s Set) RecordDamage(ctx context.Context, name string, o audit.Options) error {
	r, err := s.OpenForWriting(ctx, name)
	if err != nil {
		return err
	}
	defer r.Close()
	o.Progress = func(pg.Bytes) {}
	_, err = audit.Run(ctx, r, o)
	return err
}

// add adds damage, unless the survey already has maxDamage of the same severity.
func (v *surveyor) add(d state.Damage) {
	similar := 0
	for _, other := range v.found.Damage {
		if other.Minor == d.Minor {
			similar++
		}
	}
	if similar < maxDamage {
		v.found.Damage = append(v.found.Damage, d)
	}
}

// addVanished adds the backups that the repository has lost. The next job drops such a backup from the catalog, after which
// an operator cannot delete it. The backup then remains as minor damage.
func (v *surveyor) addVanished(repository string) {
	var candidates []state.Damage
	for _, b := range v.rec.Catalogs[repository].Backups {
		// Each backup that the cluster state lists is a candidate. The last loop drops those that still exist.
		b.Invalid = "its catalog entry is missing"
		if d, ok := b.Damage(); ok {
			candidates = append(candidates, d)
		}
	}
	// A backup that the previous survey has found missing may have left the catalog since.
	for _, d := range v.rec.Surveys[repository].Damage {
		isInCatalog := slices.ContainsFunc(candidates, func(c state.Damage) bool { return c.Object == d.Object })
		if d.MayBe(state.MissingBackup) && !isInCatalog {
			d.Minor = true
			candidates = append(candidates, d)
		}
	}
	for _, d := range candidates {
		exists := slices.ContainsFunc(v.listed, func(e Listed) bool { return e.ID == d.Object })
		if !exists && !v.wasDeleted(d) {
			d.Kind = state.MissingBackup
			v.add(d)
		}
	}
}

// wasDeleted reports whether a job has deleted a missing backup, or would have done so if the catalog still had it.
func (v *surveyor) wasDeleted(missing state.Damage) bool {
	for _, o := range v.rec.Operations {
		if o.Job == nil {
			continue
		}
		for _, id := range o.Job.Delete {
			if id == missing.Object {
				return true
			}
			// IDs sort by time. Once a later backup has been deleted, the missing one would have expired too.
			if missing.Minor && id > missing.Object {
				return true
			}
		}
	}
	return false
}

// addSystem adds the damage of the backups and the WAL of one system, and its periods if those are requested. A system
// is the data with one system identifier; each major upgrade begins a new one. Only the cluster's current system sets
// Restorable.Rebuild, and faults in the WAL of any other are minor.
func (v *surveyor) addSystem(ctx context.Context, system *backup.Repository) error {
	var entries []backup.Entry
	var history wal.ClusterHistory
	for _, e := range v.listed {
		if e.SystemID == system.SystemID() {
			entries = append(entries, e.Entry)
			history = e.History
		}
	}
	// latest is the backup from which a new cluster would be restored, and rebuild the reason why that would fail. A
	// new cluster chooses its backup without checking that the objects are complete, so MarkIncomplete comes later.
	latest, rebuild := ChooseBackup(ContinueLatest(entries, history), state.BackupLatest, state.RecoveryTarget{}, history)
	if err := restore.MarkIncomplete(ctx, system, entries); err != nil {
		return err
	}

	isOwn := system.SystemID() == v.rec.SystemID
	query := wal.Query{Recheck: v.withPeriods}
	candidates := entries
	if isOwn {
		// Only the current system still receives WAL. Its latest backup also needs the WAL after it if a later timeline
		// continues that backup, even if retention has marked it as standalone.
		query.Uploads = v.uploads
		candidates = ContinueLatest(entries, history)
	}
	for _, e := range candidates {
		d, damaged := CatalogEntry(e, history).RelativeTo(v.rec).Damage()
		switch {
		case damaged && e.ID == latest.ID:
			rebuild = errors.New(d.Reason)
			v.add(d)
		case damaged:
			v.add(d)
		case !e.Unauthenticated && pg.ValidSegmentSize(e.SegmentSize):
			// Only an intact and authentic backup can begin a period.
			query.Backups = append(query.Backups, e)
		}
	}
	all, err := wal.FindPeriods(ctx, system, query)
	if err != nil {
		return err
	}
	for _, f := range all.Faults {
		d := state.Damage{Kind: state.UnreadableWAL, Object: f.File, Reason: f.Reason, Minor: f.Minor || !isOwn}
		if f.Missing {
			d.Kind = state.MissingWAL
		}
		v.add(d)
	}
	if f, ok := all.FaultAfter(latest.ID); ok {
		rebuild = errors.New(f.Reason)
	}
	if isOwn && len(entries) > 0 {
		v.found.Rebuild = rebuild
	}
	if !v.withPeriods {
		return nil
	}
	periods, err := restorablePeriods(ctx, system, all, entries)
	v.found.Periods = append(v.found.Periods, periods...)
	return err
}
