package prewarm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/memory"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/hotset"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/state"
)

// maxReplayBacklog is the amount of received WAL at which loading leaves the disk to replay.
const maxReplayBacklog = 64 << 20

// The reasons for which loading stops early.
var (
	errMemory = errors.New("limited by memory")
	errReplay = errors.New("WAL replay takes precedence")
)

// Config is the argument of NewWarmer. All fields are required.
type Config struct {
	Server *local.Server
	Latest *local.Latest
	// Fetch calls Source.Respond on a node.
	Fetch func(ctx context.Context, node string, r Request) (Response, error)
	// ReportNow makes the agent send a report. It must not block.
	ReportNow func()
}

// Warmer loads the primary's hot blocks on the local standby. It implements local.Worker.
type Warmer struct {
	env    local.Environment
	cfg    Config
	report atomic.Pointer[state.CacheReport]
	// buffers belongs to the current task, and outlasts it so that a switchover does not repeat earlier work.
	buffers buffers
}

// NewWarmer returns a Warmer that does nothing until Run is called.
func NewWarmer(env local.Environment, cfg Config) *Warmer {
	return &Warmer{env: env, cfg: cfg}
}

// AddToReport sets state.Report.Cache.
func (w *Warmer) AddToReport(r *state.Report) { r.Cache = w.report.Load() }

// task describes what to load. The zero task means that there is no work.
type task struct {
	primary    string
	switchover uint64 // as in Request
	// cleanUpPID is set instead of the other fields on a primary. It is the process ID of the postmaster.
	cleanUpPID int
}

func (w *Warmer) task() task {
	rec := w.env.Record()
	server := w.cfg.Latest.Observation().Server
	if w.env.CatchUp.Done() && mayCleanUp(rec, w.cfg.Latest.Assignment(), server) {
		return task{cleanUpPID: server.PID}
	}
	waiting := switchover.AwaitingCache(rec, w.env.Node)
	if !switchover.Prewarms(rec, w.env.Node, server, waiting != 0) {
		return task{}
	}
	return task{primary: rec.Primary, switchover: waiting}
}

// mayCleanUp reports whether a server is a primary that ramd may change.
func mayCleanUp(rec *state.Record, a state.Assignment, server pg.Server) bool {
	return rec.Pause == nil && nodeplan.InService(a) && runsAsPrimary(a, server)
}

// cleanUp drops the function that ram 0.2 may have left in the databases, and retries until ctx is done. The first
// attempt waits too, because a new primary has more urgent work.
func (w *Warmer) cleanUp(ctx context.Context) {
	for failures := 0; clock.Sleep(ctx, backoff.Delay(minInterval, time.Hour, failures)); failures++ {
		err := serverOf(w.cfg.Server.Opened()).DropHiddenFunction(ctx)
		if err == nil {
			return
		}
		w.env.Log.Debug().Err(err).Msg("could not drop the prewarming function of ram 0.2; retrying")
	}
}

// Run keeps the cache warm until ctx is done. It always returns nil.
func (w *Warmer) Run(ctx context.Context) error {
	local.RunTasks(ctx, w.env, w.cfg.Latest, w.task, func(ctx context.Context, t task) {
		if t.cleanUpPID != 0 {
			w.cleanUp(ctx)
			return
		}
		defer w.report.Store(nil)
		f := follower{Warmer: w, task: t}
		f.run(ctx)
	})
	return nil
}

// follower carries out one task.
type follower struct {
	*Warmer
	task     task
	hot      Response
	progress state.CacheReport
	budget   budget
	// due is when hot is compared with the page cache again, and loadErr is the result of the latest attempt.
	due     time.Time
	loadErr error
	// warmRounds counts the comparisons in a row that have found all of hot in the page cache.
	warmRounds int
}

func (f *follower) run(ctx context.Context) {
	// A new primary has no hot blocks yet, and may not have been promoted.
	if f.task.switchover == 0 && !clock.Sleep(ctx, minInterval) {
		return
	}
	for {
		err := f.round(ctx)
		if ctx.Err() != nil {
			return
		}
		f.progress.Problem = ""
		if err != nil {
			f.progress.Problem = err.Error()
		}
		// A switchover continues even after an error, because a warm cache is only an optimization.
		f.progress.FinishedFor = f.task.switchover
		f.publish()
		if f.task.switchover != 0 {
			f.cfg.ReportNow()
		}
		if !clock.Sleep(ctx, minInterval) {
			return
		}
	}
}

