package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/basebackup"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/take"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/reconcile/state"
)

// verify restores a backup into a temporary directory and checks the result. A quick job only reads the stored files.
// It then reads other objects as the job requests, and reports all damage in the repository.
func (r Runner) verify(ctx context.Context, job state.Job, progress Progress) (state.JobResult, error) {
	result := state.JobResult{Backup: job.Backup}
	open := r.env.Repositories.OpenForWriting
	// A repository with as_of is a read-only view of an earlier time.
	if block, _ := r.env.Repositories.Find(job.Repository); block.AsOf != "" {
		open = r.env.Repositories.Open
	}
	repository, err := open(ctx, job.Repository)
	if err != nil {
		return result, err
	}
	defer repository.Close()
	if repository, err = repositories.Locate(ctx, repository, job.Backup); err != nil {
		return result, err
	}
	entry, fault := repository.Backup(ctx, job.Backup)
	switch {
	case fault != nil:
	case job.Quick:
		result, fault = r.checkStored(ctx, repository, entry, progress)
	default:
		result, fault = r.testRestore(ctx, job, repository, entry, progress)
	}
	if ctx.Err() != nil || errors.Is(fault, backup.ErrUnavailable) {
		return result, cmp.Or(fault, ctx.Err())
	}
	var suspect pg.LSN
	if errors.Is(fault, errArchive) {
		suspect = entry.StopLSN
	}
	unread := r.readRetained(ctx, job, repository, suspect, &result, progress)
	if unread != nil {
		ctx = backup.WithoutRetry(ctx) // an outage has already been awaited
	}
	damage := r.addSurvey(ctx, job, repository, &result)
	return result, cmp.Or(fault, unread, damage)
}

// errArchive marks the failure of a verification that is no fault of the backup.
var errArchive = errors.New("its recovery with the archived WAL fails")

// testRestore restores a backup, checks it, and stores the result unless that is inconclusive.
func (r Runner) testRestore(
	ctx context.Context, job state.Job, repository *backup.Repository, entry backup.Entry, progress Progress,
) (state.JobResult, error) {
	result := state.JobResult{Backup: entry.ID}
	started := time.Now()
	test := restoreTest{Runner: r, repository: repository, name: job.Repository, entry: entry, progress: progress}
	checked, err := test.run(ctx)
	var fault backup.Fault
	indexDamage := errors.Is(err, recovery.ErrCorrupt) && !errors.Is(err, recovery.ErrPageChecksums)
	if checked.LSN != 0 && indexDamage { // found by the check that follows the recovery
		fault = backup.FaultDatabase
	}
	sampled := 0
	// A backup with damaged indexes can still be restored, so it is compared too. A mismatch is the graver fault.
	if err == nil || fault == backup.FaultDatabase {
		var mismatch error
		if sampled, mismatch = r.compareWithServer(ctx, repository, entry, progress); mismatch != nil {
			fault, err = "", mismatch
		}
	}
	hostFailed := err != nil && !isBackupFault(err)
	if ctx.Err() != nil || hostFailed {
		// The attempt shows nothing about the backup, so no result is stored.
		return result, err
	}
	if err == nil && test.walErr != nil {
		// The verification has not passed, so no success is stored.
		return result, fmt.Errorf("backup %s is intact, but %w: %w; a new backup does not need that WAL", entry.ID,
			errArchive, test.walErr)
	}
	if errors.Is(err, backup.ErrDamaged) {
		// The restore stopped at the first damaged object. Find all of them, because other backups may share them.
		if all := r.readStored(ctx, repository, entry, progress); errors.Is(all, backup.ErrDamaged) {
			err = all
		}
	}
	result.LSN = checked.LSN
	result.Timeline = checked.Timeline
	result.Size = pg.Bytes(entry.Size)
	result.Text = describeChecks(checked)
	if sampled > 0 {
		result.Text += fmt.Sprintf(", compared a sample of %d pages with node %s", sampled, r.env.Node)
	}
	result, err = r.saveVerification(ctx, repository, entry, result, backup.Verification{
		Took: time.Since(started), RestoredLSN: checked.LSN, Timeline: checked.Timeline,
		Pages: checked.Pages, Indexes: checked.Indexes, AmcheckDatabases: checked.Databases, Fault: fault,
		FetchTime: test.fetchTime, ReplayTime: test.replayTime,
	}, err)
	if fault == backup.FaultDatabase {
		err = fmt.Errorf("%w. The backup can be restored; %s", err, state.RepairDatabase)
	}
	return result, err
}

