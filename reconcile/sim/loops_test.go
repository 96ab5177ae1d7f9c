package sim

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/leader"
	"github.com/ramhq/ram/reconcile/state"
)

// realLoops runs the loops of packages agent and leader in a World, within a synctest bubble. The World provides the
// hosts, PostgreSQL, the network, Raft and the checks.
//
// The Go runtime schedules the goroutines, so a seed alone does not determine all events. The loops record their
// schedule, from which a replayer repeats them.
type realLoops struct {
	w  *World
	mu sync.Mutex // guards the World; the simulation holds it except during wait

	random   *rand.Rand // for delays and losses; a replay does not draw these numbers
	schedule schedule
	effects  []effect // of the current tick

	ctx       context.Context
	cancel    context.CancelFunc
	processes map[*host]*process
	running   sync.WaitGroup
}

// process is one ramd. It implements agent.LeaderClient, agent.Voters, leader.Store, leader.Group and leader.Peers.
type process struct {
	*realLoops
	h      *host
	ramd   *ramd // the World's state of this process; h.ramd differs once the process has exited
	ctx    context.Context
	cancel context.CancelFunc
	agent  *agent.Agent
	leader *leader.Leader
	route  agent.Route

	server        *server       // as of the last tick
	walSerial     uint64        // of the WAL store's assignment, as of the last tick
	pathChanges   int           // as of the last tick
	exited        chan struct{} // for agent.Host
	applied       int           // the number of applied commands at the last tick
	changed       chan struct{} // for leader.Store; closed when the cluster state changes
	leading       *leadership   // the leadership that Leader.Run is serving
	stopLeading   context.CancelFunc
	stopped       chan struct{} // closed when Leader.Run has returned
	resumed       chan struct{} // closed when a suspension ends; nil unless a loop waits for that
	primaryFailed bool          // the leader was woken by missing heartbeats
	sessionFrom   time.Duration // when the session that the next probe takes was opened
}

// runRealLoops replaces the simulated agents and leaders of a World with the real ones. The caller must call stop.
func runRealLoops(w *World, seed uint64) *realLoops {
	l := &realLoops{w: w, random: rand.New(rand.NewPCG(seed, 4)), processes: map[*host]*process{}}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	w.runWith(l)
	l.mu.Lock()
	return l
}

// runWith replaces the simulated agents and leaders.
func (w *World) runWith(ramds ramdRunner) {
	w.ramds, w.unreachableAfter = ramds, 5*time.Second
	w.electedLeader().ramd.leadership.reports.UnreachableAfter = w.unreachableAfter
}

func (l *realLoops) stop() {
	l.mu.Unlock()
	l.cancel()
	l.running.Wait()
}

// wait runs all loops for one tick, and then starts and stops them to match the World.
func (l *realLoops) wait() {
	l.mu.Unlock()
	time.Sleep(tick)
	synctest.Wait()
	l.mu.Lock()
	l.schedule, l.effects = append(l.schedule, l.effects), nil
	newLeader := false
	for _, h := range l.w.hosts {
		p := l.processes[h]
		if p != nil && h.ramd != p.ramd {
			p.cancel()
			delete(l.processes, h)
			p = nil
		}
		if p == nil && h.ramd != nil {
			p = l.start(h)
		}
		if p != nil && h.responsive() {
			newLeader = p.update() || newLeader
		}
	}
	if newLeader {
		for _, p := range l.processes {
			p.agent.ReportNow()
		}
	}
}

