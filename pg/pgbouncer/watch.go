package pgbouncer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile/pooling"
)

const (
	// lookEvery is the time between two questions to a server while clients wait.
	lookEvery = 10 * time.Millisecond
	// A server that has not answered for this long is asked every second only: it may have no connections left.
	unansweredFor = 5 * time.Second
	// answerLimit is how long a server may take to answer. Each server is asked apart from the others.
	answerLimit = 2 * time.Second
)

// pace is how often a watch asks a server, and how long it waits after a session has ended before it begins another.
type pace struct{ ask, reconnect time.Duration }

var (
	// A server that shuts down starts a process and shakes hands by TLS for each login that it refuses, while everybody waits for its end.
	whileClientsWait = pace{lookEvery, 50 * time.Millisecond}
	forReaders       = pace{500 * time.Millisecond, time.Second}
)

// stayAway is how long readers do not return to a server that has ended a session and lets poolers begin another one. It is about to
// stop. See instance.Clients.SendReadersAway, which may wait for almost as long.
const stayAway = 3 * time.Second

// sightQuery needs no rights. The name of a WAL file begins with the timeline.
const sightQuery = `SELECT NOT pg_is_in_recovery(), (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint,
  CASE WHEN pg_is_in_recovery() THEN '0' ELSE left(pg_walfile_name(pg_current_wal_lsn()), 8) END,
  CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END`

// watch asks servers all the time whether they are primaries.
type watch struct {
	pace   pace
	cancel context.CancelFunc
	loops  sync.WaitGroup
	// changed receives a value when a server has said something new. It holds one at most.
	changed chan struct{}
	// lead connects readers to the server at which they are to read, after another one has ended its session. Nil does nothing.
	lead func(context.Context) error

	mu   sync.Mutex
	seen map[string]pooling.Sight // by node; only servers that were asked already
}

// watchServers begins to ask each server, and asks again after some time. The caller closes the watch.
func watchServers(ctx context.Context, s Settings, pace pace, servers ...pooling.Server) *watch {
	w := newWatch(pace)
	w.start(ctx, s, servers)
	return w
}

func newWatch(pace pace) *watch {
	return &watch{pace: pace, changed: make(chan struct{}, 1), seen: map[string]pooling.Sight{}}
}

func (w *watch) start(ctx context.Context, s Settings, servers []pooling.Server) {
	ctx, w.cancel = context.WithCancel(ctx)
	for _, server := range servers {
		w.loops.Go(func() { w.ask(ctx, s, server) })
	}
}

func (w *watch) close() {
	w.cancel()
	w.loops.Wait()
}

// sights returns what is known of the servers that were asked already.
func (w *watch) sights() []pooling.Sight {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Values(w.seen))
}

// sight returns what a server said last. It is empty before the first answer.
func (w *watch) sight(node string) pooling.Sight {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.seen[node]
}

func (w *watch) set(s pooling.Sight) {
	w.mu.Lock()
	before := w.seen[s.Node]
	s.FormerLSN = cmp.Or(before.LSN, s.LSN)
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

func (w *watch) ask(ctx context.Context, s Settings, server pooling.Server) {
	answered := time.Now()
	left := false // whether readers have just left the server because it has ended the session
	for ctx.Err() == nil {
		conn, err := s.connect(ctx, server)
		if left && err == nil {
			err = w.pause(ctx, conn, stayAway) // the server sees this session, and may stop
			left = err != nil
		}
		for err == nil {
			var sight pooling.Sight
			if sight, err = look(ctx, conn, server); err == nil {
				w.set(sight)
				answered = time.Now()
				err = w.pause(ctx, conn, w.pace.ask)
			}
		}
		if conn != nil {
			_ = conn.Conn().Close() // without a farewell, for which a lost host would have to answer
		}
		if ctx.Err() != nil {
			return
		}
		w.set(pooling.Sight{Server: server})
		if left = !left && conn != nil && w.lead != nil && w.lead(ctx) == nil; left {
			continue
		}
		pause := w.pace.reconnect
		if time.Since(answered) > unansweredFor {
			pause = time.Second
		}
		clock.Sleep(ctx, pause)
	}
}

var errSessionEnded = errors.New("the server closed the session")

// pause waits before the server is asked. It returns early with an error when the server ends the session.
func (w *watch) pause(ctx context.Context, conn *pgconn.PgConn, d time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	_ = conn.WaitForNotification(limited) // there is none, and the time is over
	if conn.IsClosed() {
		return errSessionEnded
	}
	return ctx.Err()
}

// connect logs in to a server as poolers do.
func (s Settings) connect(ctx context.Context, server pooling.Server) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	info := pg.NodeConninfo(server.Host, server.Port, pooling.LoginRole)
	info["dbname"], info["sslmode"], info["application_name"] = pg.Database, "prefer", "ramd"
	if s.Config.Authorities != "" {
		info["sslmode"], info["sslrootcert"] = "verify-full", s.Config.Authorities
	}
	config, err := pgconn.ParseConfig(info.String())
	if err != nil {
		return nil, err
	}
	config.Password, config.RequireAuth = s.Password, pg.SCRAM
	// Up to PostgreSQL 14 everybody may create operators in the schema public. They would run with the rights of this role, to
	// which the server tells how all others prove their passwords.
	config.RuntimeParams["search_path"] = "pg_catalog"
	return pgconn.ConnectConfig(ctx, config)
}

func look(ctx context.Context, conn *pgconn.PgConn, server pooling.Server) (pooling.Sight, error) {
	ctx, cancel := context.WithTimeout(ctx, answerLimit)
	defer cancel()
	results, err := conn.Exec(ctx, sightQuery).ReadAll()
	if err != nil {
		return pooling.Sight{}, err
	}
	if len(results) != 1 || len(results[0].Rows) != 1 {
		return pooling.Sight{}, fmt.Errorf("node %s returned an unexpected result", server.Node)
	}
	row := results[0].Rows[0]
	s := pooling.Sight{Server: server, Primary: string(row[0]) == "t"}
	if s.Started, err = strconv.ParseInt(string(row[1]), 10, 64); err != nil {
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
