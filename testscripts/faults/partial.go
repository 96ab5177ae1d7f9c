package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
)

// pageSize is the size of PostgreSQL's data pages and WAL pages, in bytes.
const pageSize = 8192

// queryTimeout limits each query that injects or repairs a fault.
const queryTimeout = 10 * time.Second

// tryQuery runs statements on a node, and returns the first value of the last one. Commits wait for no standby.
func (c *Cluster) tryQuery(node, sql string) (string, error) {
	config := at(c.Superuser(), c.HostOf(node), c.HostOf(node))
	config.RuntimeParams["synchronous_commit"] = "local"
	return queryValue(config, queryTimeout, sql)
}

// queryValue runs statements in a new session, and returns the first value of the last one.
func queryValue(config *pgx.ConnConfig, timeout time.Duration, sql string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return "", err
	}
	defer closeNow(conn.PgConn())
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	if err != nil || len(results[len(results)-1].Rows) == 0 {
		return "", err
	}
	return string(results[len(results)-1].Rows[0][0]), nil
}

// killBackend kills the server process of a client, as the OOM killer does.
func (c *Cluster) killBackend(node string) error {
	for _, p := range c.HostOf(node).Processes() {
		// A backend's process title has the user, the database and the client's address. A walsender's has no database.
		if strings.HasPrefix(p.Command, "postgres: ") && strings.Contains(p.Command, " "+pg.Database+" 10.77.") {
			return syscall.Kill(p.PID, syscall.SIGKILL)
		}
	}
	return errors.New("no client is connected")
}

// pauseReplay makes a standby fall behind in replay while it continues to confirm commits.
func (c *Cluster) pauseReplay(standby string) error {
	// Register the repair even if the query fails, because only its response may have been lost.
	c.repairQueries = append(c.repairQueries, nodeQuery{standby, "SELECT pg_wal_replay_resume() WHERE pg_is_in_recovery()"})
	_, err := c.tryQuery(standby, "SELECT pg_wal_replay_pause()")
	return err
}

// nodeQuery is a statement for the server of one node.
type nodeQuery struct{ node, sql string }

// runRepairQueries repairs the faults that require a running server, waiting for each server as necessary.
func (c *Cluster) runRepairQueries() {
	c.T().Helper()
	for _, q := range c.repairQueries {
		c.Until(fmt.Sprintf("node %s runs %s", q.node, q.sql), func() bool {
			_, err := c.tryQuery(q.node, q.sql)
			return err == nil
		})
	}
	c.repairQueries = nil
}

// damageWAL zeroes one page of WAL that a standby has confirmed but not replayed. Intact pages follow that page. It
// damages WAL at most once per round, because ram does not tolerate damage to all copies.
func (c *Cluster) damageWAL(standby string) error {
	if c.walDamaged {
		return errors.New("WAL was already damaged in this round")
	}
	if err := c.pauseReplay(standby); err != nil {
		return err
	}
	s, _ := c.Status()
	if s.Primary == "" {
		return errors.New("there is no primary")
	}
	const pages = 16
	fill := fmt.Sprintf("SELECT pg_logical_emit_message(true, 'faults', repeat('x', %d))", pages*pageSize)
	end, err := c.tryQuery(s.Primary, fill)
	if err != nil {
		return err
	}
	middle := fmt.Sprintf("'%s'::pg_lsn - '0/0' - %d", end, pages/2*pageSize)
	location, err := c.tryQuery(s.Primary, fmt.Sprintf(`SELECT file_name || ' ' || file_offset
		FROM (SELECT (%s)::bigint AS at) m,
		pg_walfile_name_offset((to_hex(at >> 32) || '/' || to_hex(at %% 4294967296))::pg_lsn)`, middle))
	if err != nil {
		return err
	}
	var segment string
	var offset int64
	if _, err := fmt.Sscan(location, &segment, &offset); err != nil {
		return err
	}
	unreplayed := fmt.Sprintf("SELECT pg_last_wal_receive_lsn() >= '%s' AND pg_last_wal_replay_lsn() < '%[1]s'", end)
	if !pollBriefly(func() bool { got, _ := c.tryQuery(standby, unreplayed); return got == "t" }) {
		return errors.New("the standby has not received the WAL, or has replayed it")
	}
	c.walDamaged = true
	return overwrite(filepath.Join(c.DataDir(standby), "pg_wal", segment), offset-offset%pageSize, make([]byte, pageSize))
}

