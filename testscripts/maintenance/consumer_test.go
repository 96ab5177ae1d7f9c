package maintenance

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// consumer receives the rows that a workload.Writer inserts, from a logical slot.
type consumer interface {
	// start and stop connect and disconnect it. Both are idempotent.
	start()
	stop()
	// stall keeps it connected but unresponsive, until resume is called.
	stall() (resume func())
	// received returns the IDs of its rows.
	received() map[int]bool
}

// program is a consumer that is started again whenever it exits. It prints the rows as test_decoding does.
type program struct {
	command func() *exec.Cmd
	end     func() // nil unless it is started

	mu      sync.Mutex
	process *os.Process
	rows    map[int]bool
}

var insertedRow = regexp.MustCompile(`^table public.acknowledged: INSERT: id\[integer\]:(\d+)$`)

func newProgram(t testing.TB, command func() *exec.Cmd) *program {
	p := &program{command: command, rows: map[int]bool{}}
	t.Cleanup(p.stop)
	return p
}

// newRecvlogical returns pg_recvlogical, which stores no position of its own.
func newRecvlogical(t testing.TB, c *cluster.Cluster, slot string) *program {
	installed, err := pgtest.Installed()
	if err != nil {
		t.Fatal(err)
	}
	return newProgram(t, func() *exec.Cmd {
		return exec.Command(filepath.Join(installed.Dir, "pg_recvlogical"), "-d", anyPrimary(c), "--slot", slot, "--start",
			"--no-loop", "--file=-", "--status-interval=1", "--fsync-interval=1")
	})
}

// newNodeClient returns npm's pg-logical-replication with its defaults. It tries the nodes in turn.
func newNodeClient(t *testing.T, c *cluster.Cluster, drivers, slot string) *program {
	attempts := 0
	return newProgram(t, func() *exec.Cmd {
		attempts++
		cmd := exec.Command(filepath.Join(drivers, "node"), "testdata/consumer.js", c.Host(cluster.ABC[attempts%3]), slot)
		cmd.Env = append(os.Environ(), "NODE_PATH="+filepath.Join(drivers, "node_modules"))
		return cmd
	})
}

func anyPrimary(c *cluster.Cluster) string {
	return workload.Conninfo(c.Host("a")+","+c.Host("b")+","+c.Host("c"), "5432")
}

func (p *program) start() {
	if p.end != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for p.run(ctx); clock.Sleep(ctx, 100*time.Millisecond); {
			p.run(ctx)
		}
	})
	p.end = func() { cancel(); running.Wait() }
}

func (p *program) run(ctx context.Context) {
	cmd := p.command()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	output, err := cmd.StdoutPipe()
	if err != nil || cmd.Start() != nil {
		return // the test fails, because no rows arrive
	}
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })()
	p.mu.Lock()
	p.process = cmd.Process
	p.mu.Unlock()
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if match := insertedRow.FindStringSubmatch(lines.Text()); match != nil {
			id, _ := strconv.Atoi(match[1])
			p.mu.Lock()
			p.rows[id] = true
			p.mu.Unlock()
		}
	}
	_ = cmd.Wait()
}

func (p *program) stop() {
	if p.end != nil {
		p.end()
		p.end = nil
	}
}

func (p *program) stall() (resume func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	process := p.process
	_ = process.Signal(syscall.SIGSTOP)
	return func() { _ = process.Signal(syscall.SIGCONT) }
}

func (p *program) received() map[int]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	rows := make(map[int]bool, len(p.rows))
	for id := range p.rows {
		rows[id] = true
	}
	return rows
}

// subscriber is a server with a subscription, which creates its own slot and stores its own position. Its table has no
// key, because it may receive a row that a failover loses and the writer inserts again.
type subscriber struct {
	t    *testing.T
	conn *pgx.Conn
}

func newSubscriber(t *testing.T, c *cluster.Cluster, slot string) *subscriber {
	c.InitUnmanaged("s")
	t.Cleanup(func() { c.PgCtl("s", "stop", "-w", "-m", "immediate") })
	conn, err := pgx.Connect(t.Context(), "user=postgres dbname=postgres host="+c.Host("s"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	s := &subscriber{t, conn}
	s.exec("ALTER SYSTEM SET wal_retrieve_retry_interval = '200ms'")
	s.exec("SELECT pg_reload_conf()")
	s.exec("CREATE TABLE public.acknowledged (id int)")
	s.exec(fmt.Sprintf("CREATE SUBSCRIPTION %s CONNECTION '%s' PUBLICATION everything", slot, anyPrimary(c)))
	c.Until("the subscriber has copied the table", func() (ready bool) {
		return conn.QueryRow(t.Context(), "SELECT srsubstate = 'r' FROM pg_subscription_rel").Scan(&ready) == nil && ready
	})
	return s
}

func (s *subscriber) exec(sql string) {
	s.t.Helper()
	if _, err := s.conn.Exec(s.t.Context(), sql); err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
}

func (s *subscriber) start() { s.exec("ALTER SUBSCRIPTION subscriber ENABLE") }
func (s *subscriber) stop()  { s.exec("ALTER SUBSCRIPTION subscriber DISABLE") }

func (s *subscriber) stall() (resume func()) {
	s.exec("BEGIN; LOCK public.acknowledged")
	return func() { s.exec("COMMIT") }
}

func (s *subscriber) received() map[int]bool {
	var ids []int
	if err := s.conn.QueryRow(s.t.Context(), "SELECT array(SELECT id FROM public.acknowledged)").Scan(&ids); err != nil {
		s.t.Fatal(err)
	}
	rows := map[int]bool{}
	for _, id := range ids {
		rows[id] = true
	}
	return rows
}

// skip advances the stored position of a stopped subscriber by a number of bytes.
func (s *subscriber) skip(c *cluster.Cluster, bytes int) {
	c.Until("the subscriber has released its origin", func() bool {
		_, err := s.conn.Exec(s.t.Context(),
			"SELECT pg_replication_origin_advance(external_id, remote_lsn + $1) FROM pg_replication_origin_status", bytes)
		return err == nil
	})
}
