// Package witness runs the WAL store of a witness and the spool of a data node, and passes their WAL to PostgreSQL.
//
// A WAL witness runs no PostgreSQL, but stores the primary's WAL and confirms commits like a synchronous standby. In a
// failover it is sealed: it promises durably to accept no more WAL from the primary of an earlier term, and serves its
// WAL to the standbys.
package witness

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/walstore"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

func storeDir(dataDir string) string { return filepath.Join(dataDir, "wal") }
func spoolDir(dataDir string) string { return filepath.Join(dataDir, "standby-wal") }

// Remove deletes the WAL store or spool in ramd's directory, if there is one. A mount point is emptied.
func Remove(dataDir string) error {
	return errors.Join(removeDir(storeDir(dataDir)), removeDir(spoolDir(dataDir)))
}

func removeDir(dir string) error {
	if err := sysuser.RemoveAll(dir); !errors.Is(err, sysuser.ErrInUse) {
		return err
	}
	return nil
}

// Config configures a Service or a Spool.
type Config struct {
	DataDir string
	// ClusterID identifies the Raft group that issues the assignments.
	ClusterID func() string
	Record    func() *state.Record
	Resolver  *transport.Resolver
	ReportNow func()
	Logger    zerolog.Logger
}

// Service carries out the assignments of a WAL witness. Calls of Follow and Close must not overlap; the other methods
// may be called at any time.
type Service struct {
	cfg         Config
	coldStartID string
	requests    chan request // received only in state.DutySeal

	mu sync.Mutex // guards the fields below; only Follow changes store
	// store is nil until it is open. assignment is the latest one that has taken effect.
	store      *walstore.Store
	assignment state.Assignment
	// retention is valid in retentionTerm.
	retention     pg.WALRetention
	retentionTerm uint64
	failure       error
	// lostAt is when the latest stream ended or the assignment began. streamed is set once there has been a stream.
	lostAt   time.Time
	streamed bool
}

// request is a standby's connection. done is closed when it has been served.
type request struct {
	conn io.ReadWriteCloser
	done chan struct{}
}

// New returns a Service, which touches neither the disk nor the network until Follow is called.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, coldStartID: rand.Text(), requests: make(chan request)}
}

// update changes the state, and has it reported.
func (s *Service) update(change func()) {
	s.mu.Lock()
	change()
	s.mu.Unlock()
	s.cfg.ReportNow()
}

// Follow carries out an assignment until ctx is done. When it returns, no connection is left.
func (s *Service) Follow(ctx context.Context, a state.Assignment) {
	for err := s.prepare(a); err != nil; err = s.prepare(a) {
		s.fail(err)
		if !clock.Sleep(ctx, slowRetry) {
			return
		}
	}
	s.update(func() {
		s.assignment = a
		s.failure = nil
		s.lostAt = time.Now()
	})
	switch a.Duty.Kind {
	case state.DutyReceive:
		s.receive(ctx, a)
	case state.DutySeal:
		s.serve(ctx)
	}
}

// prepare deletes the store, or opens it and records the promise for the assignment's term.
func (s *Service) prepare(a state.Assignment) error {
	switch {
	case a.Duty.Kind == state.DutyDiscard:
		s.Close()
		return Remove(s.cfg.DataDir)
	case !a.HasWALStore():
		return nil
	case s.store == nil:
		if err := s.open(); err != nil {
			return err
		}
	}
	return s.store.Promise(s.cfg.ClusterID(), a.Term)
}

func (s *Service) open() error {
	store, err := walstore.Open(storeDir(s.cfg.DataDir))
	if err != nil {
		return err
	}
	if wal := store.State().WAL; wal.CatchUpTo == pg.UnknownLSN {
		s.cfg.Logger.Warn().Stringer("after", wal.End).Msg("the stored WAL is damaged, and must be received again")
	}
	s.update(func() { s.store = store })
	return nil
}

// Close closes the store.
func (s *Service) Close() {
	if store := s.store; store != nil {
		s.update(func() { s.store = nil })
		store.Close()
	}
}

// The pauses between attempts. Commits may wait for a connection, but a full disk rarely recovers within a second.
const (
	fastRetry = 100 * time.Millisecond
	slowRetry = time.Second
)

// fastRetryPeriod is how long a store without a stream retries quickly. The primary logs each attempt that it rejects.
const fastRetryPeriod = 20 * time.Second

// receive streams the primary's WAL into the store until ctx is done, and reconnects after errors. Each attempt opens
// the store again if it was closed.
func (s *Service) receive(ctx context.Context, a state.Assignment) {
	for lostAt := time.Now(); ; {
		src, streamed := s.cfg.source(a), false
		src.Retention = func() pg.WALRetention { return s.retentionIn(a.Term) }
		src.OnChange = func() { s.update(func() { s.failure, s.streamed, streamed = nil, true, true }) }
		err := s.receiveOnce(ctx, a, src)
		if ctx.Err() != nil {
			return
		}
		if streamed {
			lostAt = time.Now()
			s.update(func() { s.lostAt = lostAt })
		}
		s.fail(err)
		if errors.Is(err, os.ErrNotExist) { // files were deleted
			s.Close()
		}
		clock.Sleep(ctx, retryAfter(err, time.Since(lostAt)))
	}
}

func (s *Service) receiveOnce(ctx context.Context, a state.Assignment, src walstore.Source) error {
	if err := cmp.Or(s.prepare(a), checkCAFile(src.Conninfo["sslrootcert"])); err != nil {
		return err
	}
	return s.store.Receive(ctx, src)
}

