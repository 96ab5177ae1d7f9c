package faults

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// program returns the path of one of PostgreSQL's programs, from the installation that has last run a node's server.
func (c *Cluster) program(node, name string) string {
	c.T().Helper()
	options, err := os.ReadFile(filepath.Join(c.DataDir(node), "postmaster.opts"))
	c.must(err)
	return filepath.Join(filepath.Dir(strings.Fields(string(options))[0]), name)
}

// postgresCommand returns a command that runs as PostgreSQL's user.
func postgresCommand(args ...string) *exec.Cmd {
	prefix := strings.Fields(asPostgres)
	cmd := exec.Command(prefix[0], append(prefix[1:], args...)...)
	cmd.Dir, cmd.Env = "/", cluster.Environment("HOME=/")
	return cmd
}

// runAsPostgres runs a command as PostgreSQL's user on the host of a node.
func (c *Cluster) runAsPostgres(node string, args ...string) {
	c.T().Helper()
	if r := c.Run(node, postgresCommand(args...)); r.Code != 0 {
		c.T().Fatalf("%q on node %s: %s", args, node, r)
	}
}

// manually runs an action of pg_ctl, such as "start", for a node's data directory, as an operator does.
func (c *Cluster) manually(node, action string, flags ...string) {
	c.T().Helper()
	dir := filepath.Join(c.Dir(node), "manual") // the hosts share the default directory of the socket
	c.makeServerDir(dir)
	log := filepath.Join(dir, "manual.log")
	args := []string{c.program(node, "pg_ctl"), action, "-D", c.DataDir(node), "-l", log, "-o", "-k " + dir, "-t", "170"}
	if r := c.Run(node, postgresCommand(append(args, flags...)...)); r.Code != 0 {
		c.T().Fatalf("pg_ctl %s on node %s: %s\n%s", action, node, r, cluster.Tail(log, 30))
	}
}

// standbySignal returns the path of a node's standby.signal.
func (c *Cluster) standbySignal(node string) string {
	return filepath.Join(c.DataDir(node), "standby.signal")
}

// startWithoutSignal stops the ramd and the server of a standby, and starts the server without standby.signal. It then
// runs as a primary, on the timeline of the real one.
func (c *Cluster) startWithoutSignal(node string) {
	c.T().Helper()
	c.stopRamd(node, "--postgres")
	c.must(os.Remove(c.standbySignal(node)))
	c.manually(node, "start")
}

// putSignalBack creates the file that startWithoutSignal has removed.
func (c *Cluster) putSignalBack(node string) {
	c.T().Helper()
	c.runAsPostgres(node, "touch", c.standbySignal(node))
}

// stopReplication drops the packets of a standby's connections to the PostgreSQL of its upstream.
func (c *Cluster) stopReplication(standby, upstream string) {
	c.Net.Drop(Drop{Host: upstream, Peer: standby, Ports: []uint16{PostgresPort}})
}

// connectLocally opens a session of the superuser from a node's own host, which a partition does not affect.
func (c *Cluster) connectLocally(node string) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, at(c.Superuser(), c.HostOf(node), c.HostOf(node)))
	if err != nil {
		return nil, err
	}
	return conn.PgConn(), nil
}

// beginSpanningDelete returns a session of the primary whose open transaction has deleted all rows of a table before the
// latest checkpoint. A standby that replays its commit can set hint bits for it at once.
func (c *Cluster) beginSpanningDelete(primary, table string) *pgconn.PgConn {
	c.T().Helper()
	conn, err := c.connectLocally(primary)
	c.must(err)
	c.T().Cleanup(func() { closeNow(conn) })
	// A standby sets hint bits only if its minimum recovery point has passed the commit, and those of the neighboring
	// transactions; see CLOG_XACTS_PER_LSN_GROUP in clog.c. The removal of a file advances that point to the commit.
	const neighbors = 32
	_, err = execute(conn, "BEGIN; DELETE FROM "+table+"; CREATE TABLE staging (); DROP TABLE staging")
	c.must(err)
	c.exec(c.Superuser(), append(slices.Repeat([]string{"SELECT txid_current()"}, neighbors), "CHECKPOINT")...)
	return conn
}

// commitAndCancel runs statements that end with a commit in a session of a node, and cancels the commit's wait for the
// standbys, as the timeout of a driver does. The transaction is then visible on that node, but not acknowledged. It
// returns nil too if a standby has confirmed the commit first.
func (c *Cluster) commitAndCancel(node string, conn *pgconn.PgConn, sql string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*queryTimeout)
	defer cancel()
	cancelWait := fmt.Sprintf("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE pid = %d AND wait_event = 'SyncRep'",
		conn.PID())
	ended := make(chan error, 1)
	go func() { ended <- conn.Exec(ctx, sql).Close() }()
	var err error
	pollBriefly(func() bool {
		_, err = c.tryQuery(node, cancelWait)
		return len(ended) > 0
	})
	if failure := <-ended; failure != nil {
		return errors.Join(failure, err)
	}
	return nil
}

// awaitReplay returns an error unless the standbys replay the WAL that the primary has now, within queryTimeout each.
func (c *Cluster) awaitReplay(primary string, standbys ...string) error {
	position, err := c.tryQuery(primary, "SELECT pg_current_wal_flush_lsn()")
	if err != nil {
		return err
	}
	for _, node := range standbys {
		hasReplayed := func() bool {
			replayed, _ := c.tryQuery(node, "SELECT pg_last_wal_replay_lsn() >= '"+position+"'")
			return replayed == "t"
		}
		if !pollBriefly(hasReplayed) {
			return fmt.Errorf("node %s has not replayed the WAL of node %s up to %s", node, primary, position)
		}
	}
	return nil
}
