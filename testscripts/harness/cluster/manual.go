package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
)

// PgCtl runs pg_ctl on a node's data directory as the directory's owner.
func (c *Cluster) PgCtl(node string, args ...string) {
	c.t.Helper()
	cmd := c.asOwner(node, "pg_ctl", append([]string{"-D", c.DataDir(node)}, args...)...)
	// A server started by pg_ctl inherits its output. With a pipe instead of a file, Run would block until the server
	// exits.
	out, err := os.CreateTemp(c.dir, "pg_ctl-")
	c.must(err)
	defer os.Remove(out.Name())
	defer out.Close()
	cmd.Stdout, cmd.Stderr = out, out
	if err := cmd.Run(); err != nil {
		text, _ := os.ReadFile(out.Name())
		c.t.Fatalf("pg_ctl %q on node %s: %v\n%s", args, node, err, text)
	}
}

// Psql runs a statement as the owner of a node's data directory, over the Unix socket and without a password.
func (c *Cluster) Psql(node, sql string) string {
	c.t.Helper()
	cmd := c.asOwner(node, "psql", "-XAtw", "-h", filepath.Join(c.StateDir(node), "run"), "-U", "postgres", "-c", sql,
		"postgres")
	return strings.TrimSpace(c.output(cmd))
}

// Console runs a command in a node's SQL console, using psql as the owner of the data directory.
func (c *Cluster) Console(node, command string) string {
	c.t.Helper()
	cmd := c.asOwner(node, "psql", "-XAtw", "-h", filepath.Join(c.StateDir(node), "sql"), "-p", "5432", "-U", "me", "-c",
		command, "ram")
	return strings.TrimSpace(c.output(cmd))
}

// AdvanceXID sets the next transaction ID of a node's cleanly stopped server with pg_resetwal.
func (c *Cluster) AdvanceXID(node string, next uint32) {
	c.t.Helper()
	const xidsPerSegment, segmentSize = 1 << 20, 256 << 10
	segment := filepath.Join(c.DataDir(node), "pg_xact", fmt.Sprintf("%04X", next/xidsPerSegment))
	c.must(os.WriteFile(segment, make([]byte, segmentSize), 0o600))
	c.ChownToOwner(node, segment)
	c.output(c.asOwner(node, "pg_resetwal", "-x", fmt.Sprint(next), "-D", c.DataDir(node)))
}

// SingleUser runs a statement in single-user mode on dir, as the owner of a node's data directory, and returns the
// output.
func (c *Cluster) SingleUser(node, dir, sql string) string {
	c.t.Helper()
	cmd := c.asOwner(node, "postgres", "--single", "-D", dir, "postgres")
	cmd.Stdin = strings.NewReader(sql + "\n")
	return c.output(cmd)
}

// output runs a command that must succeed, and returns its combined output.
func (c *Cluster) output(cmd *exec.Cmd) string {
	c.t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// asOwner returns a command that runs a PostgreSQL program as the owner of a node's data directory.
func (c *Cluster) asOwner(node, program string, args ...string) *exec.Cmd {
	c.t.Helper()
	info, err := os.Stat(c.DataDir(node))
	c.must(err)
	owner := info.Sys().(*syscall.Stat_t)
	cmd := exec.Command(c.program(program), args...)
	cmd.Dir = "/"
	cmd.Env = append(Environment(), "HOME=/") // libpq searches HOME for certificates, and root's is unreadable
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
	}
	return cmd
}

func (c *Cluster) program(name string) string {
	c.t.Helper()
	path, err := Program(name)
	c.must(err)
	return path
}

// Program returns the path of a PostgreSQL program, or an error if it is not installed.
func Program(name string) (string, error) {
	installed, err := pgtest.Installed()
	if err != nil {
		return "", err
	}
	path := filepath.Join(installed.Dir, name)
	if _, err := os.Stat(path); err == nil {
		return path, nil
	}
	return exec.LookPath(name)
}

