package provision

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup"
	"github.com/ramhq/ram/pg/backup/restore"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/pace"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// stagingAttempt is one attempt at a staging task.
type stagingAttempt struct {
	stager *Stager
	task   state.StagingTask
	inst   *instance.Instance
	// assignment is the node's, as if it were restored as a primary from the task's source.
	assignment state.Assignment
	repository *backup.Repository
	entry      backup.Entry
	window     wal.RecoveryWindow // set by withTarget
	options    recovery.StageOptions
	result     state.StagingReport
}

// stage brings the copy to the goal of a task, and reports that.
func (s *Stager) stage(ctx context.Context, inst *instance.Instance, task state.StagingTask) (err error) {
	if task.Rejection != "" {
		// This version of ramd cannot carry out the task.
		return errors.New(task.Rejection)
	}
	a := s.pr.env.Record().Assignments[s.pr.env.Node]
	a.Duty, a.Data.Source = state.Primary{}.Duty(), state.RestoreFrom(&task.Source)
	if dir, _ := datadir.Resolve(s.pr.env.DataDirOf(a.Server)); dir != inst.DataDir() {
		return fmt.Errorf("the data directory is moving from %s: repeat the restore afterwards", inst.DataDir())
	}
	t := &stagingAttempt{stager: s, task: task, inst: inst, assignment: a}
	t.result = state.StagingReport{ID: task.ID, State: state.StagingDone}
	t.repository, err = s.pr.openSource(ctx, a)
	if err != nil {
		return err
	}
	defer t.repository.Close()
	t.entry, _, err = s.pr.chooseBackup(ctx, t.repository, a)
	if err != nil {
		return err
	}
	t.options = recovery.StageOptions{
		Operation: task.ID.Operation, Version: task.ID.Version, SystemID: a.SystemID, Fetch: t.fetch, Limits: limitsOf(a),
		RecoveryOptions: recovery.RecoveryOptions{
			MinTimeline: task.Timeline, BackupEnded: t.entry.Finished, Progress: s.stalls.Record,
			Backup: s.pr.recordedID(t.entry),
		},
	}
	switch {
	case task.Goal == state.StageFetch:
		err = t.fetchBackup(ctx)
	case task.Goal == state.StageFollow:
		err = t.follow(ctx)
	case task.Goal == state.StageReplay:
		err = t.withTarget(ctx, t.replay)
	// The remaining cases are for state.StagePromote.
	case inst.Recovery.Staged().IsComplete(task.ID.Operation):
		t.options.Fetch = nil // a promoted copy needs neither the backup nor the target
		err = t.promote(ctx)
	default:
		err = t.withTarget(ctx, t.promote)
	}
	if err != nil {
		return err
	}
	s.publish(t.result)
	return nil
}

// limitsOf returns recovery.StageOptions.Limits for an assignment.
func limitsOf(a state.Assignment) map[string]int64 {
	limits := map[string]int64{private.OriginsSetting(a.Server.Version): private.DefaultOrigins}
	for _, name := range pgconf.HotStandbyMinimums {
		limits[name] = pg.DefaultStandbyMinimum(a.Server.Version).Of(name)
	}
	for name := range limits {
		if value, err := strconv.ParseInt(a.Settings[name], 0, 64); err == nil {
			limits[name] = value
		}
	}
	return limits
}

// fetchBackup implements state.StageFetch. A restore that includes the latest writes stops them next, so its future primary
// checks the archive while they still continue. The fetch may have taken hours since the request was checked.
func (t *stagingAttempt) fetchBackup(ctx context.Context) error {
	if err := t.inst.Recovery.Staged().Fetch(ctx, t.options); err != nil {
		return err
	}
	if t.assignment.Node != t.task.Primary || !t.task.Source.IncludesLatestWrites() {
		return nil
	}
	return checkGaps(ctx, t.repository, t.entry, t.assignment)
}

func (t *stagingAttempt) fetch(ctx context.Context, dir string) error {
	pr := t.stager.pr
	if err := checkSpace(t.entry, t.inst.DataDir(), t.inst.Data.WALDir); err != nil {
		return err
	}
	o := pitr.FetchOptions(pr.env, t.inst, t.repository, t.entry, t.tablespaces, dir)
	o.Basis = pr.basis(t.inst, t.assignment)
	o.Progress = t.stager.recordFetched
	o.NeedsWriteBack = pace.KernelWritesBackSoon // the node's server shares the disk
	return restore.Fetch(ctx, o)
}

