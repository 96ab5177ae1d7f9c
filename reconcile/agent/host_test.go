package agent_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// host is a local PostgreSQL on which every action succeeds by default.
type host struct {
	extraLease atomic.Int64 // nanoseconds that are added to the lease

	exited chan struct{}

	mu       sync.Mutex
	state    nodeplan.HostState
	executed []nodeplan.ActionKind
	// observeErr is returned by Observe.
	observeErr error
	// observeHangs makes Observe block until its context is done. probeErr is returned by Probe.
	observeHangs bool
	probeErr     error
	// probeDelay is how long Probe takes. It must be set before the agent runs.
	probeDelay time.Duration
	// probe, unless it is nil, replaces Probe. It must be set before the agent runs.
	probe func(context.Context) error
	// observeGate, unless it is nil, delays each return of Observe until it receives from it.
	observeGate chan struct{}
	// errs are the errors that actions return. Actions in blocking run until their context is done. durations overrides
	// the default of 100 ms for an action.
	errs      map[nodeplan.ActionKind]error
	blocking  map[nodeplan.ActionKind]bool
	durations map[nodeplan.ActionKind]time.Duration
	// failureDelay is how long an action takes to return its error. It must be set before the agent runs.
	failureDelay time.Duration
	// flushDisks is agent.Config.FlushDisks.
	flushDisks func(context.Context) error
	// noLease makes all voters but one reject the lease.
	noLease bool
	// leaseEnd is when the lease expires. expired is set if that happened during an action.
	leaseEnd time.Time
	expired  bool
}

func newHost() *host {
	return &host{
		state: nodeplan.HostState{Data: pg.DataDirectory{State: pg.DirAbsent}, Server: pg.Server{State: pg.ServerStopped}},
		errs:  map[nodeplan.ActionKind]error{}, blocking: map[nodeplan.ActionKind]bool{},
	}
}

func (h *host) Exited() <-chan struct{} { return h.exited }

func (h *host) Observe(ctx context.Context, _ state.Assignment) (nodeplan.HostState, error) {
	h.mu.Lock()
	observed, hangs, gate, err := h.state, h.observeHangs, h.observeGate, h.observeErr
	h.mu.Unlock()
	if gate != nil {
		<-gate
	}
	if hangs {
		<-ctx.Done()
	}
	return observed, err
}

func (h *host) Execute(ctx context.Context, a state.Assignment, action nodeplan.Action, progress func(done, total pg.Bytes)) error {
	h.mu.Lock()
	h.executed = append(h.executed, action.Kind)
	err, blocks := h.errs[action.Kind], h.blocking[action.Kind]
	h.mu.Unlock()
	if blocks {
		progress(pg.MB, 2*pg.MB)
		<-ctx.Done()
		return ctx.Err()
	}
	if err != nil {
		time.Sleep(h.failureDelay)
		return err
	}
	h.spendTime(action.Kind)
	h.mu.Lock()
	defer h.mu.Unlock()
	l := &h.state
	switch action.Kind {
	case nodeplan.ActInit, nodeplan.ActClone:
		l.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: a.Data.Generation, Standby: a.Role() == state.RoleStandby}
	case nodeplan.ActWrite:
		l.WrittenSerial = a.Serial
	case nodeplan.ActStart:
		l.Server = pg.Server{State: pg.ServerRunning, Guarded: true, Recovery: a.Role() == state.RoleStandby, Receiver: &pg.WALReceiver{Status: "streaming"}}
		l.LoadedSerial, l.StartedSerial = a.Serial, a.Serial
	case nodeplan.ActStop:
		l.Server = pg.Server{State: pg.ServerStopped}
	case nodeplan.ActPromote:
		l.Server.Recovery, l.Data.Standby = false, false
	case nodeplan.ActReload:
		l.LoadedSerial = a.Serial
	case nodeplan.ActFinish:
		l.AppliedSerial = a.Serial
	case nodeplan.ActRelease:
		if h.leaseEnd.After(time.Now()) { // like localpg, require a valid lease; that of an earlier server may have expired
			l.ReleasedTo = "postgresql.service"
		}
	}
	return nil
}

