package sim

import (
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
)

// stagedCopy is the data that a host has staged for a restore. The zero value means none.
type stagedCopy struct {
	operation uint64
	disk      disk
	branch    state.StagedBranch
}

// runBackups advances the jobs, the archiver and the staged copy of a host.
func (w *World) runBackups(h *host) {
	if w.repository.timelines == nil || !h.responsive() || h.appliedRecord().Spec == nil {
		return
	}
	h.runJobs()
	w.runArchiver(h)
	rec, r := h.appliedRecord(), h.ramd
	if restore.MayDiscard(rec, h.name, h.staged.operation) {
		h.staged = stagedCopy{}
	}
	switch task, found := restore.TaskOf(rec, h.name); {
	case !found:
		r.staging = nil
	case r.staging == nil || r.staging.ID != task.ID:
		r.staging = &state.StagingReport{ID: task.ID, State: state.StagingWorks}
	case rec.VerificationOn(h.name) != nil: // the copy may need its disk space
	case r.staging.State == state.StagingWorks && task.ID.Operation >= h.staged.operation && w.soon(20):
		outcome := h.stage(task)
		r.staging = &state.StagingReport{ID: task.ID, State: outcome, Branch: h.staged.branch}
		if h.staged.branch.ID != "" {
			r.staging.History = h.staged.disk.timelineHistory()
		}
		w.logf("%s: staging for operation %d, %s: %s", h.name, task.ID.Operation, task.Goal, outcome)
	}
}

// stage brings the staged copy to the goal of a task.
func (h *host) stage(task state.StagingTask) state.StagingState {
	w, c := h.w, &h.staged
	if c.operation != task.ID.Operation {
		*c = stagedCopy{operation: task.ID.Operation}
	}
	switch {
	case h.diskFull:
		return state.StagingFailed
	case task.Goal == state.StageFetch, task.Goal == state.StageReplay: // the model has no work for these goals
	case c.branch.End.Timeline >= task.Timeline && c.branch.ID != "": // the copy is already on that timeline
	case task.Goal == state.StageFollow:
		from := w.byName[task.Primary]
		if !from.responsive() || !w.connected(h.name, from.name) || from.staged.branch != task.Branch {
			return state.StagingFailed
		}
		c.disk.copyFrom(&from.staged.disk)
		c.disk.wal, c.branch = slices.Clone(c.disk.wal), task.Branch
	default:
		if c.branch.ID == "" {
			var reached bool
			c.disk, reached = w.repository.recoverTo(task.Source.Target)
			if !reached {
				return state.StagingFailed
			}
		}
		h.promoteCopy(task)
	}
	return state.StagingDone
}

func (h *host) promoteCopy(task state.StagingTask) {
	w, c, d := h.w, &h.staged, &h.staged.disk
	w.writes++
	if c.branch.ID == "" {
		c.branch = state.StagedBranch{ID: fmt.Sprint(w.writes), SwitchPoint: lsn(len(d.wal))}
	}
	d.history = append(slices.Clip(d.history), timelineStart{task.Timeline, len(d.wal)})
	d.controlState, d.checkpoint = "shut down", lsn(len(d.wal))
	d.wal = append(d.wal, walRecord{task.Timeline, w.writes, w.now, shutdownCheckpoint, h.name})
	d.flushed, c.branch.End = len(d.wal), state.Position{Timeline: task.Timeline, LSN: d.checkpoint}
}

// activate replaces the data directory with the staged copy. It returns an error message if there is none.
func (h *host) activate(a state.Assignment) (problem string) {
	if h.staged.operation != a.Data.Source.Staged || h.staged.branch != a.Data.Source.Branch {
		return "the staged copy is gone"
	}
	if op, _ := h.w.Record.Operation(h.staged.operation); op.Phase.Cancel {
		h.w.violation("S2: %s activates the data of %s, which is not committed", h.name, op.Title())
	}
	h.disk, h.staged = h.staged.disk, stagedCopy{}
	h.disk.generation = a.Data.Generation
	h.w.logf("%s: restored to %s, timeline %d", h.name, lsn(h.disk.flushed), h.disk.timeline())
	return ""
}