// pollBriefly polls a condition for up to queryTimeout.
func pollBriefly(condition func() bool) bool {
	for deadline := time.Now().Add(queryTimeout); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

func overwrite(path string, offset int64, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(data, offset)
	return errors.Join(err, file.Close())
}

// createDamageable creates the table for damagePage. It stays empty, so that none of its pages is cached.
const createDamageable = "CREATE TABLE IF NOT EXISTS damageable (n int)"

// damagePage writes a page with a bad checksum to the table of createDamageable on one node, and reads it. ram does not
// repair pages, so Repair removes the page, including copies made by a rewind, and resets the checksum failure count.
func (c *Cluster) damagePage(node string) error {
	path, err := c.tryQuery(node, "SELECT pg_relation_filepath('damageable')")
	if err != nil {
		return err
	}
	c.repairs = append(c.repairs, func() {
		for _, name := range c.names {
			_ = os.Truncate(filepath.Join(c.DataDir(name), path), 0) // the node may have no data directory
		}
	})
	c.repairQueries = append(c.repairQueries, nodeQuery{node, "SELECT pg_stat_reset()"})
	if err := overwrite(filepath.Join(c.DataDir(node), path), 0, bytes.Repeat([]byte{1}, pageSize)); err != nil {
		return err
	}
	_, err = c.tryQuery(node, "SELECT count(*) FROM damageable")
	if err == nil || !strings.Contains(err.Error(), "invalid page") {
		return errors.Join(errors.New("PostgreSQL did not report the page"), err)
	}
	return nil
}

// The system calls with which PostgreSQL accesses relations and WAL.
const (
	readCalls  = "pread64,preadv"
	writeCalls = "pwrite64,pwritev,fsync,fdatasync"
)

// failIO makes system calls of a node's current PostgreSQL server fail with EIO. It uses strace, because the kernel's
// own fault injection and dm-flakey are often not compiled in.
func (c *Cluster) failIO(node, calls string) error {
	postmaster := c.Postmaster(node)
	if postmaster == 0 {
		return errors.New("PostgreSQL is not running")
	}
	args := []string{"-f", "-qq", "-o", os.DevNull, "-e", "trace=" + calls, "-e", "inject=" + calls + ":error=EIO"}
	for _, p := range c.HostOf(node).Processes() {
		if p.PID == postmaster || p.Parent == postmaster {
			args = append(args, "-p", strconv.Itoa(p.PID))
		}
	}
	strace := exec.Command("strace", args...)
	c.must(c.network.Start(node, strace))
	c.repairs = append(c.repairs, func() {
		_ = strace.Process.Kill() // it also exits with the server
		_ = strace.Wait()
	})
	return nil
}

// blockFile takes a Linux file lease on a file in a node's data directory. Every open of the file then blocks, or fails
// if it uses O_NONBLOCK. The kernel breaks the lease after fs.lease-break-time, 45 s by default. See "Leases" in
// fcntl(2).
func (c *Cluster) blockFile(node, path string) error {
	file, err := os.OpenFile(filepath.Join(c.DataDir(node), path), os.O_RDONLY|syscall.O_NONBLOCK, 0) // an earlier fault may have blocked the file
	if err != nil {
		return err
	}
	c.repairs = append(c.repairs, func() { file.Close() })
	// A lease is not granted while the file is open elsewhere.
	pollBriefly(func() bool {
		_, err = unix.FcntlInt(file.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
		return !errors.Is(err, unix.EAGAIN)
	})
	return err
}

// limitProcesses keeps the postmaster of a node from forking. Open sessions and replication continue.
func (c *Cluster) limitProcesses(node string) error { return c.limitPostmaster(node, "--nproc", 1) }

// limitPostmaster lowers a soft limit, which the new children of a postmaster inherit. resource is an option of prlimit(1).
func (c *Cluster) limitPostmaster(node, resource string, limit int) error {
	pid := fmt.Sprint(c.Postmaster(node))
	var owner unix.Stat_t
	if err := unix.Stat(c.DataDir(node), &owner); err != nil {
		return err
	}
	prlimit := func(args ...string) ([]byte, error) {
		cmd := exec.Command("prlimit", append(args, "--pid", pid)...)
		// In a container, root may lack the right to change the limits of other users.
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
		return cmd.Output()
	}
	previous, err := prlimit(resource, "--noheadings", "--output=SOFT")
	if err != nil {
		return err
	}
	c.repairs = append(c.repairs, func() {
		_, _ = prlimit(fmt.Sprintf("%s=%s:", resource, bytes.TrimSpace(previous))) // the postmaster may have exited
	})
	_, err = prlimit(fmt.Sprintf("%s=%d:", resource, limit))
	return err
}

// failInspection prevents ramd from reading a node's data directory. A running PostgreSQL is not affected.
func (c *Cluster) failInspection(node string) error { return c.blockFile(node, "PG_VERSION") }

// failSessions terminates ramd's sessions with a node's PostgreSQL, and replaces the Unix socket that ramd connects to
// with one that never responds. Clients are not affected.
func (c *Cluster) failSessions(node string) error {
	socket := filepath.Join(c.StateDir(node), "run", ".s.PGSQL.5432")
	hidden := fmt.Sprintf("%s.%d", socket, len(c.repairs))
	if err := os.Rename(socket, hidden); err != nil {
		return err
	}
	c.repairs = append(c.repairs, func() {
		_ = os.Link(hidden, socket) // fails if a new server has created its own
		_ = os.Remove(hidden)
	})
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		return err
	}
	listener.SetUnlinkOnClose(false)
	silent, err := os.Stat(socket)
	c.repairs = append(c.repairs, func() {
		if now, err := os.Stat(socket); err == nil && os.SameFile(now, silent) {
			_ = os.Remove(socket)
		}
		listener.Close()
	})
	if err := errors.Join(err, os.Chmod(socket, 0o777)); err != nil {
		return err
	}
	_, err = c.tryQuery(node, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE client_port = -1")
	return err
}

// slowStart kills a node's postmaster, and blocks the next server's startup process before it replays any WAL.
func (c *Cluster) slowStart(node string) error {
	if err := c.blockFile(node, "pg_logical/replorigin_checkpoint"); err != nil {
		return err
	}
	c.signalPostmaster(node, syscall.SIGKILL)
	return nil
}
