package provision

import (
	"context"
	"errors"
	"io"
	"runtime/debug"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/disks"
	"github.com/ramhq/ram/cmd/internal/node/pitr"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/state"
)

// Stager keeps the node's staged copy in the state that a restore of the cluster requires. It works beside the agent,
// which continues to manage the server. It is safe for concurrent use.
type Stager struct {
	pr     *Provisioner
	cfg    StagerConfig
	stalls pitr.StallWatch

	// using is held while the copy is changed, activated or discarded.
	using sync.Mutex
	// inst is the instance beside whose data directory the copy is. Only Run uses it.
	inst *instance.Instance

	mu          sync.Mutex // guards the fields below
	report      state.StagingReport
	started     time.Time
	done, total pg.Bytes
}

// StagerConfig is the argument of NewStager. All fields are required.
type StagerConfig struct {
	// RecordChanged returns a channel that is closed at the next change of the cluster state.
	RecordChanged func() <-chan struct{}
	// FetchWAL opens the stream on which another node calls ServeWAL. The stream ends when ctx is done.
	FetchWAL func(ctx context.Context, node string, b state.StagedBranch) (io.ReadCloser, error)
	// ReportNow makes the agent send a report. It must not block.
	ReportNow func()
}

// NewStager returns a Stager that does nothing until Run is called.
func NewStager(pr *Provisioner, c StagerConfig) *Stager { return &Stager{pr: pr, cfg: c} }

const (
	maxStagingAttempts = 3
	stagingRetryDelay  = 2 * time.Second
)

// Run carries out the node's staging tasks and discards unused copies until ctx is done. It always returns nil.
func (s *Stager) Run(ctx context.Context) error {
	s.pr.env.CatchUp.Wait(ctx)
	var last state.StagingID
	for ctx.Err() == nil {
		changed := s.cfg.RecordChanged()
		var retry <-chan time.Time
		if !s.discardUnused() {
			retry = time.After(stagingRetryDelay)
		}
		switch task, found := s.task(); {
		case task.ID == last:
		case found:
			last = task.ID
			s.carryOut(ctx, task)
		default:
			last = state.StagingID{}
			s.publish(state.StagingReport{})
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		}
	}
	return nil
}

func (s *Stager) task() (state.StagingTask, bool) {
	return restore.TaskOf(s.pr.env.Record(), s.pr.env.Node)
}

// discardUnused removes a copy that no restore needs. It reports false if it must be called again.
func (s *Stager) discardUnused() bool {
	s.using.Lock()
	defer s.using.Unlock()
	env, current := &s.pr.env, s.pr.server.Opened()
	if current == nil {
		return false
	}
	if s.inst == nil {
		s.inst = current
	}
	var err error
	// A copy beside a previous location of the data directory can never be activated.
	moved := s.inst.DataDir() != current.DataDir()
	if id, exists := s.inst.Data.Restore.Operation(); exists {
		if moved || restore.MayDiscard(env.Record(), env.Node, id) {
			err = s.inst.Recovery.Staged().Discard()
		}
	}
	env.Warnings.Update(env.Log, err, "could not remove the staged data of a restore", "remove the cause, and ramd retries")
	if err != nil {
		return false
	}
	s.inst = current
	return true
}

// carryOut works on a task until it is done, has failed or is obsolete, and reports the result.
func (s *Stager) carryOut(ctx context.Context, task state.StagingTask) {
	s.using.Lock()
	defer s.using.Unlock()
	defer debug.FreeOSMemory()
	defer s.stalls.End()
	log := s.pr.env.Log.With().Uint64("operation", task.ID.Operation).Str("goal", string(task.Goal)).Logger()
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() { // an interrupted recovery would have to start over, so a later version waits for this one
		s.awaitEnd(ctx, task.ID.Operation)
		cancel()
	})
	// The leader stops a verification, whose scratch directory may occupy the space for the copy.
	s.await(ctx, func() bool { return s.pr.env.Record().VerificationOn(s.pr.env.Node) == nil })
	if ctx.Err() != nil {
		return
	}
	for attempt := 1; ; attempt++ {
		log.Info().Msg("staging a restore")
		s.publish(state.StagingReport{ID: task.ID, State: state.StagingWorks})
		err := s.attempt(ctx, task)
		if next, _ := s.task(); err == nil || ctx.Err() != nil || next.ID != task.ID {
			return
		}
		log.Warn().Err(err).Int("attempt", attempt).Msg("could not stage a restore")
		if attempt == maxStagingAttempts || isPermanent(err) {
			pitr.RecordDamage(ctx, &s.pr.env, task.Source.Repository, task.Source.Backup, err)
			s.fail(task, err)
			return
		}
		clock.Sleep(ctx, stagingRetryDelay)
	}
}

