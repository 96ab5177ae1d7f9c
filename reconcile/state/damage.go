package state

import (
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// SurveyFormat is the first format in which standbys read archived WAL back, and the cluster state has surveys.
const SurveyFormat = 8

// WALUnread is the condition of a node that has released WAL without reading it back from the archive.
const WALUnread ConditionCode = "wal_unread"

// DamageKind is the way in which an object of a repository is damaged.
type DamageKind string

// The kinds of damage.
const (
	MissingWAL    DamageKind = "missing_wal"    // the archive lacks a segment or a history file
	UnreadableWAL DamageKind = "unreadable_wal" // the archive has the file, but not with a usable content
	MissingBackup DamageKind = "missing_backup" // a backup has disappeared, although no job has deleted it
	InvalidBackup DamageKind = "invalid_backup" // the repository has the backup, but not with a usable content
)

// Damage is a retained backup or WAL file that cannot be restored.
type Damage struct {
	// Kind is missing_wal, unreadable_wal, missing_backup or invalid_backup. It may be empty before cluster version 9.
	Kind DamageKind `json:"kind,omitempty" since:"9"`
	// Object is the ID of the backup, or the name of the WAL file. Reason is a sentence that includes it.
	Object string `json:"object"`
	Reason string `json:"reason"`
	// Minor is set if the object is outside the cluster's present history, or may never have been stored.
	Minor bool `json:"minor,omitempty"`
}

// MayBe reports whether the damage is of a kind. Earlier formats have no kinds, so their damage counts as each kind
// that fits the name of its object.
func (d Damage) MayBe(kind DamageKind) bool {
	if d.Kind != "" {
		return d.Kind == kind
	}
	if _, err := pg.ParseWALFile(d.Object); err == nil {
		return kind == MissingWAL || kind == UnreadableWAL
	}
	if strings.HasPrefix(d.Object, "wal/") {
		// The object has the time at which a timeline began. It is optional, and so never counts as missing.
		return kind == UnreadableWAL
	}
	return kind == MissingBackup || kind == InvalidBackup
}

// Survey is the damage in one repository, according to a listing and to the verifications so far.
type Survey struct {
	Damage []Damage `json:"damage,omitempty"`
	// NeedsBackup is set if a new backup would make more of the cluster's history restorable.
	NeedsBackup bool `json:"needs_backup,omitempty"`
	// CatalogAt is the Catalog.At of the repository when the primary began the survey. A job that has replaced the catalog
	// since may have changed the result.
	CatalogAt time.Time `json:"catalog_at,omitzero"`
	// NeededSince is the time since which NeedsBackup has been set. Only the cluster state has it.
	NeededSince time.Time `json:"needed_since,omitzero"`
}

// RecordSurvey stores the primary's survey of a repository.
type RecordSurvey struct {
	Repository string `json:"repository"`
	Survey     Survey `json:"survey"`
}

// IsCurrentSurvey reports whether no job has changed a repository since the primary began a survey.
func (r *Record) IsCurrentSurvey(repository string, s Survey) bool {
	return s.CatalogAt.Equal(r.Catalogs[repository].At)
}

// recordSurvey implements RecordSurvey. An outdated survey would discard the findings of a verification.
func (r *Record) recordSurvey(at time.Time, cmd RecordSurvey) error {
	if !r.IsCurrentSurvey(cmd.Repository, cmd.Survey) {
		return fmt.Errorf("%w: repository %s has changed since its survey", ErrStale, cmd.Repository)
	}
	r.setSurvey(at, cmd.Repository, cmd.Survey)
	return nil
}

// setSurvey stores the damage that a survey has found in a backup repository. Record.Surveys has only damaged
// repositories, so a survey without damage removes the entry, as does any survey in a format that lacks the field.
func (r *Record) setSurvey(at time.Time, repository string, s Survey) {
	if len(s.Damage) == 0 || r.Format < SurveyFormat {
		r.Surveys = maps.Clone(r.Surveys)
		delete(r.Surveys, repository)
		return
	}
	s, _ = InFormat(s, r.Format) // a result from the leader's own node may have newer fields
	// NeededSince keeps the time of the first of the consecutive surveys that call for a new backup.
	switch before := r.Surveys[repository]; {
	case s.NeedsBackup && before.NeedsBackup:
		s.NeededSince = before.NeededSince
	case s.NeedsBackup:
		s.NeededSince = at
	}
	r.Surveys = withEntry(r.Surveys, repository, s)
}

// redacted returns s with redact applied to its messages.
func (s Survey) redacted(redact func(string) string) Survey {
	s.Damage = mapped(s.Damage, func(d Damage) Damage {
		d.Reason = redact(d.Reason)
		return d
	})
	return s
}

// Damage returns the reason why a backup is invalid; ok is false if it is not. An unauthenticated backup is no evidence
// of damage, because it may be forged.
func (b CatalogBackup) Damage() (d Damage, ok bool) {
	return Damage{
		Kind: InvalidBackup, Object: b.ID, Reason: "backup " + b.ID + " cannot be restored: " + b.Invalid,
		Minor: b.UnsupportedFormat || b.OnAbandonedTimeline || b.OtherSystem,
	}, b.Invalid != "" && !b.Unauthenticated
}