// ReceiveWAL runs "pg_receivewal --synchronous" against a node with the given application name and further flags, until
// stop is called.
func (c *Cluster) ReceiveWAL(node, application string, flags ...string) (stop func()) {
	c.t.Helper()
	config := c.Connect(node).Config()
	receive := exec.Command(c.program("pg_receivewal"), "--synchronous", "--no-loop", "-D", c.t.TempDir(), "-d", pg.Conninfo{
		"host": config.Host, "port": strconv.Itoa(int(config.Port)), "user": config.User, "application_name": application,
	}.String())
	receive.Args = append(receive.Args, flags...)
	receive.Env = append(Environment(), "PGPASSWORD="+config.Password)
	stop = testenv.Start(c.t, receive)
	c.Until(application+" streams from "+node, func() bool {
		return len(c.Query(node,
			"SELECT pid::text FROM pg_stat_replication WHERE state = 'streaming' AND application_name = $1", application)) == 1
	})
	return stop
}

// RamdStart runs "ramd start" on a node, waits for it to exit, and returns the result. It is for starts that are
// expected to fail. The process is killed after Timeout.
func (c *Cluster) RamdStart(node string, flags ...string) Result {
	c.t.Helper()
	cmd := c.ramd(node, append([]string{"start", "--data-dir", c.StateDir(node)}, flags...)...)
	return run(cmd, c.starter(node), Timeout)
}

// Postmaster returns the PID of a node's postmaster, or zero if it is not running.
func (c *Cluster) Postmaster(node string) int {
	text, err := os.ReadFile(filepath.Join(c.DataDir(node), "postmaster.pid"))
	if err != nil {
		return 0
	}
	first, _, _ := strings.Cut(string(text), "\n")
	pid, err := strconv.Atoi(first)
	if err != nil || syscall.Kill(pid, 0) != nil {
		return 0
	}
	return pid
}

// SystemID returns the system identifier of a node's data directory.
func (c *Cluster) SystemID(node string) string {
	c.t.Helper()
	out, err := c.asOwner(node, "pg_controldata", c.DataDir(node)).Output()
	c.must(err)
	for line := range strings.Lines(string(out)) {
		if id, is := strings.CutPrefix(line, "Database system identifier:"); is {
			return strings.TrimSpace(id)
		}
	}
	c.t.Fatalf("pg_controldata printed no system identifier:\n%s", out)
	return ""
}

// Append appends text to a file in a node's data directory.
func (c *Cluster) Append(node, file, text string) {
	c.t.Helper()
	c.must(appendTo(filepath.Join(c.DataDir(node), file), text))
}

// Prepend adds text at the beginning of a file in a node's data directory.
func (c *Cluster) Prepend(node, file, text string) {
	c.t.Helper()
	before := c.ReadData(node, file)
	c.must(os.Truncate(filepath.Join(c.DataDir(node), file), 0))
	c.Append(node, file, text+before)
}

// ReadData returns the contents of a file in a node's data directory, or "" if it does not exist.
func (c *Cluster) ReadData(node, file string) string {
	c.t.Helper()
	text, err := os.ReadFile(filepath.Join(c.DataDir(node), file))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		c.t.Fatal(err)
	}
	return string(text)
}

// CtlOK is like Ctl, but fails the test unless the command succeeds. It returns the standard output.
func (c *Cluster) CtlOK(args ...string) string {
	c.t.Helper()
	r := c.Ctl(args...)
	if r.Code != 0 {
		c.t.Fatalf("ramctrl %s: %s\n%s", strings.Join(args, " "), r, c.Dump())
	}
	return r.Stdout
}

// Begin starts a statement in a new session on a node, without waiting. The channel receives its result.
func (c *Cluster) Begin(node, sql string) <-chan error {
	c.t.Helper()
	conn := c.Connect(node)
	ended := make(chan error, 1)
	go func() {
		ctx, cancel := c.context(Timeout)
		defer cancel()
		_, err := conn.Exec(ctx, sql)
		ended <- err
	}()
	return ended
}

// StartedAt returns pg_postmaster_start_time() of each node.
func (c *Cluster) StartedAt(nodes ...string) map[string]time.Time {
	c.t.Helper()
	started := make(map[string]time.Time, len(nodes))
	for _, node := range nodes {
		got, err := Column[time.Time](c, node, "SELECT pg_postmaster_start_time()")
		if err != nil {
			c.t.Fatalf("node %s: %v\n%s", node, err, c.Dump())
		}
		started[node] = got[0]
	}
	return started
}

// Serials returns the serial number of each node's state.Assignment, from the leader's cluster state.
func (c *Cluster) Serials() map[string]uint64 {
	c.t.Helper()
	var file struct {
		Record state.Record `json:"record"`
	}
	c.must(c.Get(c.Leader(), "/observed", &file))
	serials := map[string]uint64{}
	for name, a := range file.Record.Assignments {
		serials[name] = a.Serial
	}
	return serials
}

