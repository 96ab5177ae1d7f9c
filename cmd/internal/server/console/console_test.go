package console_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/console"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// fakeCluster has two nodes, of which b is the primary.
type fakeCluster struct {
	err error
	// withoutKey is set if the host of b has no cluster key.
	withoutKey bool
	applied    *api.ApplyRequest // receives the apply request
	stale      *bool             // if not nil, the first apply fails as stale and sets this
	destroys   string            // the data that a plan destroys, besides the data directory of a removed node
}

func (c fakeCluster) Plan(_ context.Context, r api.PlanRequest) (api.PlanResponse, error) {
	steps := []planner.Step{{Node: "b", Destroys: c.destroys}}
	if _, stays := r.Spec.Node("a"); !stays {
		steps = append(steps, planner.Step{Node: "a", Destroys: "the data directory of a"})
	}
	return api.PlanResponse{Plan: planner.Plan{Base: planner.Base{Revision: 4}, Steps: steps}}, nil
}

func (c fakeCluster) Apply(_ context.Context, r api.ApplyRequest) (api.ApplyResponse, error) {
	if *c.applied = r; c.stale != nil && !*c.stale {
		*c.stale = true
		return api.ApplyResponse{}, &api.Error{Status: http.StatusPreconditionFailed, Message: "the plan is stale"}
	}
	return api.ApplyResponse{Revision: 5, Run: 9}, nil
}

func (c fakeCluster) Status(context.Context) (status.Status, error) {
	return status.Status{
		Cluster: "shop", Revision: 4, Converged: true, Primary: "b", Term: 3, Raft: status.RaftStatus{Leader: "a", HasQuorum: true},
		Nodes: []status.NodeStatus{
			{Name: "a", Role: state.RoleStandby, State: status.NodeRunning, Host: "10.0.0.1", Port: 5432, LSN: "0/5", LagBytes: 7, ReplayLagBytes: 8, Sync: "quorum", Healthy: true},
			{Name: "b", Role: state.RolePrimary, State: status.NodeRunning, Host: "10.0.0.2", Port: 5432, LSN: "0/C", Healthy: true, LastSeen: -1},
		},
	}, c.err
}

func (c fakeCluster) Spec(context.Context) (api.SpecResponse, error) {
	current := spec.NewCluster("shop")
	for i, host := range []string{"10.0.0.1", "10.0.0.2"} {
		n := spec.NewNode(string(rune('a'+i)), i+1)
		n.Host = host
		current.Nodes = append(current.Nodes, n)
	}
	current.SetDefaultSyncStandbys()
	current.Postgres.Version = 15
	current.Repositories = []spec.Repository{spec.NewRepository("disk")}
	current.Repositories[0].URL = "file:///srv/backups"
	return api.SpecResponse{Revision: 4, Spec: current}, nil
}

func (c fakeCluster) Nodes(ctx context.Context) (nodes []api.NodeInfo, err error) {
	s, err := c.Status(ctx)
	for _, n := range s.Nodes {
		report := state.Report{
			Server:    pg.Server{ReplayLSN: 4, Receiver: &pg.WALReceiver{Status: "streaming", Host: "10.0.0.2", Port: 5432}},
			RamdFacts: state.RamdFacts{KeyID: "k"},
		}
		if c.withoutKey && n.Name == "b" {
			report.KeyID = ""
		}
		nodes = append(nodes, api.NodeInfo{NodeStatus: n, Report: report, Incarnation: "1"})
	}
	return nodes, err
}

var noon = time.Date(2026, 12, 24, 12, 0, 0, 0, time.UTC)

func (c fakeCluster) LatestEvents(_ context.Context, limit int) (resp api.EventsResponse, err error) {
	for i := range min(limit, 3) {
		resp.Events = append(resp.Events, state.Event{Seq: uint64(i + 1), At: noon, Severity: state.Info, Message: "node in Zürich"})
	}
	return resp, nil
}

func (c fakeCluster) Backups(context.Context, string) ([]api.BackupInfo, error) {
	return []api.BackupInfo{{Repository: "disk", CatalogBackup: state.CatalogBackup{ID: "20261224", Size: 9, Started: noon}}}, nil
}

func (c fakeCluster) Info(context.Context) (api.Info, error) {
	return api.Info{Node: "a", Version: "0.1", Started: noon}, nil
}

