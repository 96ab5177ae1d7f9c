package provision

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/reconcile/state"
)

// checkTablespaces returns an error if a restore would have to replay CREATE TABLESPACE on a node where
// recovery.Recoverer.Restore forbids that.
//
// The links in the data directory reveal most cases immediately, even if the WAL is long or not yet archived. Only the
// WAL shows a tablespace that has been dropped since, or the order of a tablespace and a target LSN.
func (pr *Provisioner) checkTablespaces(
	ctx context.Context, r *backup.Repository, e backup.Entry, source state.RestoreSource,
) error {
	if source.Target.Immediate {
		// The recovery stops at the end of the backup.
		return nil
	}
	inst, err := pr.server.Instance(ctx)
	if err != nil {
		return err
	}
	// An unreadable data directory is a reason for a restore, not against one.
	if used, _ := inst.Data.Tablespaces.AnyInUse(); !used {
		return nil
	}
	window, err := wal.FindRecoveryWindowOn(ctx, r, e, source.Timeline, wal.Uploads{})
	if err != nil {
		return err
	}
	target := wal.Target{Time: source.Target.Time, LSN: source.Target.LSN}
	if point, known := pr.env.Record().FindRestorePoint(source.Target.RestorePoint); known {
		target.LSN = point.LSN
	}
	location, created := newTablespace(inst.Data, e)
	// If the restore waits for the primary's WAL, it follows the history of the data directory.
	if location != "" && source.ArchivedUpTo != 0 {
		if target.LSN > window.To {
			return fmt.Errorf("the tablespace at %s was created after backup %s, possibly before the target, which is not "+
				"archived yet: run ramctrl backup point NAME to archive it, and retry", location, e.ID)
		}
		if target == (wal.Target{}) || created.Before(target.Time) {
			return tablespaceError(e, fmt.Sprintf("for %s, at about %s", location, created.UTC().Format(time.RFC3339)))
		}
	}
	windows := []wal.RecoveryWindow{window}
	if location != "" { // the check has a time limit, so begin where the record probably is
		windows = []wal.RecoveryWindow{window.StoredSince(created.Add(-time.Minute)), window}
	}
	for _, w := range windows {
		at, err := wal.CreatesTablespace(ctx, r, e, w, target)
		if err != nil {
			return err
		}
		if at != 0 {
			return tablespaceError(e, "at LSN "+at.String())
		}
	}
	return nil
}

func tablespaceError(e backup.Entry, which string) error {
	return fmt.Errorf("the WAL between backup %s and the target contains CREATE TABLESPACE (%s), whose replay could "+
		"overwrite the tablespaces of the present data: choose an earlier target or a later backup, or restore the "+
		"backup as a new cluster on other hosts", e.ID, which)
}

// newTablespace returns the oldest tablespace of a data directory that a backup lacks, or an empty location. created is
// the time of its link, which is not earlier than CREATE TABLESPACE.
func newTablespace(d *datadir.Dir, e backup.Entry) (location string, created time.Time) {
	links, _ := datadir.TablespaceLinks(d.User, d.Path) // the caller then relies on the WAL
	for _, t := range e.Tablespaces {
		delete(links, fmt.Sprint(t.OID))
	}
	for _, name := range slices.Sorted(maps.Keys(links)) {
		info, err := d.User.Lstat(filepath.Join(d.Path, "pg_tblspc", name))
		if err != nil {
			continue // the tablespace may have been dropped meanwhile
		}
		if location == "" || info.ModTime().Before(created) {
			location, created = links[name], info.ModTime()
		}
	}
	return location, created
}
