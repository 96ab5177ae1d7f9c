package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg/backup/ident"
)

// concurrentRecords is the number of records that are read or deleted concurrently.
const concurrentRecords = 8

// Backups returns the catalog, sorted by Started and then by ID. An entry that cannot be read does not cause an error;
// the entry is returned with Damaged set, and with a start time derived from its ID. If the repository cannot be
// accessed, the error wraps ErrUnavailable.
func (r *Repository) Backups(ctx context.Context) ([]Entry, error) {
	files, err := r.listFiles(ctx, "")
	if err != nil {
		return nil, err
	}
	var ids []string
	for id, names := range files {
		if slices.Contains(names, entryFile) {
			ids = append(ids, id)
		}
	}
	entries := make([]Entry, len(ids))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrentRecords)
	for i, id := range ids {
		group.Go(func() (err error) {
			if entries[i], err = r.readEntry(ctx, id); err != nil {
				return err
			}
			if entries[i].ID != "" {
				return r.readAnnotations(ctx, &entries[i], files[id])
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	// A backup may have been deleted since the listing.
	entries = slices.DeleteFunc(entries, func(e Entry) bool { return e.ID == "" })
	slices.SortFunc(entries, func(a, b Entry) int {
		return cmp.Or(a.Started.Compare(b.Started), cmp.Compare(a.ID, b.ID))
	})
	return entries, nil
}

// listFiles returns the file names of one backup, or of all backups if id is empty, keyed by backup ID.
func (r *Repository) listFiles(ctx context.Context, id string) (map[string][]string, error) {
	prefix := backupsPrefix
	if id != "" {
		prefix += id + "/"
	}
	objects, err := r.List(ctx, prefix)
	if err != nil {
		return nil, err
	}
	files := map[string][]string{}
	for _, o := range objects {
		id, file, found := strings.Cut(strings.TrimPrefix(o.Stored, backupsPrefix), "/")
		if found && ident.ValidID(id) == nil {
			files[id] = append(files[id], file)
		}
	}
	return files, nil
}

// readEntry reads the catalog entry of a backup. It sets Damaged in the result if the entry cannot be read, and
// Unauthenticated if the entry fails authentication. It returns the zero Entry if the entry is missing.
func (r *Repository) readEntry(ctx context.Context, id string) (Entry, error) {
	e, err := r.readEntryRecord(ctx, id)
	switch {
	case errors.Is(err, ErrNotFound):
		return Entry{}, nil
	case unreadable(err):
		e = damagedEntry(id, err)
	case errors.Is(err, ErrUnauthenticated):
		e = rejectedEntry(id, e, err)
	case err != nil:
		return Entry{}, err
	}
	return e, nil
}

// readAnnotations sets e.Retention and e.Verification from the records among files. A backup whose verification a newer
// version has written is kept forever, because it may be the newest verified one (S7).
func (r *Repository) readAnnotations(ctx context.Context, e *Entry, files []string) (err error) {
	if slices.Contains(files, retentionFile) {
		if err := r.readRetention(ctx, e); err != nil {
			return err
		}
	}
	if !slices.Contains(files, verificationFile) {
		return nil
	}
	e.Verification, err = r.readVerification(ctx, *e)
	if errors.Is(err, ErrFormat) {
		e.Retention.KeepUntil = forever
		return nil
	}
	return err
}

// readEntryRecord reads the catalog entry of a backup. If the error is ErrUnauthenticated, it still returns the entry.
func (r *Repository) readEntryRecord(ctx context.Context, id string) (Entry, error) {
	var e Entry
	err := r.readRecord(ctx, entryName(id), &e)
	e.Unauthenticated = errors.Is(err, ErrUnauthenticated)
	if r.allowUnauthenticated && errors.Is(err, errNoMAC) { // a wrong MAC is never accepted
		err = nil
	}
	if err != nil {
		return e, err
	}
	// readRecord has already rejected formats that are too new.
	if e.Format < oldestFormat {
		return e, fmt.Errorf("object %s: %w: it has format %d, which no release of ram has written; delete the backup with "+
			"ramctrl backup delete", entryName(id), ErrFormat, e.Format)
	}
	// The entry may have been copied from the directory of another backup.
	if e.ID != id {
		return e, fmt.Errorf("object %s: %w: it is the entry of backup %q", entryName(id), ErrDamaged, e.ID)
	}
	return e, nil
}

// readVerification reads the result of a backup's last verification, or returns nil if there is none. An unauthenticated
// result for an authenticated backup is ignored; otherwise an attacker could mark the backup as broken.
func (r *Repository) readVerification(ctx context.Context, e Entry) (*Verification, error) {
	p := &Verification{}
	err := r.readRecord(ctx, verificationName(e.ID), p)
	switch {
	case errors.Is(err, ErrUnauthenticated) && e.Rejected != "" && p.OK:
		// The backup is unauthenticated too, and must not be restored. A success can only make retention keep it
		// longer. As in rejectedEntry, no untrusted text is passed on.
		return &Verification{At: p.At, OK: true}, nil
	case errors.Is(err, errNoMAC) && e.Unauthenticated && e.Rejected == "":
		// Config.AllowUnauthenticated has admitted the backup, so it admits the result too.
		return p, nil
	case errors.Is(err, ErrNotFound), errors.Is(err, ErrUnauthenticated), errors.Is(err, ErrDamaged) && r.key.recipient != nil:
		// If the repository has a key, a damaged record is ignored too, because writing one needs no key.
		return nil, nil
	case errors.Is(err, ErrDamaged):
		// Without a key, a damaged record counts as a failed verification.
		return &Verification{Error: err.Error()}, nil
	case err != nil:
		return nil, err
	}
	return p, nil
}

// Backup returns one catalog entry. It returns ErrNotFound if there is none, ErrDamaged or ErrFormat if the entry
// cannot be read, and ErrUnauthenticated if it fails authentication and must not be restored.
func (r *Repository) Backup(ctx context.Context, id string) (Entry, error) {
	if err := ident.ValidID(id); err != nil {
		return Entry{}, err
	}
	e, err := r.readEntryRecord(ctx, id)
	if err != nil {
		return Entry{}, fmt.Errorf("backup %s: %w", id, err)
	}
	err = r.readAnnotations(ctx, &e, []string{retentionFile, verificationFile})
	return e, err
}

// HasBackup reports whether the repository has any object of a backup, which may be incomplete.
func (r *Repository) HasBackup(ctx context.Context, id string) (bool, error) {
	if err := ident.ValidID(id); err != nil {
		return false, err
	}
	files, err := r.listFiles(ctx, id)
	return len(files[id]) > 0, err
}

// Publish adds a backup to the catalog, which makes it visible. All its objects must have been stored.
// It returns ErrExists if the catalog has an entry with the same ID.
func (r *Repository) Publish(ctx context.Context, e Entry) error {
	if err := ident.ValidID(e.ID); err != nil {
		return err
	}
	e.Format = formatVersion
	e.Verification = nil
	e.Damaged = ""
	// The argument true makes the write fail if the record exists.
	return r.writeRecord(ctx, entryName(e.ID), true, e)
}

// SaveVerification stores the result of a backup's verification, replacing any previous result. It returns ErrNotFound
// if there is no such backup, and ErrFormat if a newer version has written the backup or the previous result.
func (r *Repository) SaveVerification(ctx context.Context, id string, p Verification) error {
	// A backup with a damaged entry exists, so it can have a result.
	if _, err := r.Backup(ctx, id); err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}
	if err := r.checkReplaceable(ctx, verificationName(id), &Verification{}); err != nil {
		return err
	}
	p.Format = formatVersion
	return r.writeRecord(ctx, verificationName(id), false, p)
}

// IncompleteBackups returns the sorted IDs of backups that have objects but no catalog entry. Such backups were
// interrupted or are still in progress.
func (r *Repository) IncompleteBackups(ctx context.Context) ([]string, error) {
	files, err := r.listFiles(ctx, "")
	if err != nil {
		return nil, err
	}
	return incomplete(files), nil
}

func incomplete(files map[string][]string) []string {
	var ids []string
	for id, names := range files {
		if !slices.Contains(names, entryFile) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// damagedEntry returns the Entry of a backup whose record cannot be read, with the fields that can be derived from its
// ID.
func damagedEntry(id string, err error) Entry {
	_, name, _ := strings.Cut(id, "-")
	return Entry{
		ID: id, Name: name, Started: ident.Started(id),
		Damaged: err.Error(), UnsupportedFormat: errors.Is(err, ErrFormat),
	}
}

// rejectedEntry keeps only the numeric fields and timestamps of an unauthenticated entry. These fields determine which
// WAL the backup needs. That WAL must be retained, because the backup may be genuine and predate the key.
func rejectedEntry(id string, e Entry, err error) Entry {
	_, name, _ := strings.Cut(id, "-")
	return Entry{
		ID: id, Name: name, Started: ident.Started(id), Finished: e.Finished, SystemID: e.SystemID, Version: e.Version,
		Timeline: e.Timeline, StartLSN: e.StartLSN, StopLSN: e.StopLSN, SegmentSize: e.SegmentSize, Size: e.Size, Stored: e.Stored,
		Added: e.Added, Unauthenticated: true, Rejected: err.Error(), UnsupportedFormat: e.Format < oldestFormat,
	}
}