func (c fakeCluster) Metrics(context.Context) (string, error) {
	return "# TYPE ramd_term gauge\nramd_term{cluster=\"shop\",node=\"a b\"} 3\nprocess_cpu_seconds_total 0.5\nramd_odd NaN\n", nil
}

// serve runs a console for which this process is an admin, and returns the directory of its socket.
func serve(t *testing.T, c console.Cluster) string {
	t.Helper()
	return serveTo(t, console.Server{Cluster: c, Admins: []uint32{me()}, Postgres: me() + 1})
}

func serveTo(t *testing.T, server console.Server) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "ram-console") // the name of the test would make the path too long
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	listener, err := console.Listen(dir, sysuser.User{})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	server.Version, server.Logger = "0.1", zerolog.Nop()
	go func() { done <- server.Serve(ctx, listener) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return filepath.Join(dir, console.Dir)
}

func connect(t *testing.T, dir, options string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(),
		"host="+dir+" port="+console.Port+" user=me dbname=ram default_query_exec_mode=simple_protocol "+options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

func me() uint32 { return uint32(os.Geteuid()) }

func TestEveryTable(t *testing.T) {
	conn := connect(t, serve(t, fakeCluster{}), "")
	want := map[string]string{
		"SHOW STATUS":         "shop a 1 standby b 2 3 0 4 2 true true false a true",
		"show health;":        "true <nil>",
		"SHOW NODES":          "1 a standby running true 10.0.0.1 5432 <nil> 0/5 7 8 quorum <nil> 0 false <nil>|2 b primary running true 10.0.0.2 5432 <nil> 0/C <nil> <nil> <nil> <nil> <nil> false <nil>",
		"SHOW REPLICATION":    "a streaming 10.0.0.2 5432 0/5 0/4 7 8 quorum false",
		"SHOW EVENTS LIMIT 1": "1 2026-12-24 12:00:00 +0000 UTC info  <nil> node in Zürich <nil>",
		"SHOW BACKUPS":        "disk 20261224 <nil> <nil> 2026-12-24 12:00:00 +0000 UTC <nil> 9 0 0 true <nil> <nil>",
		"SHOW METRICS":        `ramd_term cluster="shop",node="a b" 3|process_cpu_seconds_total <nil> 0.5`,
		"SHOW VERSION":        "a 0.1 2026-12-24 12:00:00 +0000 UTC",
	}
	for query, rows := range want {
		if got := queryRows(t, conn, query); got != rows {
			t.Errorf("%s (-want +got):\n%s", query, cmp.Diff(rows, got))
		}
	}
	listed := queryRows(t, conn, "HELP")
	for query := range want {
		if name := strings.ToUpper(strings.Trim(strings.Fields(query)[1], ";")); !strings.Contains(listed, "SHOW "+name) {
			t.Errorf("HELP does not list %s:\n%s", name, listed)
		}
	}
	if n := strings.Count(listed, "SHOW "); n != len(want) {
		t.Errorf("HELP lists %d tables, and this test has %d", n, len(want))
	}
}

func TestTablesAsJSON(t *testing.T) {
	conn := connect(t, serve(t, fakeCluster{}), "")
	var events []struct {
		Number int
		At     time.Time
		Node   *string
	}
	if err := conn.QueryRow(t.Context(), "SHOW EVENTS LIMIT 1 AS JSON").Scan(&events); err != nil {
		t.Fatal(err)
	}
	if len(events) != 1 || events[0].Number != 1 || !events[0].At.Equal(noon) || events[0].Node != nil {
		t.Errorf("got %+v", events)
	}
}

// queryRows returns the rows of a query, separated by |.
func queryRows(t *testing.T, conn *pgx.Conn, query string) string {
	t.Helper()
	rows, err := conn.Query(t.Context(), query)
	if err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	all, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
		values, err := row.Values()
		texts := make([]string, len(values))
		for i, value := range values {
			if at, is := value.(time.Time); is {
				value = at.UTC()
			}
			texts[i] = fmt.Sprint(value)
		}
		return strings.Join(texts, " "), err
	})
	if err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	return strings.Join(all, "|")
}

