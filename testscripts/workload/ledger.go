package workload

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/cluster"
)

// CreateLedger creates the tables of a Ledger.
const CreateLedger = `CREATE TABLE ledger (id bigserial PRIMARY KEY, at timestamptz DEFAULT now());
CREATE TABLE balance (id int PRIMARY KEY, total bigint); INSERT INTO balance VALUES (1, 0)`

// Address is that of a server or pooler.
type Address struct {
	Host string
	Port int
	// Config, if not nil, has the other parameters of the login. The default is as for cluster.ConnectShop.
	Config *pgx.ConnConfig
}

// Connect opens a session, which the caller must close.
func (a Address) Connect(ctx context.Context) (*pgx.Conn, error) {
	if a.Config == nil {
		return cluster.ConnectShop(ctx, a.Host, a.Port)
	}
	config := a.Config.Copy()
	config.Host = a.Host
	config.Port = uint16(a.Port)
	return pgx.ConnectConfig(ctx, config)
}

// Ledger is an application whose database is migrated. It writes to whichever of some addresses admits it, and keeps
// trying the others, so that it would use a side that is open at the wrong time. Its methods are safe for concurrent
// use.
type Ledger struct {
	stop func()

	mu  sync.Mutex // guards the fields below
	ids []int64    // of the acknowledged rows, in order
	// failures are the errors of the statements, but not those of logins.
	failures     []error
	longestPause time.Duration
}

// StartLedger starts a Ledger, which runs until Stop is called or the test ends. With one address it keeps its session.
func StartLedger(t testing.TB, addresses ...Address) *Ledger {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	l := &Ledger{stop: func() { cancel(); running.Wait() }}
	running.Go(func() { l.run(ctx, addresses) })
	t.Cleanup(l.stop)
	return l
}

// rowsPerSession is the number of rows after which a Ledger tries its next address.
const rowsPerSession = 10

func (l *Ledger) run(ctx context.Context, addresses []Address) {
	last := time.Now()
	for turn := 0; clock.Sleep(ctx, 20*time.Millisecond); turn++ {
		conn, err := addresses[turn%len(addresses)].Connect(ctx)
		for row := 0; err == nil && (row < rowsPerSession || len(addresses) == 1); row++ {
			var id int64
			err = conn.QueryRow(ctx, `WITH b AS (UPDATE balance SET total = total + 1)
				INSERT INTO ledger DEFAULT VALUES RETURNING id`).Scan(&id)
			l.mu.Lock()
			if err == nil {
				l.ids = append(l.ids, id)
				l.longestPause = max(l.longestPause, time.Since(last))
				last = time.Now()
			} else if ctx.Err() == nil {
				l.failures = append(l.failures, err)
			}
			l.mu.Unlock()
			clock.Sleep(ctx, 20*time.Millisecond)
		}
		if conn != nil {
			_ = conn.Close(ctx)
		}
	}
}

// Stop stops the writes.
func (l *Ledger) Stop() { l.stop() }

func (l *Ledger) acknowledged() []int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.ids)
}

// AwaitWrites waits until some further rows have been acknowledged.
func (l *Ledger) AwaitWrites(t testing.TB) {
	t.Helper()
	want := len(l.acknowledged()) + 3
	testenv.Await(t, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(l.ids) < want {
			return fmt.Errorf("the application cannot write; its latest errors: %v", l.failures[max(len(l.failures)-3, 0):])
		}
		return nil
	})
}

// TakeFailures returns the errors of statements, and the longest time between two acknowledgments, since the last call.
func (l *Ledger) TakeFailures() (failures []error, longestPause time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	failures, longestPause = l.failures, l.longestPause
	l.failures, l.longestPause = nil, 0
	return failures, longestPause
}

// Check checks that the database has every acknowledged row. The IDs must also have increased, which they would not if
// both sides had been open, or a sequence had not been copied.
func (l *Ledger) Check(t testing.TB, conn *pgx.Conn) {
	t.Helper()
	ids := l.acknowledged()
	for i := 1; i < len(ids); i++ {
		if ids[i] <= ids[i-1] {
			t.Fatalf("row %d was acknowledged after row %d", ids[i], ids[i-1])
		}
	}
	var missing []int64
	var unbalanced int64
	err := conn.QueryRow(t.Context(), `SELECT ARRAY(SELECT unnest($1::bigint[]) EXCEPT SELECT id FROM public.ledger),
		(SELECT total FROM public.balance) - (SELECT count(*) FROM public.ledger)`, ids).Scan(&missing, &unbalanced)
	if err != nil || len(missing) > 0 || unbalanced != 0 || len(ids) == 0 {
		t.Fatalf("of %d acknowledged rows, %v are missing, and the balance is off by %d: %v", len(ids), missing, unbalanced, err)
	}
}
