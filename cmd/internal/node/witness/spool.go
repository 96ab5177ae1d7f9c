package witness

import (
	"context"
	"net"
	"reflect"
	"sync"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/walstore"
	"github.com/ramhq/ram/reconcile/state"
)

// Spool runs the WAL store of a data node: it receives WAL in place of a standby that is still replaying, and serves
// that WAL to the standby. Calls of Follow and Close must not overlap; AddToReport may be called at any time.
type Spool struct {
	cfg   Config
	relay Relay
	// The connections outlast an assignment, because commits wait for the one, and PostgreSQL restores the other only
	// after it has replayed all its WAL.
	receiver, server task

	mu         sync.Mutex // guards the fields below; only Follow and Close change any but the last
	store      *walstore.Store
	assignment state.Assignment
	// openedAt is when the first attempt to open the store ended, or the one that succeeded.
	openedAt time.Time
	// isNew is set if this process has held an assignment without a spool, so that no other has used the store.
	isNew bool
	// replayed is the standby's replay position in the latest report.
	replayed pg.LSN
}

// NewSpool returns a Spool that serves on the socket of a relay. It does nothing until Follow is called.
func NewSpool(cfg Config, relay Relay) *Spool { return &Spool{cfg: cfg, relay: relay} }

// task runs at most one goroutine. The zero task is stopped.
type task struct {
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func (t *task) startIfStopped(ctx context.Context, run func(context.Context)) {
	if t.cancel == nil {
		ctx, t.cancel = context.WithCancel(context.WithoutCancel(ctx))
		t.running.Go(func() { run(ctx) })
	}
}

func (t *task) stop() {
	if t.cancel != nil {
		t.cancel()
		t.running.Wait()
		t.cancel = nil
	}
}

func (s *Spool) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// Follow carries out the assignment of a data node. It passes one without a spool on to the relay.
func (s *Spool) Follow(ctx context.Context, a state.Assignment) {
	if !a.Data.Spooled() {
		s.end(a)
		s.relay.Follow(ctx, a)
		return
	}
	if !reflect.DeepEqual(a.Receive(), s.assignment.Receive()) || a.TLS != s.assignment.TLS {
		s.receiver.stop()
	}
	for err := s.open(a); err != nil; err = s.open(a) {
		s.cfg.Logger.Warn().Err(err).Msg("could not open the WAL spool; retrying")
		if !clock.Sleep(ctx, slowRetry) {
			return
		}
	}
	// A spool that receives no more WAL is sealed, but still serves the standby.
	if a.Spools() {
		s.receiver.startIfStopped(ctx, func(ctx context.Context) { s.receive(ctx, a) })
	}
	s.server.startIfStopped(ctx, func(ctx context.Context) { s.relay.serve(ctx, s.send) })
}

// open opens the store if necessary. It reports the assignment as carried out even after an error, because nothing is
// confirmed then.
func (s *Spool) open(a state.Assignment) (err error) {
	store := s.store
	if store == nil {
		store, err = walstore.Open(spoolDir(s.cfg.DataDir))
	}
	s.locked(func() {
		if store != s.store || !s.assignment.Data.Spooled() {
			s.store, s.openedAt = store, time.Now() // no task runs yet; the tasks read store without mu
		}
		s.assignment = a
	})
	s.cfg.ReportNow()
	return err
}

// end closes the store. The WAL of an abandoned spool is kept until the standby has caught up (S7).
func (s *Spool) end(a state.Assignment) {
	s.Close()
	s.locked(func() { s.isNew, s.replayed = true, 0 })
	if a.Data.CatchingUp() {
		return
	}
	if err := removeDir(spoolDir(s.cfg.DataDir)); err != nil {
		s.cfg.Logger.Warn().Err(err).Msg("could not remove the WAL spool, which is no longer needed")
	}
}

// Close closes the connections and the store.
func (s *Spool) Close() {
	s.receiver.stop()
	s.server.stop()
	if s.store != nil {
		s.store.Close()
	}
	s.locked(func() { s.store, s.assignment = nil, state.Assignment{} })
}

func (s *Spool) receive(ctx context.Context, a state.Assignment) {
	s.cfg.Logger.Info().Str("primary", a.Upstream().Node).Msg("spooling WAL until PostgreSQL has replayed its backlog")
	for logged := ""; ctx.Err() == nil; {
		src := s.cfg.source(a)
		src.OnChange = func() {} // the leader learns of it from the primary
		src.Retention = func() (r pg.WALRetention) {
			s.locked(func() { r = a.Duty.Follow.Spool.Retention(s.replayed) })
			return r
		}
		err := s.store.Receive(ctx, src)
		if ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			s.cfg.Logger.Warn().Err(err).Msg("the WAL spool confirms no commits; retrying")
		}
		clock.Sleep(ctx, retryAfter(err, 0)) // a spool lasts only until the standby has caught up
	}
}

func (s *Spool) send(ctx context.Context, standby net.Conn) {
	if err := s.store.Tail(ctx, standby); err != nil {
		s.cfg.Logger.Warn().Err(err).Msg("could not send spooled WAL to PostgreSQL")
	}
}

// AddToReport adds the state of the spool to a report, without accessing the disk. The spool later removes the WAL that
// the report shows as replayed.
func (s *Spool) AddToReport(r *state.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.assignment.Data.Spooled() {
		return
	}
	// A store that could not be opened may have any amount of WAL.
	now := walstore.State{WAL: pg.StoredWAL{End: pg.UnknownLSN}}
	if s.store != nil {
		now = s.store.State()
	}
	s.replayed = r.Server.ReplayLSN
	r.NotStreamingFor = min(r.NotStreamingFor, time.Since(s.openedAt)) // validating a large spool takes long
	// The last argument shows that the spool has never confirmed a commit. Its files cannot distinguish that from a
	// loss.
	r.Spool = state.NewSpoolReport(s.assignment.Serial, now.WAL, s.isNew && !now.HasConfirmed)
}
