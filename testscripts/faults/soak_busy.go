package faults

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/lib/pq"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// loadLead is the time for which the load runs before the first step of a round. It leaves enough dirty buffers for a
// checkpoint to take longer than the default lease.
const loadLead = 25 * time.Second

// createLoadTables creates the tables of pgbench and of the loadClients.
func (s *soak) createLoadTables() {
	s.Pgbench("--initialize", "--quiet", "--scale", strconv.Itoa(BusyScale))
	s.query("CREATE TABLE orders (number bigint PRIMARY KEY); GRANT ALL ON orders, pgbench_accounts TO app")
	s.query("CHECKPOINT") // a backup from a standby includes all WAL since the last one
	s.SyncVolumes()       // the servers of the option adopted were created without fsync
}

// startLoad starts pgbench, lib/pq and pgx, each both directly and on the route of applicationConfig. finish must be
// called when the cluster has settled. It performs the check load, and stops them.
func (s *soak) startLoad() (finish func()) {
	if !s.layout.has("busy") {
		return func() {}
	}
	routed, direct := s.applicationConfig(), s.Superuser()
	direct.User, direct.Password = routed.User, routed.Password
	clients := []*loadClient{
		{name: "lib/pq, directly", connector: s.libpqConnector(direct)},
		{name: "lib/pq", connector: s.libpqConnector(routed), routed: s.routesToPrimary()},
		{name: "pgx, directly", connector: s.pgxConnector(direct)},
		{name: "pgx", connector: s.pgxConnector(routed), routed: s.routesToPrimary()},
	}
	ctx, cancel := context.WithCancel(s.T().Context())
	var running sync.WaitGroup
	s.T().Cleanup(running.Wait)
	for _, client := range clients {
		running.Go(func() { client.run(ctx, &s.orders) })
	}
	stopUpdates := s.StartUpdates(BusyScale, direct, routed)
	s.report("load", s.checkLoad(clients))
	time.Sleep(loadLead)
	return func() {
		s.report("load", s.checkLoad(clients))
		stopUpdates()
		cancel()
		running.Wait()
		if s.round.discarded {
			return // a restore may start the old primary as a standby first; see examples/guides/reference/clients.md
		}
		for _, client := range clients {
			s.report("load", client.checkRoute())
		}
	}
}

// checkLoad checks that pgbench updates rows, that each client commits, and that its acknowledged rows are present.
func (s *soak) checkLoad(clients []*loadClient) error {
	const updates = "SELECT pg_stat_get_tuples_updated('pgbench_accounts'::regclass)"
	began, updated := time.Now(), s.query(updates)
	return s.eventually("load", func() error {
		if s.query(updates) == updated {
			return errors.New("pgbench updates no rows")
		}
		for _, client := range clients {
			acknowledged, err := client.result(began)
			if err != nil {
				return err
			}
			if s.round.discarded {
				continue
			}
			present, err := cluster.Column[int64](s.Cluster.Cluster, s.find(ofPrimary, 0),
				"SELECT number FROM orders WHERE number >= $1 ORDER BY 1", acknowledged[0])
			if err != nil {
				return err
			}
			if lost := without(acknowledged, present); len(lost) > 0 {
				return fmt.Errorf("%s: the acknowledged rows %v are lost", client.name, lost)
			}
		}
		return nil
	})
}

// loadClient is an application that leaves its connections to database/sql and the driver.
type loadClient struct {
	name      string
	connector driver.Connector
	// routed is set if ram chooses the client's server. No session may then be read-only.
	routed bool

	mu           sync.Mutex
	acknowledged []int64
	lastCommit   time.Time
	lastError    error
	// readOnlyError is the latest error that was caused by a read-only session.
	readOnlyError error
}

// readOnlyMessage matches PostgreSQL's errors for a write in a read-only session, and those of the drivers for
// target_session_attrs.
var readOnlyMessage = regexp.MustCompile(`read[- ]only|read-write mode|hot standby`)

