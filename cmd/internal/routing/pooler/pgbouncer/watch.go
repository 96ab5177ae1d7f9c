package pgbouncer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// pollInterval is the polling interval while clients wait.
	pollInterval = 10 * time.Millisecond
	// A server that has not responded for this long is polled only once per second: it may have run out of connections.
	slowPollAfter = 5 * time.Second
	// pollTimeout is the timeout of a login or query. Each server is polled independently.
	pollTimeout = 2 * time.Second
)

// pace holds the polling interval of a watch, and its delay before reconnecting.
type pace struct{ poll, reconnect time.Duration }

var (
	// Reconnect slowly: a server that is shutting down forks a process and performs a TLS handshake for each login that
	// it rejects, which delays the shutdown.
	whileClientsWait = pace{pollInterval, 50 * time.Millisecond}
	forReaders       = pace{500 * time.Millisecond, time.Second}
)

// readerAvoidPeriod is how long readers avoid a server that has terminated the pooler's session but accepts a new one.
// Such a server is about to stop: instance.Clients.DrainReaders terminates the session, and may then wait for almost
// this long.
const readerAvoidPeriod = 3 * time.Second

// observeQuery needs no privileges. The name of a WAL file begins with the timeline.
const observeQuery = `SELECT NOT pg_is_in_recovery(), (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint,
  CASE WHEN pg_is_in_recovery() THEN '0' ELSE left(pg_walfile_name(pg_current_wal_lsn()), 8) END,
  CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END,
  current_setting('` + state.AdmissionSetting + `', true)`

// watch polls servers continuously for their role and position.
type watch struct {
	pace   pace
	cancel context.CancelFunc
	loops  sync.WaitGroup
	// changed receives a value when an observation has changed. It has a buffer of one.
	changed chan struct{}
	// reroute routes readers to another server after a server has terminated the session. It may be nil.
	reroute func(context.Context) error

	mu   sync.Mutex
	seen map[string]pooling.Observation // by node; only servers that have been polled
	// connected has the addresses of the servers to which the watch has a session.
	connected map[netip.AddrPort]bool
}

// watchServers starts polling each server. The caller must close the watch.
func watchServers(ctx context.Context, s Settings, pace pace, servers ...pooling.Server) *watch {
	w := newWatch(pace)
	w.start(ctx, s, servers)
	return w
}

func newWatch(pace pace) *watch {
	return &watch{
		pace: pace, changed: make(chan struct{}, 1),
		seen: map[string]pooling.Observation{}, connected: map[netip.AddrPort]bool{},
	}
}

func (w *watch) start(ctx context.Context, s Settings, servers []pooling.Server) {
	ctx, w.cancel = context.WithCancel(ctx)
	for _, server := range servers {
		w.loops.Go(func() { w.poll(ctx, s, server) })
	}
}

func (w *watch) close() {
	w.cancel()
	w.loops.Wait()
}

// observations returns the latest observations of the servers that have been polled.
func (w *watch) observations() []pooling.Observation {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Values(w.seen))
}

// observation returns the latest observation of a server, or the zero value before the first one.
func (w *watch) observation(node string) pooling.Observation {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen[node]
}

// isConnected reports whether the watch has a session to the server at an address. It ends one that does not respond.
func (w *watch) isConnected(address netip.AddrPort) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.connected[address]
}

func (w *watch) setConnected(conn net.Conn, connected bool) {
	address, _ := netip.ParseAddrPort(conn.RemoteAddr().String()) // a TCP address is valid
	w.mu.Lock()
	defer w.mu.Unlock()
	w.connected[address] = connected
}

func (w *watch) set(s pooling.Observation) {
	w.mu.Lock()
	before := w.seen[s.Node]
	s.PreviousLSN = cmp.Or(before.LSN, s.LSN)
	changed := before != s
	w.seen[s.Node] = s
	w.mu.Unlock()
	if changed {
		select {
		case w.changed <- struct{}{}:
		default:
		}
	}
}