// tablespaces implements pitr.TablespaceMapper. A future standby never uses an original location, even a free one,
// because its running server may yet replay a CREATE TABLESPACE for it.
func (t *stagingAttempt) tablespaces(string) func(backup.Tablespace) string {
	place := t.inst.Data.Tablespaces.Locator(t.task.ID.Operation)
	return func(ts backup.Tablespace) string {
		if dir := place(ts.Location); dir != ts.Location || t.assignment.Node == t.task.Primary {
			return dir
		}
		return place(ts.Location) // the original location is now taken
	}
}

// withWAL calls run while the repository's WAL is served to the copy. needed is as in pitr.NewSource.
func (t *stagingAttempt) withWAL(ctx context.Context, needed func(pg.WALFile) bool, run func(context.Context) error) error {
	pr := t.stager.pr
	source, err := pitr.NewSource(ctx, &pr.env, pr.server, pitr.StageService, t.task.Source.Repository,
		t.repository.SystemID(), needed)
	if err != nil {
		return err
	}
	defer source.Close()
	t.options.RestoreCommand = source.RestoreCommand
	return source.Explain(run(ctx))
}

// withTarget is like withWAL, but first adds the recovery target to the options.
func (t *stagingAttempt) withTarget(ctx context.Context, run func(context.Context) error) error {
	target, window, err := t.stager.pr.findTarget(ctx, t.repository, t.entry, t.assignment)
	if err != nil {
		return err
	}
	t.window = window
	t.options.Target = target
	t.options.AtLeast = pitr.MinRecoveredLSN(target, t.entry, window)
	t.options.Buffers = pitr.Buffers(&t.stager.pr.env, t.entry, window.To)
	return explainGap(t.withWAL(ctx, pitr.NeededSegments(ctx, t.repository, t.entry, window, target), run), window)
}

// promote recovers the copy to its target and promotes it. If the repository already has the task's timeline, it only
// reports the next free one.
func (t *stagingAttempt) promote(ctx context.Context) (err error) {
	t.result.NextTimeline, err = wal.NextTimeline(ctx, t.repository)
	if err != nil {
		return err
	}
	if t.result.NextTimeline > t.task.Timeline {
		return nil // the leader reserves a later timeline
	}
	t.options.Copy, err = t.stager.pr.restoresCopy(ctx, t.repository, t.assignment)
	if err != nil {
		return err
	}
	reached, b, err := t.inst.Recovery.Staged().Promote(ctx, t.options)
	t.result.Warnings = reached.Warnings
	t.result.Branch = state.StagedBranch{
		ID: b.ID, SwitchPoint: reached.LSN, End: state.Position{Timeline: b.Timeline, LSN: b.Checkpoint},
	}
	if err != nil {
		return err
	}
	t.result.History, err = t.inst.Recovery.Staged().History(b)
	return err
}

// minEarlyReplay is the amount of WAL below which StageReplay does nothing. So little WAL rarely has a checkpoint from
// which StageFollow could resume.
const minEarlyReplay = 256 * pg.MB

// replay lets a future standby replay WAL up to the target while the primary's copy is promoted.
func (t *stagingAttempt) replay(ctx context.Context) error {
	o := t.options
	if t.window.To <= t.entry.StopLSN+pg.LSN(max(minEarlyReplay, pg.Bytes(t.entry.SegmentSize))) {
		return nil
	}
	if o.Target.Kind == recovery.TargetLatest { // without a target, the server would be promoted
		o.Target = recovery.Target{Kind: recovery.TargetLSN, LSN: o.AtLeast, Timeline: o.Target.Timeline}
	}
	return t.inst.Recovery.Staged().Replay(ctx, o)
}

// follow replays the archive up to the switch point, and then the branch, which it fetches from the next primary.
func (t *stagingAttempt) follow(ctx context.Context) error {
	b, size := t.task.Branch, t.entry.SegmentSize
	t.result.Branch = b
	t.options.Buffers = pitr.Buffers(&t.stager.pr.env, t.entry, b.SwitchPoint)
	needed := func(segment pg.WALFile) bool {
		end := segment.StartLSN(size) + pg.LSN(size)
		return end > t.entry.StopLSN && end <= b.SwitchPoint
	}
	return t.withWAL(ctx, needed, func(ctx context.Context) error {
		return t.inst.Recovery.Staged().Follow(ctx, t.options, branchOf(b), func() (io.ReadCloser, error) {
			return t.stager.cfg.FetchWAL(ctx, t.task.Primary, b)
		})
	})
}

func branchOf(b state.StagedBranch) recovery.Branch {
	return recovery.Branch{ID: b.ID, Timeline: b.End.Timeline, Checkpoint: b.End.LSN}
}
