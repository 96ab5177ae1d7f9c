package repositories

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/audit"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/state"
)

// Survey describes what can be restored from a repository.
type Survey struct {
	state.Survey
	// Archives has the WAL of each system.
	Archives map[*backup.Repository]wal.Survey
	// Rebuild is the reason why a new cluster could not be restored to the present, or nil.
	Rebuild error
}

// ErrNoBackup is a value of Survey.Rebuild.
var ErrNoBackup = errors.New("it has no backup yet")

// maxDamage limits the damage of each severity in a survey, which is stored in the cluster state.
const maxDamage = 20

// Survey lists all systems of an open repository, and combines that with the recorded results of verifications. It reads
// no segments and no packs. expected describes the WAL of the cluster's own system. Survey returns an error if the
// repository is unavailable, which shows nothing about its content.
func (s Set) Survey(ctx context.Context, name string, r *backup.Repository, expected wal.Expected) (Survey, error) {
	rec := s.Record()
	found := Survey{Archives: map[*backup.Repository]wal.Survey{}, Rebuild: ErrNoBackup}
	found.CatalogAt = rec.Catalogs[name].At
	listed, err := s.List(ctx, name, r)
	if err != nil {
		return found, err
	}
	found.addVanished(rec, name, listed)
	if len(listed) > 0 {
		systems, err := r.Systems(ctx)
		if err != nil {
			return found, err
		}
		for _, system := range systems {
			if err := found.addSystem(ctx, rec, system, listed, expected); err != nil {
				return found, err
			}
		}
	}
	// A backup job also stores damaged history files again.
	isHistory := func(d state.Damage) bool { return !d.Minor && strings.HasSuffix(d.Object, ".history") }
	found.NeedsBackup = found.Rebuild != nil && len(found.Damage) > 0 || slices.ContainsFunc(found.Damage, isHistory)
	return found, nil
}

// RecordDamage reads the suspects of o again after a restore has failed on them, and records their damage as a
// verification would. It returns an error if the cluster may not write to the repository.
func (s Set) RecordDamage(ctx context.Context, name string, o audit.Options) error {
	r, err := s.OpenForWriting(ctx, name)
	if err != nil {
		return err
	}
	defer r.Close()
	o.Workers = 4
	o.Progress = func(pg.Bytes) {}
	_, err = audit.Run(ctx, r, o)
	return err
}

// HasNewGap reports whether found has missing WAL that known lacks. A node may be about to upload that WAL.
func HasNewGap(found, known []state.Damage) bool {
	return slices.ContainsFunc(found, func(d state.Damage) bool {
		isSame := func(k state.Damage) bool { return k.Object == d.Object && k.MayBe(state.MissingWAL) }
		return d.Kind == state.MissingWAL && !slices.ContainsFunc(known, isSame)
	})
}

// UploadWait is how long a new gap must last before it counts as damage.
const UploadWait = 10 * time.Second

func (s *Survey) add(d state.Damage) {
	similar := slices.DeleteFunc(slices.Clone(s.Damage), func(other state.Damage) bool { return other.Minor != d.Minor })
	if len(similar) < maxDamage {
		s.Damage = append(s.Damage, d)
	}
}

// vanished is the reason for a backup that has disappeared.
const vanished = "its catalog entry is missing"

// addVanished adds the backups that the repository has lost. The next job drops such a backup from the catalog, after which
// an operator cannot delete it. It then remains as minor damage, until a job deletes a backup that is no older.
func (s *Survey) addVanished(rec *state.Record, repository string, listed []Listed) {
	var candidates []state.Damage
	for _, b := range rec.Catalogs[repository].Backups {
		b.Invalid = vanished
		if d, ok := b.Damage(); ok {
			d.Kind = state.MissingBackup
			candidates = append(candidates, d)
		}
	}
	for _, d := range rec.Surveys[repository].Damage {
		isInCatalog := slices.ContainsFunc(candidates, func(c state.Damage) bool { return c.Object == d.Object })
		if d.MayBe(state.MissingBackup) && !isInCatalog {
			d.Kind = state.MissingBackup
			d.Minor = true
			candidates = append(candidates, d)
		}
	}
	for _, d := range candidates {
		covers := func(id string) bool { return id == d.Object || d.Minor && id > d.Object }
		deletes := func(o state.Operation) bool { return o.Job != nil && slices.ContainsFunc(o.Job.Delete, covers) }
		exists := slices.ContainsFunc(listed, func(e Listed) bool { return e.ID == d.Object })
		if !exists && !slices.ContainsFunc(rec.Operations, deletes) {
			s.add(d)
		}
	}
}

// addSystem adds the backups and the WAL of one system. listed has the backups of all systems.
func (s *Survey) addSystem(
	ctx context.Context, rec *state.Record, system *backup.Repository, listed []Listed, expected wal.Expected,
) error {
	var entries, intact []backup.Entry
	var history wal.ClusterHistory
	for _, e := range listed {
		if e.SystemID == system.SystemID() {
			entries = append(entries, e.Entry)
			history = e.History
		}
	}
	isOwn := system.SystemID() == rec.SystemID
	if isOwn {
		entries = ContinueLatest(entries, history)
	} else {
		expected = wal.Expected{}
	}
	latest, rebuild := ChooseBackup(entries, state.BackupLatest, state.RecoveryTarget{}, history)
	if err := restore.MarkIncomplete(ctx, system, entries); err != nil {
		return err
	}
	for _, e := range entries {
		d, damaged := CatalogEntry(e, history).RelativeTo(rec).Damage()
		switch {
		case damaged && e.ID == latest.ID:
			rebuild = errors.New(d.Reason)
			s.add(d)
		case damaged:
			s.add(d)
		case !e.Unauthenticated && pg.ValidSegmentSize(e.SegmentSize):
			intact = append(intact, e)
		}
	}
	archive, err := wal.SurveyArchive(ctx, system, intact, expected)
	if err != nil {
		return err
	}
	s.Archives[system] = archive
	for _, f := range archive.Faults {
		kind := state.UnreadableWAL
		if f.Missing {
			kind = state.MissingWAL
		}
		s.add(state.Damage{Kind: kind, Object: f.File, Reason: f.Reason, Minor: f.Minor || !isOwn})
	}
	if f, ok := archive.FaultAfter(latest.ID); ok {
		rebuild = errors.New(f.Reason)
	}
	if isOwn && len(entries) > 0 {
		s.Rebuild = rebuild
	}
	return nil
}