// start starts the loops of a ramd.
func (l *realLoops) start(h *host) *process {
	p := &process{realLoops: l, h: h, ramd: h.ramd, exited: make(chan struct{}, 1), changed: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancel(l.ctx)
	config := agent.Config{
		Name: h.name, Incarnation: h.id, Leader: p, Voters: p, Timeouts: p.timeouts,
		Logger: zerolog.Nop(), Interval: time.Second,
		Record: func() *state.Record {
			p.mu.Lock()
			defer p.mu.Unlock()
			return p.record()
		},
		// A server presents its certificate as soon as it has loaded the configuration.
		AddToReport: func(r *state.Report) {
			r.TLSVerified = r.Server.State == pg.ServerRunning && r.LoadedSerial == r.Serial
			p.mu.Lock()
			defer p.mu.Unlock()
			r.Diagnostics = h.diagnostics()
			if l.w.measuresPaths && h.ramd == p.ramd {
				r.Links = h.checkLinks()
				r.Paths = h.reportPaths()
			}
			p.addWALStore(r)
		},
	}
	if h.node.HasData() {
		config.Host = localHost{p}
	} else {
		config.FollowWAL = p.followWAL
	}
	p.agent = agent.New(config)
	p.leader = leader.New(leader.Config{
		Name: h.name, Store: p, Group: p, Peers: p, Push: p.push,
		Logger: zerolog.Nop(), UnreachableAfter: l.w.unreachableAfter, Interval: time.Second,
	})
	l.processes[h] = p
	l.running.Go(func() { _ = p.agent.Run(p.ctx) })
	return p
}

// update notifies a ramd's loops of the events of the last tick. It reports whether the ramd has become the leader.
func (p *process) update() (newLeader bool) {
	if p.resumed != nil {
		close(p.resumed)
		p.resumed = nil
	}
	if p.server != nil && p.h.server == nil {
		select {
		case p.exited <- struct{}{}:
		default:
		}
	}
	p.server = p.h.server
	if serial := p.ramd.wal.assignment.Serial; serial != p.walSerial {
		p.walSerial = serial
		p.agent.ReportNow()
	}
	if changes := p.ramd.paths.changes; changes != p.pathChanges {
		p.pathChanges = changes
		p.agent.ReportNow()
	}
	p.recordChanged()
	if p.leading != nil && p.leading != p.ramd.leadership {
		p.stopLeading()
		select {
		case <-p.stopped:
			p.leading = nil
		default:
			return false
		}
	}
	if p.leading == nil && p.ramd.leadership != nil {
		p.leading, p.stopped = p.ramd.leadership, make(chan struct{})
		var ctx context.Context
		ctx, p.stopLeading = context.WithCancel(p.ctx)
		p.running.Go(func() {
			defer close(p.stopped)
			_ = p.leader.Run(ctx)
		})
		newLeader = true
	}
	silent := p.h.silence(p.ramd) > liveness.ProbeAfter(p.h.failoverSpec().Detect.Std())
	if silent && !p.primaryFailed {
		p.leader.Wake()
	}
	p.primaryFailed = silent
	return newLeader
}

func (p *process) recordChanged() {
	if p.applied != p.ramd.applied {
		p.applied = p.ramd.applied
		close(p.changed)
		p.changed = make(chan struct{})
	}
}

func (l *realLoops) assign(h *host, in instructions) {
	if p := l.processes[h]; p != nil {
		a := p.agent
		l.running.Go(func() { // Assign waits for the agent, which may be waiting for the World
			a.Assign(agent.Instructions{Assignment: in.assignment, Timeouts: in.timeouts, Paused: in.paused})
		})
	}
}

var (
	errExited     = errors.New("this ramd has exited")
	errNoResponse = errors.New("the node does not respond")
)

// pause sleeps for d, and longer while the ramd is suspended. The caller must hold mu, which is released during the
// sleep.
func (p *process) pause(ctx context.Context, d time.Duration) error {
	p.mu.Unlock()
	clock.Sleep(ctx, d)
	return p.lock(ctx)
}

// lock locks the World for an action of this ramd, once that is not suspended. It holds mu even if it returns an error.
func (p *process) lock(ctx context.Context) error {
	for {
		p.mu.Lock()
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case p.h.ramd != p.ramd:
			return errExited
		case p.h.responsive():
			return nil
		}
		if p.resumed == nil {
			p.resumed = make(chan struct{})
		}
		resumed := p.resumed
		p.mu.Unlock()
		select {
		case <-resumed:
		case <-ctx.Done(): // also when the ramd exits
		}
	}
}

// call sends a request to a ramd, possibly this one, and runs handle there. The caller must not hold mu.
func (p *process) call(ctx context.Context, node string, handle func(o *process) error) error {
	return p.callPort(ctx, node, state.ServiceAPI, handle)
}

// callPort is like call, for any port of a ramd.
func (p *process) callPort(ctx context.Context, node string, port state.Service, handle func(o *process) error) error {
	err := p.lock(ctx)
	defer p.mu.Unlock()
	if err != nil {
		return err
	}
	if p.w.firewalled[connection{p.h.name, node, port}] {
		return p.awaitTimeout(ctx)
	}
	if err := p.transmit(ctx, p.h.name, node); err != nil {
		return err
	}
	o := p.processes[p.w.byName[node]]
	for o != nil && !o.h.responsive() {
		if err := p.pause(ctx, tick); err != nil {
			return err
		}
	}
	if o == nil || o.h.ramd != o.ramd {
		return errNoResponse
	}
	if err := handle(o); err != nil {
		return err
	}
	return p.transmit(ctx, node, p.h.name)
}

// transmit simulates the latency of a message. For a lost message it blocks until ctx is done.
func (p *process) transmit(ctx context.Context, from, to string) error {
	w := p.w
	if from == to {
		return nil
	}
	if !w.reaches(from, to) || p.random.IntN(100) < w.lossPercent {
		return p.awaitTimeout(ctx)
	}
	delay := time.Millisecond*time.Duration(1+p.random.IntN(10)) + w.latency(from, to) + w.lossDelay(from, to, p.random)
	if w.lossPercent > 0 && p.random.IntN(10) == 0 {
		delay += tick * time.Duration(p.random.IntN(100))
	}
	return p.pause(ctx, delay)
}

// awaitTimeout blocks until ctx is done. The caller must hold mu, which is released meanwhile.
func (p *process) awaitTimeout(ctx context.Context) error {
	p.mu.Unlock()
	defer p.mu.Lock()
	<-ctx.Done()
	return ctx.Err()
}

func (p *process) record() *state.Record { return p.w.records[p.ramd.applied] }

func (p *process) timeouts() state.Timeouts {
	p.mu.Lock()
	defer p.mu.Unlock()
	f := p.w.first.Failover
	return cmp.Or(p.record().Timeouts(), state.Timeouts{Detect: f.Detect.Std(), Lease: f.Lease.Std()})
}
