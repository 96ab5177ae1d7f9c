package interfaces

import (
	"archive/zip"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// planted is a part of each secret that TestOnCall puts into the spec and into statements.
const planted = "pl4nted"

// TestOnCall follows an operator from an application that hangs to the cause, the remedy and a bug report.
func TestOnCall(t *testing.T) {
	t.Parallel()
	cluster.NeedPrograms(t, "pgbouncer")
	s := cluster.Spec{
		Nodes:        cluster.ABC,
		AutoFailover: true,
		Parameters: `max_connections = 30
			max_standby_streaming_delay = -1
			log_connections = true
			"app.api_key" = var.key`,
		Node: map[string]string{
			"b": `parameters = { logging_collector = true }`,
			"c": `parameters = { log_destination = "syslog" }`,
		},
		Cluster: `pooler { pool_size = 1 }
			notify "chat" { url = "http://127.0.0.1:1/hooks/` + planted + `" }`,
	}
	c := cluster.New(t, s.String()+"variable \"key\" {\n  sensitive = true\n  default = \"key-"+planted+"\"\n}\n")
	c.Start(s.Nodes...)
	c.Apply("")
	c.CheckHealthy()
	workload.CreateShop(t, c)
	c.Part("conditions name the sessions that block others", func(t *testing.T) { blockedSessions(t, c) })
	c.Part("the logs of all nodes are merged", func(t *testing.T) { mergedLogs(t, c) })
	c.Part("a clean switchover shows no rewind", func(t *testing.T) {
		seq := c.LastEvent()
		c.CtlOK("switchover", "--to", "b", "--auto-approve")
		c.AwaitConverged()
		for _, e := range c.Since(seq) {
			if strings.Contains(e.Message, "rewind") {
				t.Errorf("event: %s", e.Message)
			}
		}
	})
	c.Part("a bug report needs no quorum, and has no secrets", func(t *testing.T) { bugReport(t, c) })
}

// awaitCondition waits for a condition of a node whose text has all parts.
func awaitCondition(c *cluster.Cluster, node string, code state.ConditionCode, parts ...string) {
	c.T().Helper()
	c.Until(fmt.Sprintf("node %s has the condition %s with %q", node, code, parts), func() bool {
		s, _ := c.Status()
		return slices.ContainsFunc(s.Conditions, func(found state.Condition) bool {
			return found.Node == node && found.Code == code && cluster.HasLine(found.Message+": "+found.Remedy, parts)
		})
	})
}

// leaveOpen runs a statement in a transaction that stays open, and returns the PID of its server process.
func leaveOpen(t *testing.T, conn *pgx.Conn, statement string) (pid string) {
	t.Helper()
	t.Cleanup(func() { session.Close(conn) }) // until then, the garbage collector must not close it
	results, err := conn.PgConn().Exec(t.Context(), "BEGIN; SELECT pg_backend_pid(); "+statement).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	return string(results[1].Rows[0][0])
}

// exhaustConnections takes all free connections of a server, including the reserved ones.
func exhaustConnections(t *testing.T, superuser *pgx.ConnConfig) (release func()) {
	var taken []*pgx.Conn
	for {
		conn, err := pgx.ConnectConfig(t.Context(), superuser)
		if session.HasCode(err, "53300") {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		taken = append(taken, conn)
	}
	return func() {
		for _, conn := range taken {
			session.Close(conn)
		}
	}
}

// blockedSessions causes all four incidents at once, because each must last for ten seconds.
func blockedSessions(t *testing.T, c *cluster.Cluster) {
	started := c.StartedAt(cluster.ABC...)
	viewer := c.CreateToken("create", "dashboard", "--role", "viewer")
	operator := c.CreateToken("create", "ann", "--role", "operator")

	c.Exec("a", "CREATE TABLE reports ()")
	c.Until("node b has the table", func() bool { return c.Query("b", "SELECT (to_regclass('public.reports') IS NULL)::text")[0] == "false" })
	reader := leaveOpen(t, c.Connect("b"), "TABLE public.reports")
	c.Exec("a", "DROP TABLE reports")

	onStandby := c.Connect("c")
	sleeper := fmt.Sprint(onStandby.PgConn().PID())
	slept := make(chan error, 1)
	go func() {
		_, err := onStandby.Exec(t.Context(), "SELECT pg_sleep(3600)")
		slept <- err
	}()

	// The blocker takes the only connection of the pool.
	waiters := []*pgx.Conn{workload.ConnectPooled(t, c, "c")}
	blocker := leaveOpen(t, workload.ConnectPooled(t, c, "c"), "LOCK sales IN SHARE MODE /* "+planted+" */")
	for range 6 {
		waiters = append(waiters, c.ConnectTo("a", "shop"))
	}
	canceled := fmt.Sprint(waiters[1].PgConn().PID())
	superuser := waiters[1].Config()
	release := exhaustConnections(t, superuser)
	results := make(chan error, len(waiters))
	for _, conn := range waiters {
		go func() {
			_, err := conn.Exec(t.Context(), "INSERT INTO public.sales VALUES (1) /* "+planted+" */")
			results <- err
		}()
	}

	awaitCondition(c, "a", "lock_queue", "idle in transaction", "blocks 6 sessions", "ramctrl sessions terminate a "+blocker)
	awaitCondition(c, "a", "connections_exhausted", "max_connections is 30, with 3 reserved", "user postgres")
	awaitCondition(c, "b", "replay_blocked", "ramctrl sessions terminate b "+reader)
	awaitCondition(c, "c", "pooler_clients_waiting", "1 client", "session "+blocker)

	c.AwaitHealthFailure("blocks 6 sessions")
	c.AwaitEvent(0, "session "+blocker, "blocks")
	t.Log(c.CtlOK("status"))
	tree := c.CtlOK("sessions")
	t.Log(tree)
	releaseMore := exhaustConnections(t, superuser) // ramd may have closed one of its own meanwhile
	cluster.CheckContains(t, tree, "\n  "+blocker+"  idle in transaction", "blocks 6", planted, "WAL replay",
		" of 30 connections (3 reserved)")
	for _, token := range []string{viewer, operator} {
		r := c.CtlAs(token, "sessions", "-o", "json")
		if !strings.Contains(r.Stdout, `"pid": `+blocker) || strings.Contains(r.Stdout, planted) {
			t.Errorf("want the sessions without their statements: %s", r)
		}
	}

	signal := func(command, action, node, pid string) {
		if r := c.CtlAs(operator, "sessions", command, node, pid, "--auto-approve"); r.Code != 0 {
			t.Fatal(r)
		}
		path := "/api/v1/sessions/" + node + "/" + pid + "/" + action
		if !slices.ContainsFunc(c.Audited("ann"), func(l cluster.AuditLine) bool { return l.Path == path }) {
			t.Errorf("the audit log lacks %s", path)
		}
	}
	c.CtlFails([]string{"it runs no statement"}, "sessions", "cancel", "a", blocker, "--auto-approve")
	signal("cancel", "terminate", "a", canceled) // the primary is synchronous (S2)
	if err := <-results; !session.HasCode(err, "57P01") {
		t.Errorf("the statement on the primary returned %v", err)
	}
	signal("cancel", "cancel", "c", sleeper)
	if err := <-slept; !session.HasCode(err, "57014") {
		t.Errorf("the statement on the standby returned %v", err)
	}
	signal("terminate", "terminate", "b", reader)
	release()
	releaseMore()
	signal("terminate", "terminate", "a", blocker)
	for range len(waiters) - 1 {
		if err := <-results; err != nil {
			t.Errorf("after the termination of the blocker: %v", err)
		}
	}
	cluster.CheckContains(t, c.CtlOK("audit"), "session (PID "+blocker+" on node a)")
	c.Until("the conditions have ended", func() bool { return c.Health().Code == 0 })
	c.CheckHealthy()
	if restarted := cluster.Restarted(started, c.StartedAt(cluster.ABC...)); len(restarted) > 0 || c.Primary() != "a" {
		t.Errorf("the primary is %s, and %q have restarted", c.Primary(), restarted)
	}
	if events := fmt.Sprint(c.Events()); strings.Contains(events, planted+" */") {
		t.Errorf("an event has a statement: %s", events)
	}
}

func mergedLogs(t *testing.T, c *cluster.Cluster) {
	for _, node := range []string{"b", "a"} {
		c.Exec(node, "DO $$ BEGIN RAISE LOG 'marker %', 'of "+node+"'; PERFORM pg_sleep(0.002); END $$")
	}
	var r cluster.Result
	c.Until("the logging collector has written the line", func() bool {
		r = c.Ctl("logs", "--since", "1h")
		return strings.Contains(r.Stdout, "marker of b")
	})
	_, later, _ := strings.Cut(r.Stdout, "marker of b")
	cluster.CheckContains(t, later, "marker of a")
	cluster.CheckContains(t, r.Stdout, "  c  ramd  ", "  c  pooler  ", "  a  guard  ")
	cluster.CheckContains(t, r.Stderr, "node c: log_destination is syslog")
	only := c.CtlOK("logs", "--node", "b", "--source", "postgres", "--limit", "3")
	if strings.Count(only, "\n") != 3 || strings.Count(only, "  b  postgres  ") != 3 {
		t.Errorf("want three lines of one log:\n%s", only)
	}
}

func bugReport(t *testing.T, c *cluster.Cluster) {
	secrets := c.Secrets()
	adminSecret, _, _ := strings.Cut(secrets.Admin, ".")
	c.KillTree("b", "c")
	c.Until("the quorum is lost", func() bool {
		s, ok := c.Status()
		return ok && !s.Raft.HasQuorum
	})
	path := filepath.Join(t.TempDir(), "report.zip")
	for _, args := range [][]string{{"sessions"}, {"logs"}, {"bug-report", path}} {
		if r := c.Ctl(args...); r.Code != 0 || !cluster.HasLine(r.Stderr, []string{"could not read", "node b"}) {
			t.Fatalf("want a warning about node b: %s", r)
		}
	}
	c.CtlFails([]string{"name another file"}, "bug-report", path)
	archive, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	want := map[string]string{
		"versions.txt": "ramd on c: ", "spec.json": "app.api_key", "status.json": `"has_quorum": false`,
		"events.json": "run 1 done", "decisions.json": "switchover", "ramd-a.log": "INFO: ", "ramd-b.log": "could not read",
	}
	for _, file := range archive.File {
		text, err := fs.ReadFile(archive, file.Name)
		if err != nil {
			t.Fatal(err)
		}
		cluster.CheckContains(t, string(text), want[file.Name])
		delete(want, file.Name)
		for _, secret := range []string{planted, adminSecret, secrets.Peer, secrets.Superuser, secrets.Replication} {
			if strings.Contains(string(text), secret) {
				t.Errorf("%s contains the secret %s", file.Name, secret)
			}
		}
	}
	if len(want) > 0 {
		t.Errorf("missing files: %q", want)
	}
}
