package opening

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/reconcile/state"
)

// choice is a backup with the WAL that leads from it to the target.
type choice struct {
	repository *backup.Repository // of the backup's system
	entry      backup.Entry
	target     recovery.Target
	window     wal.RecoveryWindow
	end        pg.LSN // the estimated end of the recovery
}

// choose selects the backup and the timeline as the restore of a new cluster does. A gap in the archive causes only a
// warning, because no data is replaced.
func choose(ctx context.Context, repository *backup.Repository, r Request, observer Observer) (c choice, err error) {
	source, rec := r.Source, cmp.Or(r.Record, &state.Record{})
	if point, known := rec.FindRestorePoint(source.Target.RestorePoint); known {
		source.PointLSN = point.LSN
	}
	if c.repository, err = repositories.LocateForNewCluster(ctx, repository, source); err != nil {
		return c, err
	}
	if c.repository.SystemID() == 0 {
		return c, fmt.Errorf("%s is not a repository, because it has no ram.json; check the URL", r.Repository.URL)
	}
	if c.entry, source, err = repositories.ChooseForCopy(ctx, c.repository, rec, source); err != nil {
		return c, err
	}
	if c.entry.Encrypted && r.Repository.Encryption == nil {
		return c, fmt.Errorf("backup %s is encrypted; specify its key file with --repository-key", c.entry.ID)
	}
	if warning := repositories.VerificationWarning(c.entry); warning != "" {
		observer.warn("%s", warning)
	}
	if c.target, c.window, err = pitr.FindTarget(ctx, c.repository, c.entry, source); err != nil {
		return c, err
	}
	if gap := c.window.CheckGaps(""); gap != nil && c.target.Kind == recovery.TargetLatest {
		observer.warn("%v", gap)
	}
	c.end = max(c.window.EndOf(wal.Target{LSN: c.target.LSN, Time: c.target.Time}), c.entry.StopLSN)
	return c, nil
}

// noArchive is the cause and the advice for a Request with ArchivesNoWAL.
const noArchive = `the cluster archives no WAL; add archive { repository = "..." } to the spec`

// explain adds the probable cause to the error for a target that was not reached.
func (c choice) explain(r Request, err error) error {
	switch {
	case !errors.Is(err, recovery.ErrTarget):
		return err
	case r.ArchivesNoWAL && !isEarly(err):
		return fmt.Errorf("%s (%w)", noArchive, err)
	case len(c.window.Gaps) > 0:
		return fmt.Errorf("the archive lacks WAL file %s: %w", c.window.Gaps[0], err)
	case c.target.Kind == recovery.TargetTime && !isEarly(err):
		// PostgreSQL stops only at a commit after the time, and an idle cluster has none.
		return fmt.Errorf("the archive has no commit after the target; if the cluster has been idle since, omit the target, "+
			"or else run ramctrl backup point NAME, and try again (%w)", err)
	case c.target.Kind == recovery.TargetName:
		return fmt.Errorf("no restore point of that name follows backup %s; check the name, or choose an earlier --backup: %w",
			c.entry.ID, err)
	}
	return fmt.Errorf("%w; ramctrl backup point makes a running cluster archive its latest WAL", err)
}

// isEarly reports whether err is about a target before the end of the backup.
func isEarly(err error) bool {
	missed, is := errors.AsType[*recovery.TargetError](err)
	return is && missed.Early
}