func TestErrorMessages(t *testing.T) {
	conn := connect(t, serve(t, fakeCluster{}), "")
	for query, want := range map[string]string{
		"SELECT 1":                  "42601 ramd's console does not support SELECT",
		"SHOW tables":               "42704 there is no SHOW TABLES",
		"SHOW EVENTS LIMIT 0":       "22023 LIMIT must be a number from 1 to 1000",
		"SHOW NODES LIMIT 1":        "42601 SHOW NODES does not support LIMIT 1",
		"SHOW NODES; DROP TABLE x":  "42601 ramd's console does not support DROP",
		"ADD NODE 3 '10.0.0.3'":     "42601 expected ADD NODE number 'host' port, or REMOVE NODE number",
		"REMOVE NODE 3":             "22023 the spec has no node 3",
		"ADD NODE 2 'x' 5432":       "55000 the spec has another node 2: b, with host = \"10.0.0.2\" and ports.postgres = 5432",
		"'":                         "42601 ramd's console does not support '",
		"SET client_encoding = 'ä'": "22023 invalid value for client_encoding",
	} {
		_, err := conn.Exec(t.Context(), query)
		var got *pgconn.PgError
		if !errors.As(err, &got) || got.Code+" "+got.Message != want {
			t.Errorf("%s: %v, want %s", query, err, want)
		}
		if got := queryRows(t, conn, "SHOW HEALTH"); got != "true <nil>" {
			t.Fatalf("the session is unusable after %s: %s", query, got)
		}
	}
	failing := connect(t, serve(t, fakeCluster{err: &api.Error{Status: 503, Message: "the cluster has no leader"}}), "")
	var got *pgconn.PgError
	if _, err := failing.Exec(t.Context(), "SHOW NODES"); !errors.As(err, &got) || got.Code != "57P03" || got.Message != "the cluster has no leader" {
		t.Errorf("without a leader: %v", err)
	}
}

func TestAddAndRemoveNode(t *testing.T) {
	var applied api.ApplyRequest
	conn := connect(t, serve(t, fakeCluster{applied: &applied, withoutKey: true}), "")
	if got := queryRows(t, conn, "ADD NODE 3 '10.0.0.3' 5433"); !strings.HasPrefix(got, "5 9 ") {
		t.Errorf("ADD NODE returns %s", got)
	}
	if n, ok := applied.Spec.Node("node3"); !ok || n.Host != "10.0.0.3" || n.Ports.Postgres != 5433 || n.ID != 3 || applied.AllowDestroy || applied.Base.Revision != 4 {
		t.Errorf("applied %+v", applied)
	}
	if read, findings := hclspec.Parse([]hclspec.Source{{Name: "x.hcl", Text: []byte(applied.Source)}}, hclspec.Options{}); findings.HasErrors() || read.Digest() != applied.Spec.Digest() {
		t.Errorf("the text of the new revision differs from its spec:\n%s\n%v", applied.Source, findings)
	}
	stale := false
	busy := connect(t, serve(t, fakeCluster{applied: &applied, stale: &stale}), "")
	queryRows(t, busy, "remove node 1")
	if _, still := applied.Spec.Node("a"); !stale || still || len(applied.Spec.Nodes) != 1 || !applied.AllowDestroy {
		t.Errorf("applied %+v", applied)
	}
	applied = api.ApplyRequest{}
	if got := queryRows(t, conn, "ADD NODE 2 '10.0.0.2' 5432"); got != "4 <nil> the node is already in the spec" || applied.Spec != nil {
		t.Errorf("adding an existing node: %s, %+v", got, applied)
	}
	more := connect(t, serve(t, fakeCluster{applied: &applied, destroys: "all backups"}), "")
	if _, err := more.Exec(t.Context(), "REMOVE NODE 1"); err == nil || !strings.Contains(err.Error(), "this would also destroy all backups") || applied.Spec != nil {
		t.Errorf("the removal destroys more than the named node: %v, %+v", err, applied)
	}
}

func TestSQLAddNodeRequiresClusterKey(t *testing.T) {
	for _, withoutKey := range []bool{false, true} {
		var applied api.ApplyRequest
		c := fakeCluster{applied: &applied, withoutKey: withoutKey}
		conn := connect(t, serveTo(t, console.Server{Cluster: c, Admins: []uint32{me() + 1}, Postgres: me()}), "")
		_, err := conn.Exec(t.Context(), "ADD NODE 3 '10.0.0.3' 5432")
		var rejected *pgconn.PgError
		if denied := errors.As(err, &rejected) && rejected.Code == "42501"; denied != withoutKey || withoutKey == (applied.Spec != nil) {
			t.Errorf("without a key on b %t: %v, applied %+v", withoutKey, err, applied)
		}
		if _, err := conn.Exec(t.Context(), "REMOVE NODE 1"); err != nil {
			t.Errorf("a removal needs no key: %v", err)
		}
	}
}

