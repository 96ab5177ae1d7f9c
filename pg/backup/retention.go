package backup

import (
	"context"
	"errors"
	"time"
)

const retentionFile = "retention.json"

func retentionName(id string) string { return backupObject(id, retentionFile) }

// Retention holds the retention settings of one backup. They are stored in the repository, so they outlive the cluster.
// The zero value has no effect.
type Retention struct {
	Format int `json:"format"` // set by UpdateRetention
	// KeepUntil is the time before which the backup must not be deleted, and By identifies who requested that.
	KeepUntil time.Time `json:"keep_until,omitzero"`
	By        string    `json:"by,omitempty"`
	// Standalone is set once the archived WAL that follows the backup may be deleted. The backup contains the WAL
	// needed to reach its own end, so it can still be restored to that point.
	Standalone bool `json:"standalone,omitempty"`
}

// forever is the value of KeepUntil for a backup whose retention record cannot be read.
var forever = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)

// readRetention sets e.Retention. An unauthenticated or unreadable record can only extend retention.
func (r *Repository) readRetention(ctx context.Context, e *Entry) error {
	var record Retention
	switch err := r.readRecord(ctx, retentionName(e.ID), &record); {
	case err == nil:
		e.Retention = record
	case errors.Is(err, ErrUnauthenticated):
		// The record may be forged. Standalone would let WAL expire, so only KeepUntil is honored.
		e.Retention = Retention{KeepUntil: record.KeepUntil}
	case unreadable(err):
		e.Retention = Retention{KeepUntil: forever}
	case !errors.Is(err, ErrNotFound):
		return err
	}
	return nil
}

// UpdateRetention calls change with the Retention of a backup, and stores the result. It returns ErrNotFound if there is
// no such backup, and ErrFormat if a newer version has written the backup or its Retention. Calls for one backup must
// not be concurrent.
func (r *Repository) UpdateRetention(ctx context.Context, id string, change func(*Retention)) error {
	// A backup whose entry is damaged or unauthenticated exists, and can be retained.
	if _, err := r.Backup(ctx, id); err != nil && !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrUnauthenticated) {
		return err
	}
	if err := r.checkReplaceable(ctx, retentionName(id), &Retention{}); err != nil {
		return err
	}
	e := Entry{ID: id}
	if err := r.readRetention(ctx, &e); err != nil {
		return err
	}
	change(&e.Retention)
	e.Retention.Format = formatVersion
	return r.writeRecord(ctx, retentionName(id), false, e.Retention)
}