// Since returns the events with a sequence number greater than seq. It waits until a node responds.
func (c *Cluster) Since(seq uint64) []state.Event {
	c.t.Helper()
	return slices.DeleteFunc(c.awaitEvents(), func(e state.Event) bool { return e.Seq <= seq })
}

// LastEvent returns the sequence number of the latest event, or zero if there is none.
func (c *Cluster) LastEvent() uint64 {
	c.t.Helper()
	events := c.awaitEvents()
	if len(events) == 0 {
		return 0
	}
	return events[len(events)-1].Seq
}

// AwaitEvent waits for an event after seq whose node, message and reason together contain all of parts. It ignores
// events without a reason.
func (c *Cluster) AwaitEvent(seq uint64, parts ...string) state.Event {
	c.t.Helper()
	var found state.Event
	c.Until(fmt.Sprintf("an event contains %q", parts), func() bool {
		for _, e := range c.Since(seq) {
			text := e.Node + " " + e.Message + ": " + e.Reason
			if e.Reason != "" && containsAll(text, parts) {
				found = e
				return true
			}
		}
		return false
	})
	return found
}

// StartCopy starts a copy of a data directory without ram and without a TCP port. It returns the server's log, and an
// error if the server has exited.
func (c *Cluster) StartCopy(name string) (log string, _ error) {
	c.t.Helper()
	_ = os.Remove(filepath.Join(c.DataDir(name), "postmaster.pid")) // only a snapshot has it
	err := c.asOwner(name, "pg_ctl", "start", "-D", c.DataDir(name), "-l", filepath.Join(c.DataDir(name), "copy.log"),
		"-o", "-c listen_addresses= -c archive_mode=off -k "+c.DataDir(name)).Run()
	return c.ReadData(name, "copy.log"), err
}

// CloneManually clones one node's data directory to another with pg_basebackup, bypassing ram.
func (c *Cluster) CloneManually(from, to string) {
	c.t.Helper()
	c.cloneManually(from, to,
		pg.Conninfo{"user": state.ReplicationRole, "passfile": filepath.Join(c.StateDir(from), "run", "password")})
}

func (c *Cluster) cloneManually(from, to string, source pg.Conninfo, args ...string) {
	c.t.Helper()
	c.makeDataDir(to)
	source["host"], source["port"] = c.Host(from), "5432"
	cmd := c.asOwner(from, "pg_basebackup", append(args, "-D", c.DataDir(to), "-R", "-c", "fast", "-d", source.String())...)
	c.output(cmd)
}

// Snapshot copies the data directory of a running server to another node, as a disk snapshot would. The server's
// processes are suspended during the copy.
func (c *Cluster) Snapshot(from, to string) {
	c.t.Helper()
	c.must(os.MkdirAll(c.StateDir(to), 0o755))
	postmaster := c.Postmaster(from)
	c.must(syscall.Kill(postmaster, syscall.SIGSTOP)) // prevents it from forking
	defer func() { _ = syscall.Kill(postmaster, syscall.SIGCONT) }()
	running, err := guard.Processes(c.DataDir(from))
	c.must(err)
	for _, p := range running {
		_ = syscall.Kill(p.PID, syscall.SIGSTOP) // it may have exited
		defer func() { _ = syscall.Kill(p.PID, syscall.SIGCONT) }()
	}
	if out, err := exec.Command("cp", "-a", c.DataDir(from), c.DataDir(to)).CombinedOutput(); err != nil {
		c.t.Errorf("copy the data of node %s: %v\n%s", from, err, out)
	}
}

const markerFile = "test-marker"

// Mark creates a marker file in a node's data directory, so that CheckMark can detect a re-clone.
func (c *Cluster) Mark(node string) {
	c.t.Helper()
	mark := filepath.Join(c.DataDir(node), markerFile)
	c.must(os.WriteFile(mark, nil, 0o600))
	c.ChownToOwner(node, mark)
}

// CheckMark checks that a node still has the data directory marked by Mark.
func (c *Cluster) CheckMark(node string) {
	c.t.Helper()
	if _, err := os.Stat(filepath.Join(c.DataDir(node), markerFile)); err != nil {
		c.t.Errorf("node %s was re-cloned: %v", node, err)
	}
}