func retryAfter(err error, failingFor time.Duration) time.Duration {
	if adviceFor(err) != "" || failingFor > fastRetryPeriod {
		return slowRetry
	}
	return fastRetry
}

// source returns the primary of an assignment, without Retention and OnChange.
func (c Config) source(a state.Assignment) walstore.Source {
	duty := a.Receive()
	info := pgconf.UpstreamConninfo(a, state.ReplicationRole, filepath.Join(c.DataDir, transport.CABundleFile), nil)
	info["application_name"] = pg.ApplicationName(a.Node)
	// A witness has no settings of its own.
	upstream := c.Record().Assignments[duty.Upstream.Node]
	pgconf.SetSenderTimeout(info, upstream.Settings)
	pgconf.AwaitLastWAL(info, upstream.Server.Version)
	return walstore.Source{
		Conninfo: info, Password: c.Record().Secrets.Replication, Slot: duty.Upstream.Slot,
		SystemID: a.SystemID, Timeline: duty.Timeline, Generation: duty.Generation, Limit: duty.Limit,
		Lookup: func(ctx context.Context, host string) ([]string, error) {
			return c.Resolver.Expand(ctx, transport.Address(host, duty.Upstream.Port)), nil
		},
	}
}

func (s *Service) retentionIn(term uint64) pg.WALRetention {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retentionTerm != term {
		return pg.WALRetention{}
	}
	return s.retention
}

// SetRetention stores the positions that the leader has sent for the primary of a term.
func (s *Service) SetRetention(term uint64, r pg.WALRetention) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retention, s.retentionTerm = r, term
}

// fail records an error. Only the first of a kind is logged and reported immediately.
func (s *Service) fail(err error) {
	s.mu.Lock()
	repeated := s.failure != nil && adviceFor(s.failure) == adviceFor(err)
	s.failure = err
	s.mu.Unlock()
	if !repeated {
		s.cfg.Logger.Warn().Err(err).Msg("the WAL store confirms no commits; retrying")
		s.cfg.ReportNow()
	}
}

// adviceFor returns the next action for a failure of the store itself, and an empty string for any other error.
func adviceFor(err error) string {
	switch {
	case errors.Is(err, walstore.ErrFull):
		return "start the standbys, free disk space, or raise wal_limit"
	case errors.Is(err, walstore.ErrDamaged):
		return "it is received again from the primary; check the disk"
	case errors.Is(err, walstore.ErrSuperseded):
		return "check whether the disks of the other nodes have returned to an earlier state"
	case errors.As(err, new(*os.PathError)):
		return "check the file and its disk"
	}
	return ""
}

func (s *Service) serve(ctx context.Context) {
	var senders sync.WaitGroup
	defer senders.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-s.requests:
			senders.Go(func() {
				defer close(r.done)
				if err := s.store.Serve(ctx, r.conn); err != nil {
					s.fail(fmt.Errorf("send WAL to a standby: %w", err))
				}
			})
		}
	}
}

// Serve sends the stored WAL to a standby, which the caller has authenticated. It does nothing unless the witness has
// promised in a failover.
func (s *Service) Serve(_ context.Context, conn io.ReadWriteCloser) {
	r := request{conn, make(chan struct{})}
	select {
	case s.requests <- r:
		<-r.done
	case <-time.After(slowRetry):
	}
}

// AddToReport adds the state of the store to a report, without accessing the disk.
func (s *Service) AddToReport(r *state.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.AppliedSerial = s.assignment.Serial
	switch {
	case s.store != nil:
		r.WALStore = s.report()
		// Until this process has had a stream, the store may be an outdated one from a disk snapshot.
		if !s.streamed && r.Serial != 0 {
			r.ColdStartID = s.coldStartID
		}
	case s.failure != nil:
		r.Problem = &state.Problem{Code: state.CodeActionFailed, Text: "WAL store: " + s.failure.Error(), Attempts: 1}
	}
}

// report requires mu.
func (s *Service) report() *state.WALStoreReport {
	now := s.store.State()
	r := &state.WALStoreReport{WAL: now.WAL}
	if s.failure != nil {
		r.Problem = s.failure.Error()
	}
	switch advice := adviceFor(s.failure); {
	case now.BusyFor > state.StreamLossLimit:
		r.State, r.Problem = state.StoreFailed, "its disk is too slow to flush WAL; check the disk"
	case now.Streaming && now.WAL.Complete():
		// The store has all WAL that this node may ever have confirmed.
		r.State, r.Upstream = state.StoreStreaming, *s.assignment.Upstream()
	case now.Streaming:
		r.State, r.Upstream = state.StoreCatchingUp, *s.assignment.Upstream()
	case advice != "":
		r.State, r.Problem = state.StoreFailed, r.Problem+"; "+advice
	case now.WAL.CatchUpTo == pg.UnknownLSN:
		// The store has lost WAL, and has not reached a primary since.
		r.State, r.Problem = state.StoreFailed, walstore.ErrDamaged.Error()+"; "+adviceFor(walstore.ErrDamaged)
	case s.assignment.Duty.Kind != state.DutyReceive:
		r.State = state.StoreIdle
	case time.Since(s.lostAt) > state.StreamLossLimit:
		r.State = state.StoreDisconnected
	default:
		r.State = state.StoreConnecting
	}
	return r
}
