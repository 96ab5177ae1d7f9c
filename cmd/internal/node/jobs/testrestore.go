package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/disks"
	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/pace"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/recovery"
)

// maxReplay limits the archived WAL that a verification replays.
const maxReplay = pg.GB

// restoreTest restores one backup in the scratch directory.
type restoreTest struct {
	Runner
	repository *backup.Repository
	name       string // of the repository
	entry      backup.Entry
	progress   Progress
	inst       *instance.Instance // of the backup's version; set by run

	// walErr is the reason why the backup cannot be recovered to the end of the archive. It is no fault of the backup.
	walErr error
	// phase is the last recovery phase that the latest attempt has begun.
	phase string
	// fetchTime and replayTime are those of backup.Verification. Only the first attempt fetches the whole backup, and
	// the last successful one replays the most.
	fetchTime, replayTime time.Duration
}

// run recovers the backup to its end and checks the result. It then recovers it again as a restore would, with the
// first part of the archived WAL. A single recovery is not enough, because that WAL can overwrite a damaged page. The
// returned error is never caused by the archive.
func (t *restoreTest) run(ctx context.Context) (recovery.Checked, error) {
	inst, release, err := t.server.InstanceOfVersion(ctx, t.entry.Version)
	if err != nil {
		return recovery.Checked{}, fmt.Errorf("backup %s is of PostgreSQL %d: %w; or choose another node with --node, "+
			"or check only the stored files with --quick", t.entry.ID, t.entry.Version, err)
	}
	defer release()
	t.inst = inst
	var checked recovery.Checked
	err = inst.Recovery.WithVerifier(ctx, "", func(v *recovery.Verifier) (err error) {
		checked, err = t.runAttempts(ctx, v)
		return err
	})
	return checked, err
}

// runAttempts implements run. The second attempt reuses the files of the first.
func (t *restoreTest) runAttempts(ctx context.Context, v *recovery.Verifier) (recovery.Checked, error) {
	var target recovery.Target
	target, t.walErr = t.findTarget(ctx)
	checked, err := t.attempt(ctx, v, recovery.RecoveryOptions{})
	// Without a target, there is no archived WAL to replay.
	if err != nil || target.LSN == 0 {
		return checked, err
	}

	replayed, err := t.attemptWithWAL(ctx, v, target)
	switch {
	case err == nil:
		checked.Recovered = replayed.Recovered
	case errors.Is(err, recovery.ErrNewTablespace), errors.Is(err, disks.ErrNearlyFull):
		t.env.Log.Info().Err(err).Msg("verified the backup without the archived WAL, which this host cannot replay")
	case ctx.Err() != nil, t.phase == recovery.PhaseFetch:
		// The attempt was canceled, or failed before it replayed any WAL.
		return checked, err
	default:
		t.walErr = err
	}
	return checked, nil
}

// findTarget returns the last transaction to replay from the archive, or the zero Target for none. The error describes
// WAL that is missing or unreadable; the target precedes that WAL.
func (t *restoreTest) findTarget(ctx context.Context) (recovery.Target, error) {
	e := t.entry
	// A standalone backup is kept without later WAL, and the restore itself reports an unusable one.
	if e.Retention.Standalone || e.CheckUsable() != nil {
		return recovery.Target{}, nil
	}
	var uploads wal.Uploads
	if e.SystemID == t.env.Record().SystemID {
		uploads = t.env.Repositories.KnownUploads(ctx, t.name)
	}
	window, err := wal.FindRecoveryWindowOn(ctx, t.repository, e, 0, uploads)
	if err != nil {
		return recovery.Target{}, err
	}
	const noTimeLimit, noAcceptedGap = 0, ""
	end := wal.Target{LSN: e.StopLSN + pg.LSN(maxReplay)}
	chain, err := wal.VerifyChain(ctx, t.repository, e, window, end, noTimeLimit)
	// The node's own server uses the location of a new tablespace.
	target := recovery.Target{
		Kind: recovery.TargetLSN, LSN: chain.BeforeTablespace.LSN, Inclusive: true, Timeline: window.Timeline,
	}
	return target, cmp.Or(err, chain.Damage, chain.KeyError, window.CheckGaps(noAcceptedGap))
}

func (t *restoreTest) attemptWithWAL(
	ctx context.Context, v *recovery.Verifier, target recovery.Target,
) (checked recovery.Checked, err error) {
	needed := func(segment pg.WALFile) bool {
		start := segment.StartLSN(t.entry.SegmentSize)
		return start+pg.LSN(t.entry.SegmentSize) > t.entry.StopLSN && start <= target.LSN
	}
	source, err := pitr.NewSource(ctx, &t.env, t.server, pitr.ScratchService, t.name, t.repository.SystemID(), needed)
	if err != nil {
		return checked, err
	}
	defer source.Close()
	checked, err = t.attempt(ctx, v, recovery.RecoveryOptions{Target: target, RestoreCommand: source.RestoreCommand})
	return checked, source.Explain(err)
}

// attempt restores the backup and recovers it, and records the duration of the phases. Without a target, it then checks
// pages and indexes. It returns disks.ErrNearlyFull before it fills a disk.
func (t *restoreTest) attempt(ctx context.Context, v *recovery.Verifier, o recovery.RecoveryOptions) (recovery.Checked, error) {
	began := map[string]time.Time{}
	report := t.ofRecovery(t.progress)
	o.Progress = func(p recovery.RecoveryProgress) {
		if began[p.Phase].IsZero() {
			t.phase, began[p.Phase] = p.Phase, time.Now()
		}
		report(p)
	}
	o.Buffers = pitr.Buffers(&t.env, t.entry, o.Target.LSN)
	// The node was chosen for the size of the backup, but its WAL may go to another disk, and a little WAL can copy a
	// whole database.
	written := []string{filepath.Dir(t.inst.DataDir())}
	if t.inst.Data.WALDir != "" {
		written = append(written, t.inst.Data.WALDir)
	}
	if o.RestoreCommand != "" {
		written = append(written, pitr.CacheDir(&t.env, pitr.ScratchService))
	}
	var checked recovery.Checked
	err := disks.WhileSpare(ctx, func() []string { return written }, func(ctx context.Context) (err error) {
		checked, err = v.Verify(ctx, recovery.VerifyOptions{
			SystemID: t.entry.SystemID, RecoveryOptions: o, ReplayOnly: o.Target.LSN != 0,
			Fetch: t.fetch, Workers: t.env.Workers(), Memory: pitr.Memory(&t.env), Pace: t.pacer.Wait,
		})
		return err
	})
	if err != nil {
		return checked, err
	}
	fetched := began[recovery.PhaseRecover]
	replayed := cmp.Or(began[recovery.PhasePages], began[recovery.PhaseIndexes], time.Now())
	t.fetchTime = cmp.Or(t.fetchTime, fetched.Sub(began[recovery.PhaseFetch]))
	t.replayTime = replayed.Sub(fetched)
	return checked, nil
}

// fetch implements recovery.FetchFunc.
func (t *restoreTest) fetch(ctx context.Context, dir string) error {
	o := pitr.FetchOptions(t.env, t.inst, t.repository, t.entry, scratchTablespaces, dir)
	o.Progress = t.progress.In("restoring")
	o.Pace = t.pacer.Wait
	o.NeedsWriteBack = pace.KernelWritesBackSoon // the node's server shares the disk
	o.NoFlush = true                             // the files need not survive a crash
	return restore.Fetch(ctx, o)
}
