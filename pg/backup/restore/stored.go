package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
)

// DamageError reports the objects of a backup that are missing or modified. It wraps backup.ErrDamaged.
type DamageError struct {
	Objects []string // full names
	First   error    // describes the first of Objects
	// Affected are the IDs of all backups that need one of the objects. It is set by Record.
	Affected []string

	faults map[string]error // of each of Objects
}

// Add adds a damaged object, with the error that describes it.
func (e *DamageError) Add(object string, fault error) {
	if e.faults == nil {
		e.faults = map[string]error{}
	}
	e.Objects = append(e.Objects, object)
	e.First = cmp.Or(e.First, fault)
	e.faults[object] = fault
}

func (e *DamageError) Unwrap() error { return e.First }

func (e *DamageError) Error() string {
	text := e.First.Error()
	if len(e.Objects) > 1 {
		text += fmt.Sprintf(" (%d objects are damaged or missing)", len(e.Objects))
	}
	if len(e.Affected) > 0 {
		text += "; affected backups: " + strings.Join(e.Affected, ", ") + "; take a new backup, which will not depend on them"
	}
	return text
}

// Record marks the objects as damaged, so that no new backup refers to them. It sets Affected, and stores a failed
// verification for each affected backup, with the time and the node of v. Its error describes only the objects that this
// backup needs. Record stops at the first error from the repository.
func (e *DamageError) Record(ctx context.Context, r *backup.Repository, v backup.Verification) error {
	for _, object := range e.Objects {
		if err := r.MarkDamaged(ctx, object, e.faults[object]); err != nil {
			return err
		}
	}
	affected, err := r.BackupsUsing(ctx, e.Objects)
	if err != nil {
		return err
	}
	v.OK = false
	v.Fault = backup.FaultObjects
	e.Affected = nil
	for _, use := range affected {
		e.Affected = append(e.Affected, use.ID)
		own := DamageError{Objects: use.Objects, First: e.faults[use.Objects[0]]}
		v.Error = own.Error()
		// The backup may have been deleted meanwhile.
		if err := r.SaveVerification(ctx, use.ID, v); err != nil && !errors.Is(err, backup.ErrNotFound) {
			return err
		}
	}
	return nil
}

// CheckOptions configures CheckStored. The zero value is valid.
type CheckOptions struct {
	// Workers is as in Options.
	Workers int
	// Progress, if not nil, receives stored byte counts, and is never called concurrently.
	Progress func(done, total pg.Bytes)
	// Pace, if not nil, is called concurrently with the bytes of each read, and may delay the check until ctx is done.
	Pace func(ctx context.Context, bytes int) error
}

// CheckStored verifies the size and SHA-256 of all objects that a backup needs, including those that it shares. It is
// faster than a restore and needs no key. If objects are missing or modified, the error wraps a *DamageError that lists all
// of them.
func CheckStored(ctx context.Context, r *backup.Repository, e backup.Entry, o CheckOptions) error {
	if err := e.CheckUsable(); err != nil {
		return err
	}
	if err := checkStored(ctx, r, e, o); err != nil {
		return fmt.Errorf("backup %s: %w", e.ID, err)
	}
	return nil
}

func checkStored(ctx context.Context, r *backup.Repository, e backup.Entry, o CheckOptions) error {
	if err := checkEntry(e); err != nil {
		return err
	}
	objects, err := r.BackupObjects(ctx, e)
	if errors.Is(err, backup.ErrDamaged) {
		return &DamageError{First: err} // no other backup shares the list of packs
	} else if err != nil {
		return err
	}
	var total int64
	for _, object := range objects {
		total += object.Size
	}
	var done atomic.Int64
	stop := reportProgress(o.Progress, &done, total)
	defer stop()
	faults := make([]error, len(objects))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(backup.Transfers(o.Workers))
	for i, object := range objects {
		group.Go(func() error {
			err := CheckObject(ctx, r, object, func(n int) {
				done.Add(int64(n))
				if o.Pace != nil {
					_ = o.Pace(ctx, n) // the next read detects a cancellation
				}
			})
			// Damage does not stop the check, so that all damaged objects are reported.
			if errors.Is(err, backup.ErrDamaged) {
				faults[i], err = err, nil
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	damage := &DamageError{}
	for i, fault := range faults {
		if fault != nil {
			damage.Add(objects[i].Object, fault)
		}
	}
	if damage.First == nil {
		return nil
	}
	return damage
}

// CheckObject returns backup.ErrDamaged if an object is missing or modified. progress is as in backup.Repository.Describe.
func CheckObject(ctx context.Context, r *backup.Repository, expected backup.Stored, progress func(n int)) error {
	found, err := r.Describe(ctx, expected.Object, progress)
	switch {
	case errors.Is(err, backup.ErrNotFound):
		return fmt.Errorf("%w: %w", backup.ErrDamaged, err)
	case err != nil:
		return err
	case found.Size != expected.Size:
		return fmt.Errorf("object %s: %w: it has %d bytes, the catalog lists %d", expected.Object, backup.ErrDamaged,
			found.Size, expected.Size)
	case found.SHA256 != expected.SHA256:
		return fmt.Errorf("object %s: %w: its SHA-256 is %s, the catalog lists %s", expected.Object,
			backup.ErrDamaged, found.SHA256, expected.SHA256)
	}
	return nil
}