// isPermanent reports whether another attempt would fail in the same way. Writes may be stopped meanwhile.
func isPermanent(err error) bool {
	return errors.Is(err, recovery.ErrTarget) || errors.Is(err, wal.ErrGap) || errors.Is(err, disks.ErrNearlyFull)
}

// fail reports a failure, and frees the space of an incomplete copy. A complete one may have been committed.
func (s *Stager) fail(task state.StagingTask, err error) {
	if s.inst != nil && !s.inst.Recovery.Staged().IsComplete(task.ID.Operation) {
		err = errors.Join(err, s.inst.Recovery.Staged().Discard())
	}
	s.publish(state.StagingReport{ID: task.ID, State: state.StagingFailed, Error: err.Error()})
}

// awaitEnd waits until the node has no task of an operation, or ctx is done.
func (s *Stager) awaitEnd(ctx context.Context, operation uint64) {
	s.await(ctx, func() bool {
		task, _ := s.task()
		return task.ID.Operation != operation
	})
}

// await waits until a condition on the cluster state holds, or ctx is done.
func (s *Stager) await(ctx context.Context, holds func() bool) {
	for ctx.Err() == nil {
		changed := s.cfg.RecordChanged()
		if holds() {
			return
		}
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// attempt makes one attempt at a task, which ends before it fills a disk that the node's server uses.
func (s *Stager) attempt(ctx context.Context, task state.StagingTask) error {
	inst, err := s.pr.server.Instance(ctx)
	if err != nil || inst.Recovery.Staged().IsAhead(task.ID.Operation, task.ID.Version) {
		return err // if there is no error, the local cluster state is outdated
	}
	return disks.WhileSpare(ctx, inst.Data.Restore.Locations, func(ctx context.Context) error {
		return s.stage(ctx, inst, task)
	})
}

func (s *Stager) publish(r state.StagingReport) {
	s.mu.Lock()
	s.report = r
	s.started = time.Now()
	s.done = 0
	s.total = 0
	s.mu.Unlock()
	s.cfg.ReportNow()
}

func (s *Stager) recordFetched(done, total pg.Bytes) {
	s.stalls.RecordBytes(recovery.PhaseFetch, done, total)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done, s.total = done, total
}

// AddToReport sets state.Report.Staging.
func (s *Stager) AddToReport(r *state.Report) { r.Staging = s.progress() }

// progress returns the state of the staged copy, or nil if there is none.
func (s *Stager) progress() *state.StagingReport {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.report
	switch r.State {
	case "":
		return nil
	case state.StagingWorks:
		r.Activity = &state.Activity{
			Step: state.StepRestore, Done: s.done, Total: s.total, For: time.Since(s.started), Stall: s.stalls.Stall(),
		}
	}
	return &r
}

// ServeWAL writes the WAL of the promoted copy to a standby's stream. On failure the stream is incomplete.
func (s *Stager) ServeWAL(ctx context.Context, stream io.Writer, b state.StagedBranch) {
	if err := s.sendWAL(ctx, stream, b); err != nil {
		s.pr.env.Log.Warn().Err(err).Msg("could not send the staged WAL of a restore")
	}
}

func (s *Stager) sendWAL(ctx context.Context, stream io.Writer, b state.StagedBranch) error {
	inst, err := s.pr.server.Instance(ctx)
	if err != nil {
		return err
	}
	return inst.Recovery.Staged().SendWAL(ctx, stream, branchOf(b))
}

// Activate replaces the data directory with the staged copy that an assignment names. Only the agent's goroutine may
// call it.
func (s *Stager) Activate(ctx context.Context, inst *instance.Instance, a state.Assignment) error {
	s.using.Lock()
	defer s.using.Unlock()
	retain, diverged := s.pr.retainReason(a)
	return inst.Recovery.Staged().Activate(ctx, a.Data.Source.Staged, branchOf(a.Data.Source.Branch), recovery.RestoreOptions{
		Generation: a.Data.Generation, SystemID: a.SystemID, Files: s.pr.env.InitialConfig(inst, a),
		Retain: retain, Diverged: diverged,
	})
}
