package faults

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Writer is a client that inserts increasing numbers into its own table, one per transaction and without retries, until
// Stop is called.
type Writer struct {
	session
	ledger       Ledger       // owned by the writing goroutine until it exits
	number       int64        // the latest number that was sent; owned like ledger
	last         atomic.Int64 // the latest acknowledged number
	acknowledged atomic.Int64
	uncertain    atomic.Int64 // writes whose outcome is Maybe
	resumes      atomic.Int64 // the end of the latest Suspend, in Unix nanoseconds
}

// Suspend makes the writer begin no write for a duration. It keeps its connection.
func (w *Writer) Suspend(duration time.Duration) {
	w.resumes.Store(time.Now().Add(duration).UnixNano())
}

// Acknowledged returns the number of writes acknowledged so far. It may be called while the writer runs.
func (w *Writer) Acknowledged() int64 { return w.acknowledged.Load() }

// StartWriter creates a table and starts a writer on the client host, using the DSN that ramctrl prints.
func (c *Cluster) StartWriter(p Pace) *Writer {
	c.T().Helper()
	return c.startWriter(p, c.newTable("ledger"), c.Superuser(), false)
}

// StartWriterAs is like StartWriter, with the role and the addresses in config.
func (c *Cluster) StartWriterAs(config *pgx.ConnConfig, p Pace) *Writer {
	c.T().Helper()
	table := c.newTable("ledger")
	c.ExecPrimary("GRANT ALL ON " + table + " TO " + config.User)
	return c.startWriter(p, table, config, false)
}

// StartProbes starts a writer on each node's host that writes only to that node, even if it is partitioned.
func (c *Cluster) StartProbes() []*Writer {
	c.T().Helper()
	var probes []*Writer
	config := c.Superuser()
	for _, name := range c.names {
		h := c.HostOf(name)
		pace := Pace{Every: 20 * time.Millisecond, Timeout: time.Second}
		probes = append(probes, c.startWriter(pace, c.newTable("probe_"+name), at(config, h, h), true))
	}
	return probes
}

// newTable creates a table of numbers whose name begins with prefix.
func (c *Cluster) newTable(prefix string) string {
	c.T().Helper()
	c.tables++
	name := fmt.Sprintf("%s_%d", prefix, c.tables)
	c.ExecPrimary("CREATE TABLE " + name + " (number bigint PRIMARY KEY)")
	return name
}

func (c *Cluster) startWriter(p Pace, table string, config *pgx.ConnConfig, keep bool) *Writer {
	return c.startWriterAfter(0, p, table, config, keep)
}

// startWriterAfter starts a writer whose first number follows after.
func (c *Cluster) startWriterAfter(after int64, p Pace, table string, config *pgx.ConnConfig, keep bool) *Writer {
	w := &Writer{session: session{keep: keep}, ledger: Ledger{Table: table, Begun: time.Now()}, number: after}
	w.start(c, p, table, config, w.run)
	return w
}

// Stop stops the writer and returns its ledger. It is idempotent.
func (w *Writer) Stop() *Ledger {
	w.end()
	return &w.ledger
}

func (w *Writer) run(ctx context.Context) {
	w.each(ctx, func(conn *pgconn.PgConn) (reusable bool) {
		if time.Now().UnixNano() < w.resumes.Load() {
			return true
		}
		w.number++
		done, reusable := w.write(conn, w.number)
		w.ledger.Writes = append(w.ledger.Writes, done)
		return reusable
	})
	w.ledger.End = time.Now()
}

// insert inserts a number. It returns whether the previous acknowledged number is present, followed by the server's
// start time and timeline for Write.Tenure.
const insert = `INSERT INTO %s VALUES (%d) RETURNING EXISTS (SELECT FROM %[1]s WHERE number = %[3]d) ||
	' started ' || pg_postmaster_start_time() ||
	', timeline ' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)`

func (w *Writer) write(conn *pgconn.PgConn, number int64) (done Write, reusable bool) {
	a := w.do(conn, fmt.Sprintf(insert, w.table, number, w.last.Load()))
	done = Write{Number: number, Sent: a.sent, Ended: a.ended, Reason: a.reason}
	switch {
	case a.rejected:
		done.Outcome = Rejected
	case a.reason == "":
		w.acknowledged.Add(1)
		done.Outcome = Acknowledged
		hasLast, tenure, _ := strings.Cut(a.value, " ")
		done.Tenure = conn.Conn().RemoteAddr().String() + " " + tenure
		if hasLast != "true" {
			done.Missing = w.last.Load()
		}
		w.last.Store(number)
	default:
		w.uncertain.Add(1)
	}
	return done, a.reusable
}