// Drivers set parameters and begin transactions, and dblink requests the encoding of its database.
func TestDriverCompatibility(t *testing.T) {
	conn := connect(t, serve(t, fakeCluster{}), "client_encoding=LATIN1 application_name=test")
	for _, query := range []string{"SET extra_float_digits = 3", "SET SESSION application_name TO 'x y'", "-- ping", "/* ; */ ;", "BEGIN", "DISCARD ALL"} {
		if _, err := conn.Exec(t.Context(), query); err != nil {
			t.Errorf("%s: %v", query, err)
		}
	}
	if _, err := conn.Exec(t.Context(), "SELECT 1"); err == nil || conn.PgConn().TxStatus() != 'E' {
		t.Errorf("a transaction with an error is %c", conn.PgConn().TxStatus())
	}
	if tag, err := conn.Exec(t.Context(), "COMMIT"); err != nil || tag.String() != "ROLLBACK" || conn.PgConn().TxStatus() != 'I' {
		t.Errorf("COMMIT after an error: %s, %v", tag, err)
	}
	results, err := conn.PgConn().Exec(t.Context(), "SHOW EVENTS").ReadAll()
	if err != nil || len(results) != 1 || len(results[0].Rows) != 3 {
		t.Fatalf("SHOW EVENTS: %v, %v", results, err)
	}
	if row := results[0].Rows[2]; string(row[1]) != "2026-12-24 12:00:00+00" || string(row[5]) != "node in Z?rich" {
		t.Errorf("the row is not ASCII in PostgreSQL's text format: %q", row)
	}
}

func TestExtendedProtocolIsRejected(t *testing.T) {
	var applied api.ApplyRequest
	conn := connect(t, serve(t, fakeCluster{applied: &applied}), "")
	const want = "0A000 ramd's console supports only the simple query protocol"
	for _, mode := range []pgx.QueryExecMode{
		pgx.QueryExecModeCacheStatement, pgx.QueryExecModeDescribeExec, pgx.QueryExecModeExec,
	} {
		err := conn.QueryRow(t.Context(), "REMOVE NODE 1", mode).Scan(nil, nil, nil)
		if got, ok := errors.AsType[*pgconn.PgError](err); !ok || got.Code+" "+got.Message != want {
			t.Errorf("%s: %v, want %s", mode, err, want)
		}
		if applied.Spec != nil {
			t.Fatalf("%s: the rejected statement was executed", mode)
		}
		if got := queryRows(t, conn, "SHOW HEALTH"); got != "true <nil>" {
			t.Errorf("the session is unusable after %s: %s", mode, got)
		}
	}
}

func TestOtherSystemUsersAreRejected(t *testing.T) {
	dir := serveTo(t, console.Server{Cluster: fakeCluster{}, Admins: []uint32{me() + 1}, Postgres: me() + 2})
	_, err := pgx.Connect(t.Context(), "host="+dir+" port="+console.Port+" user=me dbname=ram")
	if err == nil || !strings.Contains(err.Error(), "this system user may not use ramd's console") {
		t.Errorf("another user: %v", err)
	}
	info, err := os.Stat(filepath.Join(dir, ".s.PGSQL."+console.Port))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket is open to others: %v, %v", info, err)
	}
}

func TestSessionsAreLimited(t *testing.T) {
	dir := serve(t, fakeCluster{})
	open := func() (*pgx.Conn, error) {
		return pgx.Connect(t.Context(), "host="+dir+" port="+console.Port+" user=me dbname=ram")
	}
	var sessions []*pgx.Conn
	for {
		conn, err := open()
		if err != nil {
			if !strings.Contains(err.Error(), "too many sessions") {
				t.Fatal(err)
			}
			break
		}
		defer conn.Close(context.Background())
		if sessions = append(sessions, conn); len(sessions) > 100 {
			t.Fatal("sessions are not limited")
		}
	}
	sessions[0].Close(t.Context())
	for deadline := time.Now().Add(time.Minute); ; {
		conn, err := open()
		if err == nil {
			defer conn.Close(context.Background())
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("no new session is accepted after one has ended: %v", err)
		}
	}
}