func (f *follower) publish() { f.report.Store(new(f.progress)) }

// round updates the hot blocks, and loads them if they have changed or may have been evicted.
func (f *follower) round(ctx context.Context) error {
	if f.replayIsBehind() {
		f.due = time.Time{}
		return errReplay
	}
	response, err := f.cfg.Fetch(ctx, f.task.primary, Request{Have: f.hot.ID, Switchover: f.task.switchover})
	if err != nil {
		return fmt.Errorf("get the hot blocks of node %s: %w", f.task.primary, err)
	}
	if response.ID != f.hot.ID {
		f.hot = response
		f.warmRounds = 0
		f.due = time.Time{}
	}
	if time.Now().Before(f.due) {
		return f.loadErr
	}
	f.loadErr = f.load(ctx)
	f.due = time.Now().Add(pauseAfterLoad(f.hot.Set, f.loadErr, f.warmRounds))
	return f.loadErr
}

// maxWarmRounds limits the growth of pauseAfterLoad.
const maxWarmRounds = 2

// pauseAfterLoad returns the time until the next comparison with the page cache. It grows while the kernel evicts
// nothing, because the comparisons are then most of what warming costs.
func pauseAfterLoad(set hotset.Set, loadErr error, warmRounds int) time.Duration {
	interval := intervalFor(set)
	if loadErr != nil {
		return interval
	}
	slowdown := 1 + min(warmRounds, maxWarmRounds)
	return 2 * min(time.Duration(slowdown)*interval, maxInterval)
}

func (f *follower) replayIsBehind() bool {
	server := f.cfg.Latest.Observation().Server
	return server.ReplayLSN.Behind(server.LSN) > maxReplayBacklog
}

// load loads the hot blocks into the page cache, and from there into shared buffers.
func (f *follower) load(ctx context.Context) error {
	dir := dirOf(f.cfg.Server.Opened()) // the agent has observed the server
	available, err := memory.Read(os.DirFS("/"))
	if err != nil {
		return err
	}
	capacity := available.Total * 9 / 10 // the remainder is for WAL and for replay
	found, err := dir.Compare(ctx, f.hot.Set, capacity)
	if err != nil {
		return err
	}
	if found.Cached < found.Hot {
		f.warmRounds = 0
	} else {
		f.warmRounds++
	}
	f.progress = state.CacheReport{Hot: found.Hot, Cached: found.Cached, FinishedFor: f.progress.FinishedFor}
	f.budget.refill(available, time.Now())
	readErr := f.read(ctx, dir, found)
	if readErr != nil && !errors.Is(readErr, errMemory) {
		return readErr
	}
	if len(found.Missing.Files) > 0 {
		if found, err = dir.Compare(ctx, f.hot.Set, capacity); err != nil {
			return err
		}
	}
	// The page cache gives most of the benefit, so this failure is not reported as a problem.
	if err := f.fill(ctx, found.Ready, available.Limit); err != nil {
		f.env.Log.Debug().Err(err).Msg("could not load all hot blocks into shared buffers")
	}
	return readErr
}

// read reads the hot blocks that are not in the page cache, within the limits for the disk and the memory.
func (f *follower) read(ctx context.Context, dir hotset.Dir, found hotset.Comparison) error {
	pace := pacer{urgent: f.task.switchover != 0}
	var loaded pg.Bytes
	err := dir.Load(found.Missing, func(read hotset.Read) error {
		loaded += read.Size
		f.progress.Cached += read.Hot
		f.publish()
		switch {
		case !f.budget.spend(read.Size):
			return errMemory
		case f.replayIsBehind():
			return errReplay
		}
		return pace.wait(ctx, read)
	})
	if loaded > 0 {
		f.env.Log.Debug().Err(err).Stringer("size", loaded).Msg("loaded hot blocks of the primary")
	}
	if err == nil && found.Cached+found.Missing.Size() < found.Hot {
		// Compare has omitted the blocks that exceed the capacity.
		return errMemory
	}
	return err
}
