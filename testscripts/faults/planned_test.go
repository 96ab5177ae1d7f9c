package faults

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// TestFaultsRepeatedPlannedChangesUnderPoolers writes with pgx through each node's pooler, and with psql through one of
// them.
func TestFaultsRepeatedPlannedChangesUnderPoolers(t *testing.T) {
	testenv.Nightly(t)
	s := threeNodes
	s.Cluster = "  pooler {\n    hold_timeout = \"30s\"\n  }\n" // longer than a switchover on a busy machine
	c := formed(t, s, Relaxed)
	c.ExecPrimary("CREATE ROLE clerk LOGIN PASSWORD 'secret'")
	var writers []*Writer
	for _, node := range c.Nodes() {
		writers = append(writers, c.startPooledWriter(c.HostOf(node)))
	}
	stopPsql, began := c.startPsql(), time.Now()

	for range 20 {
		c.awaitStablePrimary()
		c.CtlOK("switchover", "--auto-approve")
	}
	c.awaitStablePrimary()
	c.CtlOK("restart", "--auto-approve")
	s.Parameters = "max_connections = 150"
	c.UseSpec(s)
	c.Apply("")
	s.Node = map[string]string{}
	for _, node := range c.Nodes() {
		s.Node[node] = "    parameters = { shared_buffers = \"24MB\" }\n"
	}
	c.UseSpec(s)
	c.Apply("")

	stopPsql()
	for _, w := range writers {
		longest := c.stopPooledWriter(w, began)
		t.Logf("%d writes of pgx, the longest took %s", w.Acknowledged(), longest)
	}
}

// startPooledWriter starts a writer that connects as clerk through a host's pooler.
func (c *Cluster) startPooledWriter(pooler *Host) *Writer {
	c.T().Helper()
	table := c.newTable("pooled")
	c.ExecPrimary("GRANT SELECT, INSERT ON " + table + " TO clerk")
	config := at(c.Superuser(), pooler, c.Client)
	config.User, config.Password, config.Port = "clerk", "secret", 6432
	c.Until("the pooler of host "+pooler.Name+" accepts clients", func() bool {
		conn, err := pgx.ConnectConfig(c.T().Context(), config)
		if err == nil {
			err = conn.Close(c.T().Context())
		}
		return err == nil
	})
	w := c.startWriter(longTimeout, table, config, true)
	c.AwaitAcknowledged(w, 100)
	return w
}

// stopPooledWriter checks that every write succeeded and is present. It returns the longest write latency after since.
func (c *Cluster) stopPooledWriter(w *Writer, since time.Time) (longest time.Duration) {
	c.T().Helper()
	c.AwaitAcknowledged(w, 100)
	l := w.Stop()
	for _, write := range l.Writes {
		if write.Outcome != Acknowledged {
			c.T().Errorf("write %d of a client of the pooler: %s", write.Number, write.Reason)
		}
		if write.Ended.After(since) {
			longest = max(longest, write.Ended.Sub(write.Sent))
		}
	}
	c.CheckLedger(c.CheckRecovered().Primary, l)
	return longest
}

// startPsql runs multi-statement transactions in psql, with the DSN from "ramctrl connect dsn --pooled". stop checks
// that there were no errors and that every row is present.
func (c *Cluster) startPsql() (stop func()) {
	c.T().Helper()
	table := c.newTable("psql")
	c.ExecPrimary("GRANT SELECT, INSERT ON " + table + " TO clerk")
	dsn := c.Ctl("dsn", "--pooled", "--user", "clerk", "--dbname", "postgres").Stdout
	psql := exec.Command("psql", "-XAtq", "-v", "ON_ERROR_STOP=1", strings.TrimSpace(dsn))
	var printed bytes.Buffer
	psql.Env, psql.Stdout, psql.Stderr = cluster.Environment("PGPASSWORD=secret"), &printed, &printed
	input, err := psql.StdinPipe()
	c.must(err)
	c.must(c.Client.Start(psql))
	ctx, cancel := context.WithCancel(c.T().Context())
	sent := make(chan int, 1)
	go func() {
		defer input.Close()
		rows := 0
		for ; ctx.Err() == nil; clock.Sleep(ctx, 10*time.Millisecond) {
			rows++
			fmt.Fprintf(input, "BEGIN; INSERT INTO %s VALUES (%d); COMMIT;\n", table, rows)
		}
		fmt.Fprintf(input, "SELECT count(*) FROM %s;\n", table)
		sent <- rows
	}()
	return func() {
		c.T().Helper()
		cancel()
		rows := <-sent
		if err := psql.Wait(); err != nil || printed.String() != fmt.Sprintln(rows) {
			c.T().Errorf("psql should have written %d rows, but exited with %v:\n%s", rows, err, &printed)
		}
		c.T().Logf("%d transactions of psql", rows)
	}
}
