package backup

import (
	"context"
	"errors"
)

const auditObject = "audit.json"

// Audit records what verifications have found by reading the objects of one system. The damage of a backup is in its
// Verification instead.
type Audit struct {
	Format int `json:"format"` // set when it is stored
	// Damaged has the error of each WAL segment that could not be read, by file name.
	Damaged map[string]string `json:"damaged,omitempty"`
	// Next is the object at which the next turn begins. It is empty if the last turn has completed a pass.
	Next string `json:"next,omitempty"`
}

// Audit returns the stored Audit. A record that is missing, unreadable or unauthenticated counts as empty, so that it
// prevents no restore.
func (r *Repository) Audit(ctx context.Context) (Audit, error) {
	var a Audit
	err := r.readRecord(ctx, auditObject, &a)
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrUnauthenticated) || unreadable(err) {
		return Audit{}, nil
	}
	return a, err
}

// SaveAudit replaces the Audit. It returns ErrFormat if a newer version has written the previous one.
func (r *Repository) SaveAudit(ctx context.Context, a Audit) error {
	if err := r.checkReplaceable(ctx, auditObject, &Audit{}); err != nil {
		return err
	}
	a.Format = formatVersion
	return r.writeRecord(ctx, auditObject, false, a)
}

// DeleteVerification deletes the result of a backup's verification, if it has one.
func (r *Repository) DeleteVerification(ctx context.Context, id string) error {
	return r.Delete(ctx, verificationName(id))
}
