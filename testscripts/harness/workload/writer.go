package workload

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// Writer continuously writes numbered rows, reconnecting as necessary. Its methods must be called from the test's
// goroutine.
type Writer struct {
	cluster  *cluster.Cluster
	nodes    []string
	Conninfo string // takes effect at the next Start
	stop     context.CancelFunc
	ending   atomic.Bool // the next write is the last one
	ended    sync.WaitGroup
	// The following fields must not be read until the client has stopped.
	Acknowledged  int           // the number of rows
	Interruptions int           // the number of lost connections
	LongestPause  time.Duration // between two acknowledgements
	failures      []error       // errors of writes whose connection stayed open
	lineages      []string      // the distinct results of lineageQuery, in order
	rejections    int           // the result of RejectedStandbys at the start
}

// lineageQuery returns a value that survives a clean restart of the same server, but no promotion or crash. A promotion
// changes the timeline, and crash recovery resets the statistics. A server needs crash recovery if it was killed
// because its lease expired, or because its shutdown or startup timed out.
const lineageQuery = `SELECT format('%s on timeline %s with statistics since %s', inet_server_addr(),
	substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8), extract(epoch FROM stats_reset)) FROM pg_stat_bgwriter`

func (w *Writer) recordLineage(ctx context.Context, conn *pgx.Conn) error {
	var lineage string
	err := conn.QueryRow(ctx, lineageQuery).Scan(&lineage)
	if err == nil {
		w.lineages = slices.Compact(append(w.lineages, lineage))
	}
	return err
}

// StartWriter starts a Writer that writes to whichever of the named nodes accepts writes. The role app must be able to
// log in without a password.
func StartWriter(t testing.TB, c *cluster.Cluster, names ...string) *Writer {
	t.Helper()
	return StartWriterWith(t, c, "CREATE TABLE acknowledged (id int PRIMARY KEY)", names...)
}

// StartWriterWith is like StartWriter, but executes the statement first instead of creating the table acknowledged.
func StartWriterWith(t testing.TB, c *cluster.Cluster, first string, names ...string) *Writer {
	t.Helper()
	hosts := make([]string, len(names))
	for i, name := range names {
		hosts[i] = c.Host(name)
	}
	w := &Writer{cluster: c, nodes: names, Conninfo: Conninfo(strings.Join(hosts, ","), "5432")}
	w.Start(t, first)
	return w
}

// Conninfo returns the connection string of a Writer. hosts is a list of addresses that are separated by commas.
func Conninfo(hosts, port string) string {
	return fmt.Sprintf("host=%s port=%s user=app dbname=postgres target_session_attrs=read-write connect_timeout=2",
		hosts, port)
}

// Start executes the SQL statement in the argument first, and then starts writing. Row numbers continue from any
// earlier run.
func (w *Writer) Start(t testing.TB, first string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	conn, err := pgx.Connect(ctx, w.Conninfo+" connect_timeout=180") // unlike later attempts, this one is not retried
	if err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Exec(ctx, first); err != nil {
		t.Fatal(err)
	}
	w.stop, w.Interruptions, w.LongestPause = stop, 0, 0
	w.failures, w.lineages, w.rejections = nil, nil, w.cluster.RejectedStandbys(w.nodes...)
	if err := w.recordLineage(ctx, conn); err != nil {
		t.Fatal(err)
	}
	w.ending.Store(false)
	w.ended.Go(func() { w.write(ctx, conn) })
	t.Cleanup(w.End)
}

func (w *Writer) write(ctx context.Context, conn *pgx.Conn) {
	last := time.Now()
	for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
		isLast := w.ending.Load()
		if conn.IsClosed() {
			next, err := pgx.Connect(ctx, w.Conninfo)
			if err != nil {
				continue
			}
			if w.recordLineage(ctx, next) != nil {
				next.Close(ctx)
				continue
			}
			conn = next
			w.Interruptions++
		}
		// A row whose acknowledgement was lost may already exist.
		const insert = "INSERT INTO acknowledged VALUES ($1) ON CONFLICT DO NOTHING"
		if _, err := conn.Exec(ctx, insert, w.Acknowledged+1); err != nil {
			if !conn.IsClosed() {
				w.failures = append(w.failures, err)
			}
			continue
		}
		w.LongestPause = max(w.LongestPause, time.Since(last))
		last = time.Now()
		w.Acknowledged++
		if isLast {
			break
		}
	}
	w.LongestPause = max(w.LongestPause, time.Since(last)) // an unfinished pause counts too
	conn.Close(context.Background())
}

// End stops the client after one more acknowledged write, so that it has noticed every earlier restart.
func (w *Writer) End() {
	w.ending.Store(true)
	defer time.AfterFunc(cluster.Timeout, w.stop).Stop()
	w.ended.Wait()
	w.stop()
}

// CheckPause checks that writes paused only for one clean restart of the primary. There must have been no second
// restart, failover, kill or failed write. The primary must not have rejected a standby, because commits would wait for
// that standby. BenchmarkAdoption measures the length of the pause.
func (w *Writer) CheckPause(t testing.TB) {
	t.Helper()
	t.Logf("%d rows, the longest pause was %s", w.Acknowledged, w.LongestPause.Round(time.Millisecond))
	if w.Interruptions != 1 {
		t.Errorf("the client was interrupted %d times, want once", w.Interruptions)
	}
	if len(w.lineages) != 1 {
		t.Errorf("the primary was replaced, or not shut down cleanly: %q", w.lineages)
	}
	if len(w.failures) > 0 {
		t.Errorf("%d writes failed, the first with: %v", len(w.failures), w.failures[0])
	}
	if n := w.cluster.RejectedStandbys(w.nodes...) - w.rejections; n > 0 {
		t.Errorf("the primary rejected a standby %d times\n%s", n, w.cluster.Dump())
	}
}

// CheckLedger waits until the nodes have every acknowledged row. A standby may not have replayed the last ones yet.
func (w *Writer) CheckLedger(t testing.TB, c *cluster.Cluster, names ...string) {
	t.Helper()
	const count = "SELECT count(*)::text FROM acknowledged WHERE id <= $1::int"
	for _, name := range names {
		c.Until(fmt.Sprintf("node %s has all %d acknowledged rows", name, w.Acknowledged), func() bool {
			return c.Query(name, count, w.Acknowledged)[0] == fmt.Sprint(w.Acknowledged)
		})
	}
}

// CheckReleasedLedger checks that released nodes have every acknowledged row.
func (w *Writer) CheckReleasedLedger(t testing.TB, c *cluster.Cluster, names ...string) {
	t.Helper()
	for _, name := range names {
		c.Until("node "+name+" has every row", func() bool {
			got := c.SQLUnmanaged(name, "postgres",
				fmt.Sprintf("SELECT count(*) FROM acknowledged WHERE id <= %d", w.Acknowledged))
			return slices.Equal(got, []string{fmt.Sprint(w.Acknowledged)})
		})
	}
}