// spendTime lets the duration of an action pass, and checks the lease as the guard does.
func (h *host) spendTime(action nodeplan.ActionKind) {
	for range max(h.durations[action]/(100*time.Millisecond), 1) {
		time.Sleep(100 * time.Millisecond)
		h.mu.Lock()
		h.expired = h.expired || !h.leaseEnd.IsZero() && time.Now().After(h.leaseEnd)
		h.mu.Unlock()
	}
}

func (h *host) leaseExpired() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.expired
}

func (h *host) RenewLease(_ context.Context, lease liveness.Lease) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.leaseEnd = lease.Until
	return nil
}

func (h *host) DelegateLease(context.Context, uint64, time.Duration) error {
	return errors.New("the cluster state of these tests permits no delegation")
}

func (h *host) Probe(ctx context.Context) error {
	if h.probe != nil {
		return h.probe(ctx)
	}
	time.Sleep(h.probeDelay)
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.probeErr
}

func (h *host) Ping(ctx context.Context) pg.ServerState {
	h.mu.Lock()
	server, hangs := h.state.Server.State, h.observeHangs
	h.mu.Unlock()
	if hangs {
		<-ctx.Done()
		return pg.ServerUnresponsive
	}
	return server
}

// voters simulates three voters. The first always grants the lease; the others do unless noLease is set.
type voters struct{ *host }

func (voters) Names() []string { return []string{"a", "b", "c"} }

func (v voters) RequestLease(_ context.Context, voter string, request liveness.LeaseRequest) (liveness.LeaseReply, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return liveness.LeaseReply{Term: request.Term, Voter: voter == "a" || !v.noLease}, nil
}

func timeouts() state.Timeouts { return state.Timeouts{Detect: time.Second, Lease: 5 * time.Second} }

func (h *host) timeouts() state.Timeouts {
	t := timeouts()
	t.Lease += time.Duration(h.extraLease.Load())
	return t
}

func (h *host) actions() []nodeplan.ActionKind {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.executed)
}

// leader replies to every report with the same instructions.
type leader struct {
	mu      sync.Mutex
	reply   agent.Instructions
	absent  bool
	reports []state.Report
}

func (l *leader) Report(_ context.Context, r state.Report) (agent.Instructions, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.absent {
		return agent.Instructions{}, errors.New("no leader")
	}
	l.reports = append(l.reports, r)
	return l.reply, nil
}

func (l *leader) instruct(in agent.Instructions) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reply, l.absent = in, false
}

func (l *leader) lastReport() state.Report {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reports[len(l.reports)-1]
}

func standby(serial uint64) state.Assignment {
	return state.Assignment{
		Serial: serial, Node: "b", Term: 1, SystemID: 7,
		Duty:   state.Follow{Upstream: &state.Upstream{Node: "a", Host: "10.0.0.1", Port: 5432, Slot: "ram_b"}}.Duty(),
		Data:   state.Data{Generation: 1},
		Config: state.Config{Server: state.Server{Version: 15}},
	}
}

// run runs an agent in virtual time while test runs.
func run(t *testing.T, h *host, l *leader, test func(a *agent.Agent)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h.exited = make(chan struct{}, 1) // it must be created inside the synctest bubble
		a := agent.New(agent.Config{
			Name: "b", Incarnation: "1", Host: h, Voters: voters{h}, Timeouts: h.timeouts, Leader: l,
			FlushDisks: h.flushDisks,
			Record:     func() *state.Record { return &state.Record{} }, Logger: zerolog.Nop(), Interval: time.Second,
		})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- a.Run(ctx) }()
		test(a)
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
}

// wait advances the virtual time by d, and waits until all goroutines are idle.
func wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