// poll observes one server until ctx is done, and reconnects after errors. An observation with only the Server field
// means that the server is unavailable.
func (w *watch) poll(ctx context.Context, s Settings, server pooling.Server) {
	respondedAt := time.Now()
	rerouted := false // readers were just routed away from the server, because it closed the session
	for ctx.Err() == nil {
		conn, err := s.connect(ctx, server)
		if err == nil {
			w.setConnected(conn.Conn(), true)
		}
		if rerouted && err == nil {
			err = w.pause(ctx, conn, readerAvoidPeriod) // the new session signals to the server that it may stop
			rerouted = err != nil
		}
		for err == nil {
			var observed pooling.Observation
			if observed, err = observe(ctx, conn, server); err == nil {
				w.set(observed)
				respondedAt = time.Now()
				err = w.pause(ctx, conn, w.pace.poll)
			}
		}
		if conn != nil {
			w.setConnected(conn.Conn(), false)
			_ = conn.Conn().Close() // skip the Terminate message, which could block on a lost host
		}
		if ctx.Err() != nil {
			return
		}
		w.set(pooling.Observation{Server: server})
		mayReroute := !rerouted && conn != nil && w.reroute != nil
		rerouted = mayReroute && w.reroute(ctx) == nil
		if rerouted {
			continue
		}
		pause := w.pace.reconnect
		if time.Since(respondedAt) > slowPollAfter {
			pause = time.Second
		}
		clock.Sleep(ctx, pause)
	}
}

var errSessionEnded = errors.New("the server closed the session")

// pause waits until the next poll. It returns early with an error if the server closes the session.
func (w *watch) pause(ctx context.Context, conn *pgconn.PgConn, d time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	_ = conn.WaitForNotification(limited) // none is expected; this times out
	if conn.IsClosed() {
		return errSessionEnded
	}
	return ctx.Err()
}

// connect logs in to a server as poolers do.
func (s Settings) connect(ctx context.Context, server pooling.Server) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	config, err := s.configFor(server)
	if err != nil {
		return nil, err
	}
	config.Password, config.RequireAuth = s.Password, pg.SCRAM
	// Up to PostgreSQL 14, any role may create operators in schema public. Such an operator would run with the
	// privileges of the pooler's role, which can read the password verifiers of other roles.
	config.RuntimeParams["search_path"] = "pg_catalog"
	return pgconn.ConnectConfig(ctx, config)
}

// configFor returns the configuration for a login of state.PoolerRole to a server, without a password.
func (s Settings) configFor(server pooling.Server) (*pgconn.Config, error) {
	info := pg.NodeConninfo(server.Reachable(), server.Port, state.PoolerRole)
	info["dbname"], info["sslmode"], info["application_name"] = pg.Database, "prefer", "ramd"
	if s.Config.CAFile != "" {
		info["sslmode"], info["sslrootcert"] = "verify-full", s.Config.CAFile
	}
	return pgconn.ParseConfig(info.String())
}

func observe(ctx context.Context, conn *pgconn.PgConn, server pooling.Server) (pooling.Observation, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	results, err := conn.Exec(ctx, observeQuery).ReadAll()
	if err != nil {
		return pooling.Observation{}, err
	}
	if len(results) != 1 || len(results[0].Rows) != 1 {
		return pooling.Observation{}, fmt.Errorf("node %s returned an unexpected result", server.Node)
	}
	row := results[0].Rows[0]
	// A new primary admits only ram's own roles while a logical consumer could miss its commits.
	if state.Admission(row[4]) == state.AdmissionClosed {
		return pooling.Observation{Server: server}, nil // it would reject writers and readers alike
	}
	s := pooling.Observation{Server: server, Primary: string(row[0]) == "t"}
	s.Started, err = strconv.ParseInt(string(row[1]), 10, 64)
	if err != nil {
		return s, err
	}
	timeline, err := strconv.ParseUint(string(row[2]), 16, 32)
	if err != nil {
		return s, err
	}
	s.Timeline = pg.Timeline(timeline)
	s.LSN, err = pg.ParseLSN(string(row[3]))
	return s, err
}