// restoreBackup replaces the data directory of a standby with the backup.
func (h *host) restoreBackup(a state.Assignment) {
	h.disk = disk{generation: a.Data.Generation, backupLabel: true}
	h.disk.copyFrom(&h.w.repository.backup)
}

// checkRestore checks the commit of a restore, and ends the guarantee for the writes that it discards. No earlier phase
// ends any, so the checks of S2 cover cancellations and failures.
func (w *World) checkRestore(after *state.Record, done state.Restored) {
	staged := &host{disk: w.byName[after.Primary].staged.disk}
	for t := range w.repository.timelines {
		if t >= staged.disk.timeline() {
			w.violation("timeline %d is restored, but recoveries would follow a higher one", staged.disk.timeline())
		}
	}
	complete := done.Source.IncludesLatestWrites() && after.ActiveOperation(restore.Name).Warning == ""
	lost := func(a ack) bool { return a.guaranteed && !staged.has(a) }
	if complete && !w.dataLost && slices.ContainsFunc(w.acks.all, lost) {
		w.violation("S2: a restore to the end of the archive loses acknowledged writes without a warning")
	}
	w.acks = ackLog{}
	w.restores++
}

// Restores returns the number of committed restores.
func (w *World) Restores() int { return w.restores }

// IsRestored reports whether the primary's history branches off at the end of the backup.
func (w *World) IsRestored() bool {
	backup := &w.repository.backup
	d, n := w.byName[w.Record.Primary].disk, len(backup.wal)
	return len(d.wal) > n && slices.Equal(d.wal[:n], backup.wal) && d.wal[n].timeline > backup.timeline()
}

// AllowRestores takes a backup, and makes the operator in Run start and cancel restores.
func (w *World) AllowRestores() {
	w.TakeBackup()
	w.enabledFaults = append(w.enabledFaults, faultKind{"operator restores", 6, (*World).operateRestore})
}

// operateRestore makes a random request about a restore, which may be rejected.
func (w *World) operateRestore(h *host) {
	_ = w.Operate(func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
		if _, uncommitted := restore.Uncommitted(rec); uncommitted && w.chance(40) {
			return Cancel(restore.Name)(rec, obs)
		}
		return restore.Start(rec, obs, restore.Request{Source: w.randomSource(), Node: h.name, StopWrites: w.chance(25)})
	})
}

// randomSource returns the end of the archive, or a position that may be beyond it.
func (w *World) randomSource() state.RestoreSource {
	if w.chance(30) {
		return state.RestoreSource{ArchivedUpTo: 1}
	}
	first, last := len(w.repository.backup.wal), len(w.repository.latest().wal)
	return state.RestoreSource{Target: state.RecoveryTarget{LSN: lsn(first + w.random.IntN(last-first+segmentRecords))}}
}

// finishRestore does what a restore needs from an operator: it restores again if the primary has lost the restored
// data, or never received it.
func (w *World) finishRestore() {
	if w.repository.timelines == nil {
		return
	}
	_ = w.Operate(func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
		p := w.byName[rec.Primary]
		lost := p != nil && p.lacksRestoredData(rec) ||
			!slices.ContainsFunc(w.hosts, func(h *host) bool { return !h.lacksRestoredData(rec) })
		if _, uncommitted := restore.Uncommitted(rec); uncommitted || !lost {
			return state.StateChange{}, errors.New("no further restore is needed")
		}
		i := w.random.IntN(len(rec.Spec.Nodes))
		return restore.Start(rec, obs, restore.Request{Node: rec.Spec.Nodes[i].Name})
	})
}

func (h *host) lacksRestoredData(rec *state.Record) bool {
	source := rec.Assignments[h.name].Data.Source
	hasOtherCopy := source.Kind == state.FromStaged && h.staged.branch != source.Branch
	return h.disk.generation < rec.MinGeneration && (h.staged.operation == 0 || hasOtherCopy)
}