// run inserts the next of the numbers into the table orders four times per second, until ctx is done.
func (c *loadClient) run(ctx context.Context, numbers *atomic.Int64) {
	db := sql.OpenDB(c.connector)
	defer db.Close()
	for clock.Sleep(ctx, 250*time.Millisecond) {
		number := numbers.Add(1)
		err := insertOrder(ctx, db, number)
		c.mu.Lock()
		c.lastError = err
		if err != nil && readOnlyMessage.MatchString(err.Error()) {
			c.readOnlyError = fmt.Errorf("at %s: %w", timeOfDay(time.Now()), err)
		}
		if err == nil {
			c.acknowledged = append(c.acknowledged, number)
			c.lastCommit = time.Now()
		}
		c.mu.Unlock()
	}
}

// insertOrder has no timeout, because a commit that is canceled while it waits for a standby appears to succeed.
func insertOrder(ctx context.Context, db *sql.DB, number int64) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if _, err := tx.ExecContext(ctx, "INSERT INTO orders VALUES ($1)", number); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

// result returns the acknowledged numbers in order, or an error if the client has not committed since a time.
func (c *loadClient) result(since time.Time) ([]int64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastCommit.Before(since) {
		return nil, fmt.Errorf("%s: no commit since %s (last error: %v)", c.name, timeOfDay(since), c.lastError)
	}
	return slices.Clone(c.acknowledged), nil
}

// checkRoute returns an error if ram has given the client a read-only session.
func (c *loadClient) checkRoute() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.routed && c.readOnlyError != nil {
		return fmt.Errorf("%s: %w", c.name, c.readOnlyError)
	}
	return nil
}

func (s *soak) libpqConnector(route *pgx.ConnConfig) driver.Connector {
	connector, err := pq.NewConnector(pg.Conninfo{
		"host": hostList(route), "port": strconv.Itoa(int(route.Port)), "dbname": route.Database,
		"user": route.User, "password": route.Password,
		"sslmode": "disable", "target_session_attrs": "read-write", "connect_timeout": "2",
	}.String())
	s.must(err)
	connector.Dialer(loadDialer{s.Client})
	return connector
}

func (s *soak) pgxConnector(route *pgx.ConnConfig) driver.Connector {
	config := route.Copy()
	config.DialFunc = loadDialer{s.Client}.DialContext
	config.ConnectTimeout = 2 * time.Second
	config.DefaultQueryExecMode = pgx.QueryExecModeExec // PgBouncer before 1.21 does not keep prepared statements
	return stdlib.GetConnector(*config)
}

// loadDialer connects from a host, with the kinds of TCP timeouts that ramctrl connect dsn recommends. It implements
// pq.Dialer.
type loadDialer struct{ host *Host }

func (d loadDialer) Dial(network, addr string) (net.Conn, error) {
	return d.DialContext(context.Background(), network, addr)
}

func (d loadDialer) DialTimeout(network, addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return d.DialContext(ctx, network, addr)
}

func (d loadDialer) DialContext(ctx context.Context, network, addr string) (conn net.Conn, err error) {
	const userTimeout = 5000 // milliseconds
	dialer := net.Dialer{
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second},
		Control: func(_, _ string, socket syscall.RawConn) error {
			var optionErr error
			err := socket.Control(func(fd uintptr) {
				optionErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, userTimeout)
			})
			return errors.Join(err, optionErr)
		},
	}
	err = d.host.space.do(func() error {
		conn, err = dialer.DialContext(ctx, network, addr)
		return err
	})
	return conn, err
}

// powerCut cuts the power of one host, or of all hosts in a third of the cases.
func (s *soak) powerCut(node string, pick uint64) {
	if s.round.disturbed {
		// Some faults keep files open, and the cut must not undo their repair.
		s.endFaults()
		s.SyncVolumes()
		time.Sleep(s.round.step.choices().delay)
	}
	s.round.disturbed = true
	nodes := oneOf(pick, []string{node}, []string{node}, s.names)
	s.logf("  cutting the power of %v", nodes)
	s.CutPower(nodes...)
	time.Sleep(s.round.step.choices().delay)
}
