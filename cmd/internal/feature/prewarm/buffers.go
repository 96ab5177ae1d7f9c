package prewarm

import (
	"context"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/backoff"
	"github.com/ramhq/ram/pg/instance/hotset"
	"github.com/ramhq/ram/spec"
)

// A pass is repeated once 1/tolerableEviction of shared buffers may have been evicted.
const tolerableEviction = 20

// filledDatabases returns the databases whose hot blocks the standbys load into their shared buffers too: those that
// declare hotset.Extension.
func filledDatabases(c *spec.Cluster) (names []string) {
	if c == nil || c.ReleaseTo != "" || !c.Failover.Prewarms() {
		return nil
	}
	isPrewarm := func(e spec.Extension) bool { return e.Name == hotset.Extension && e.Ensure != spec.Absent }
	for _, db := range c.Databases {
		if slices.ContainsFunc(db.Extensions, isPrewarm) {
			names = append(names, db.Name)
		}
	}
	return names
}

// buffers decides when a standby makes a pass, which loads all hot blocks into its shared buffers. The zero value means
// that it has made none.
type buffers struct {
	// pid and crashes identify the server's shared memory.
	pid, crashes int
	// databases is the result of filledDatabases.
	databases []string
	// set is the blocks of the latest pass, and allocated is hotset.Pool.Allocated from before it. In a full pool, a pass
	// evicts some of its own blocks, and so causes another.
	set        hotset.Set
	allocated  pg.Bytes
	incomplete bool
	// repeats counts the passes in a row over the same blocks. The next one waits until repeatAt, because it may be as
	// futile.
	repeats  int
	repeatAt time.Time
	// settledAt is the position of replay when the pool last needed no pass; zero if it needs one.
	settledAt pg.LSN
}

// observe forgets the passes if the server has lost its shared memory, or other databases are to be filled.
func (b *buffers) observe(server pg.Server, databases []string) {
	if b.pid != server.PID || b.crashes != server.Crashes || !slices.Equal(b.databases, databases) {
		*b = buffers{pid: server.PID, crashes: server.Crashes, databases: databases}
	}
}

func (b *buffers) lacksMuchOf(ready hotset.Set) bool {
	return ready.AddedSince(b.set) > ready.Size()/negligible
}

// demand is the situation for which a pass is considered.
type demand struct {
	ready    hotset.Set // hotset.Comparison.Ready
	replayed pg.LSN
	urgent   bool // a switchover waits
	now      time.Time
}

// mayNeedPass reports whether the pool must be examined. It spares an idle standby the session.
func (b *buffers) mayNeedPass(d demand) bool {
	mayRepeat := d.replayed != b.settledAt && !d.now.Before(b.repeatAt)
	return d.urgent || mayRepeat || b.lacksMuchOf(d.ready)
}

// beginPass reports whether a pass is due, and records its beginning if so.
func (b *buffers) beginPass(d demand, pool hotset.Pool) bool {
	hasChanged := b.lacksMuchOf(d.ready)
	wasReset := pool.Allocated < b.allocated
	mayBeEvicted := wasReset || pool.Allocated-b.allocated > pool.Size/tolerableEviction
	if !hasChanged && !mayBeEvicted && !b.incomplete {
		b.settledAt = d.replayed
		b.repeats = 0
		return false
	}
	b.settledAt = 0
	fitsUnusedBuffers := pool.Allocated+d.ready.AddedSince(b.set) <= pool.Size
	if pool.HasReaders && !d.urgent && !fitsUnusedBuffers {
		return false
	}
	b.repeats++
	if hasChanged {
		b.repeats = 0
	}
	b.repeatAt = d.now.Add(backoff.Delay(intervalFor(d.ready), maxSampleAge, b.repeats))
	b.set = d.ready
	b.allocated = pool.Allocated
	return true
}

// fill makes a pass if one is due. ready is hotset.Comparison.Ready, and memoryLimit is memory.Available.Limit.
func (f *follower) fill(ctx context.Context, ready hotset.Set, memoryLimit pg.Bytes) error {
	observed := f.cfg.Latest.Observation().Server
	f.buffers.observe(observed, filledDatabases(f.env.Record().Spec))
	d := demand{ready: ready, replayed: observed.ReplayLSN, urgent: f.task.switchover != 0, now: time.Now()}
	isPossible := observed.State == pg.ServerRunning && len(f.buffers.databases) > 0
	if !isPossible || !f.buffers.mayNeedPass(d) || len(ready.Databases()) == 0 {
		return nil
	}
	pool, err := serverOf(f.cfg.Server.Opened()).Pool(ctx, ready)
	if err != nil {
		return err
	}
	if !f.buffers.beginPass(d, pool) {
		return nil
	}
	err = f.pass(ctx, d, pool, memoryLimit)
	f.buffers.incomplete = err != nil
	return err
}

func (f *follower) pass(ctx context.Context, d demand, pool hotset.Pool, memoryLimit pg.Bytes) error {
	// Replay needs some buffers. Unused ones take no memory yet, so a small host may not be able to back all of them.
	capacity := min(pool.Size-pool.Size/tolerableEviction, memoryLimit/2)
	pace := pacer{urgent: d.urgent}
	err := serverOf(f.cfg.Server.Opened()).Fill(ctx, d.ready, f.buffers.databases, capacity, func(read hotset.Read) error {
		if f.replayIsBehind() {
			return errReplay
		}
		return pace.wait(ctx, read)
	})
	if err != nil {
		return err
	}
	f.env.Log.Debug().Stringer("size", min(d.ready.Size(), capacity)).Stringer("took", time.Since(d.now)).
		Msg("loaded hot blocks into shared buffers")
	return nil
}