// compareWithServer compares a sample of an incremental backup with this node's data, and returns the sample's size in
// pages. The test restore alone is not enough, because a wrong incremental backup can have valid checksums and indexes.
func (r Runner) compareWithServer(
	ctx context.Context, repository *backup.Repository, entry backup.Entry, progress Progress,
) (int, error) {
	inst, err := r.server.Instance(ctx)
	// In a backup of the repository's previous owner, an LSN may denote a different WAL record than on this server.
	if err != nil || entry.Parent == "" || entry.ClusterID != r.env.Repositories.Owner().ClusterID {
		return 0, err
	}
	progress("comparing with the server", 0, 0)
	pages, err := basebackup.Compare(ctx, inst, repository, entry)
	if errors.Is(err, take.ErrStale) {
		err = fmt.Errorf("%w; later backups may share that block, so run ramctrl backup create --full", err)
	}
	return pages, err
}

// checkStored reads the stored objects of a backup, and checks its map and indexes. Only damage is saved as a result:
// intact objects do not prove that the backup restores.
func (r Runner) checkStored(
	ctx context.Context, repository *backup.Repository, entry backup.Entry, progress Progress,
) (state.JobResult, error) {
	result := state.JobResult{Backup: entry.ID}
	started := time.Now()
	text, err := r.checkObjectsAndMap(ctx, repository, entry, progress)
	if err != nil {
		if ctx.Err() != nil || !isBackupFault(err) {
			return result, err
		}
		return r.saveVerification(ctx, repository, entry, result, backup.Verification{Took: time.Since(started)}, err)
	}
	result.Text = text
	return result, nil
}

// checkObjectsAndMap reads the stored objects of a backup and checks its map. It describes what it has checked.
func (r Runner) checkObjectsAndMap(
	ctx context.Context, repository *backup.Repository, entry backup.Entry, progress Progress,
) (text string, err error) {
	if err := r.readStored(ctx, repository, entry, progress); err != nil {
		return "", err
	}
	text = fmt.Sprintf("all stored objects (%s) are as they were written", pg.Bytes(entry.Stored).Human())
	progress("checking the map", 0, 0)
	err = restore.CheckLayout(ctx, repository, entry)
	if errors.Is(err, backup.ErrKey) {
		return text + "; the map was not checked, because this node does not have the backup's key", nil
	}
	return text, err
}

// readStored is restore.CheckStored with the workers and the pace of the job.
func (r Runner) readStored(ctx context.Context, repository *backup.Repository, entry backup.Entry, progress Progress) error {
	o := restore.CheckOptions{Workers: r.env.Workers(), Progress: progress.In("reading"), Pace: r.pacer.Wait}
	return restore.CheckStored(ctx, repository, entry, o)
}

// saveVerification stores the result of a verification with the backup, whose entry is from the start of the verification.
// fault is nil if the backup is valid. If the repository is read-only, the result is only returned.
func (r Runner) saveVerification(
	ctx context.Context, repository *backup.Repository, entry backup.Entry, result state.JobResult, v backup.Verification,
	fault error,
) (state.JobResult, error) {
	if repository.ReadOnly() {
		return result, fault
	}
	v.At = time.Now().UTC()
	v.Node = r.env.Node
	v.OK = fault == nil
	if damage := (*restore.DamageError)(nil); errors.As(fault, &damage) {
		if err := damage.Record(ctx, repository, backup.Verification{At: v.At, Node: v.Node}); err != nil {
			return result, errors.Join(fault, err)
		}
		fault = fmt.Errorf("backup %s: %w", result.Backup, damage) // Record has added the affected backups to the message
		v.Fault = backup.FaultObjects
	} else if err := checkNoNewDamage(ctx, repository, entry); err != nil {
		return result, errors.Join(fault, err)
	}
	if fault != nil {
		v.Error = fault.Error()
	}
	return result, errors.Join(fault, repository.SaveVerification(ctx, result.Backup, v))
}

// checkNoNewDamage returns an error if another job has recorded damaged objects of a backup since its entry was read. A
// verification may have read the objects before they were damaged, so its result must not replace that one.
func checkNoNewDamage(ctx context.Context, repository *backup.Repository, entry backup.Entry) error {
	current, err := repository.Backup(ctx, entry.ID)
	if err != nil {
		return err
	}
	if current.HasDamageSince(entry) {
		return fmt.Errorf("backup %s was found to be damaged meanwhile: %s", entry.ID, current.Verification.Error)
	}
	return nil
}

// isBackupFault reports whether an error is caused by the backup rather than by the host that restores it.
func isBackupFault(err error) bool {
	faults := []error{
		backup.ErrDamaged, backup.ErrNotFound, recovery.ErrMissingFiles, recovery.ErrCorrupt, recovery.ErrTarget,
		take.ErrStale,
	}
	for _, fault := range faults {
		if errors.Is(err, fault) {
			return true
		}
	}
	return false
}

func describeChecks(c recovery.Checked) string {
	if !c.Checksums {
		return fmt.Sprintf("restored to LSN %s, checked %d indexes but no pages, because the cluster has no data checksums",
			c.LSN, c.Indexes)
	}
	return fmt.Sprintf("restored to LSN %s, checked %d pages and %d indexes", c.LSN, c.Pages, c.Indexes)
}
