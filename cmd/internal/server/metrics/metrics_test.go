package metrics

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
)

// text returns a page in the text format. It fails the test if a sample is invalid or inconsistent with another.
func text(t *testing.T, page *Page) string {
	t.Helper()
	return scrape(t, page.Handler(failingLog{t}), "").Body.String()
}

type failingLog struct{ t *testing.T }

func (l failingLog) Println(v ...any) { l.t.Error(v...) }

func scrape(t *testing.T, handler http.Handler, accept string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil), httptest.NewRecorder()
	r.Header.Set("Accept", accept)
	handler.ServeHTTP(w, r)
	return w
}

func TestOpenMetricsIsNegotiated(t *testing.T) {
	page := NewPage()
	page.With("node", "a").Counter("seen_total", "Those seen.", 3)
	want := "# HELP seen Those seen.\n# TYPE seen counter\nseen_total{node=\"a\"} 3.0\n# EOF\n"
	if got := scrape(t, page.Handler(nil), "application/openmetrics-text; version=1.0.0").Body.String(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestBadSampleDoesNotFailTheScrape(t *testing.T) {
	page := NewPage()
	for range 2 {
		page.With("datname", "caf\xe9").Gauge("size_bytes", "The size.", 1)
	}
	page.With().Flag("up", "1 if up.", true)
	got := scrape(t, page.Handler(nil), "")
	if body := got.Body.String(); got.Code != http.StatusOK || !strings.Contains(body, "\nup 1\n") ||
		strings.Count(body, "size_bytes{datname=\"caf\uFFFD\"} 1\n") != 1 {
		t.Errorf("status %d:\n%s", got.Code, body)
	}
}

func TestRequestsAreCountedByRoute(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/v1/runs/{number}", func(w http.ResponseWriter, r *http.Request) {
		if r.PathValue("number") == "9" {
			w.WriteHeader(http.StatusNotFound)
		}
		_, _ = fmt.Fprint(w, "x")
	})
	mux.HandleFunc("GET /primary", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) })
	mux.HandleFunc("GET /events", func(http.ResponseWriter, *http.Request) {})
	var requests Instruments
	requests.ObserveCommit(3 * time.Millisecond)
	for _, request := range []string{"GET /api/v1/runs/7", "GET /api/v1/runs/8", "GET /api/v1/runs/9", "GET /primary", "GET /events", "BREW /tea1", "BREW /tea2"} {
		method, path, _ := strings.Cut(request, " ")
		requests.Serve(mux, httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), method, path, nil), path == "/events")
	}
	page := NewPage()
	requests.AddTo(page.With("node", "a"))
	got := text(t, page)
	for _, want := range []string{
		`ramd_api_requests_total{code="200",method="GET",node="a",path="/api/v1/runs/{number}"} 2`,
		`ramd_api_requests_total{code="404",method="GET",node="a",path="/api/v1/runs/{number}"} 1`,
		`ramd_api_requests_total{code="503",method="GET",node="a",path="/primary"} 1`,
		`ramd_api_requests_total{code="404",method="other",node="a",path="other"} 2`,
		`ramd_api_errors_total{node="a"} 1`, // a failed health check is not an API error
		`ramd_api_request_duration_seconds_bucket{node="a",le="+Inf"} 6`,
		`ramd_api_request_duration_seconds_count{node="a"} 6`,
		`ramd_raft_commit_duration_seconds_bucket{node="a",le="0.001"} 0`,
		`ramd_raft_commit_duration_seconds_bucket{node="a",le="0.005"} 1`,
		`# TYPE go_gc_cycles_total counter`, `# TYPE go_gc_duration_seconds summary`, `# TYPE process_open_fds gauge`,
	} {
		if !strings.Contains(got, want+"\n") {
			t.Errorf("no %s in\n%s", want, got)
		}
	}
}

func decision(event uint64, at time.Time, kind state.FailoverKind, chosen string) state.DecisionRecord {
	return state.DecisionRecord{
		Event: event, At: at, Input: state.FailoverInput{Kind: kind, OldPrimary: state.OldPrimary{Node: "a"}}, Decision: state.Decision{Chosen: chosen},
	}
}

// The cluster state retains only the latest decisions, and a restarted ramd counts from zero.
func TestFailoversAreCountedOnce(t *testing.T) {
	start := time.Now()
	f := NewFailovers(start)
	before, after := start.Add(-time.Hour), start.Add(time.Hour)
	first := []state.DecisionRecord{
		decision(3, before, state.KindFailover, "b"), decision(7, after, state.KindFailover, "b"), decision(8, after, state.KindSwitchover, "a"),
	}
	for range 2 {
		if got := f.Count(first); got[state.KindFailover] != 1 || got[state.KindSwitchover] != 0 {
			t.Errorf("Count = %v, want one failover and no switchover", got)
		}
	}
	if got := f.Count([]state.DecisionRecord{decision(12, after, state.KindFailover, "b")}); got[state.KindFailover] != 2 {
		t.Errorf("Count = %v, want two failovers", got)
	}
}

func TestReplicationLag(t *testing.T) {
	now := time.Now()
	streaming := &pg.WALReceiver{Status: "streaming"}
	for _, c := range []struct {
		rule   string
		server pg.Server
		want   time.Duration
		known  bool
	}{
		{"a primary has no lag", pg.Server{LSN: 5}, 0, true},
		{"a standby that has replayed everything has no lag, however old the last commit", pg.Server{Recovery: true, Receiver: streaming, LSN: 5, ReplayLSN: 5, ReplayedAt: now.Add(-time.Hour)}, 0, true},
		{"a standby with unreplayed WAL lags", pg.Server{Recovery: true, Receiver: streaming, LSN: 6, ReplayLSN: 5, ReplayedAt: now.Add(-time.Minute)}, time.Minute, true},
		{"a disconnected standby lags", pg.Server{Recovery: true, LSN: 5, ReplayLSN: 5, ReplayedAt: now.Add(-time.Minute)}, time.Minute, true},
		{"the lag is unknown before any replay", pg.Server{Recovery: true, LSN: 5, ReplayLSN: 5}, 0, false},
		{"the lag of a stopped standby is unknown", pg.Server{State: pg.ServerStopped}, 0, false},
	} {
		if c.server.State == "" {
			c.server.State = pg.ServerRunning
		}
		if lag, known := ReplicationLag(c.server, now); known != c.known || known && lag != c.want {
			t.Errorf("%s: %v, %t", c.rule, lag, known)
		}
	}
}

func TestClusterMetrics(t *testing.T) {
	at := time.Date(2026, 1, 31, 3, 0, 0, 0, time.UTC)
	rec := &state.Record{
		Run:       &state.Run{Steps: []state.RunStep{{State: state.StepDone}, {State: state.StepDone}, {State: state.StepPending}}},
		Decisions: []state.DecisionRecord{decision(3, at, state.KindFailover, "b")},
		Events: []state.Event{
			{Seq: 1, Kind: state.EventPrimary},
			{Seq: 2, Kind: state.EventFailover, At: at},
			{Seq: 3, Kind: state.EventPrimary, At: at},
			{Seq: 4, Kind: state.EventNode, Topic: state.TopicWritable, Node: "b", At: at.Add(1500 * time.Millisecond)},
		},
	}
	page := NewPage()
	rec.Alerts = state.Alerts{{ID: state.ConditionID{Code: "disk_space", Node: "a", Subject: "data"}}}
	AddCluster(page.With("cluster", "shop"), rec, status.Status{
		Nodes:   []status.NodeStatus{{Name: "a", LagBytes: -1, ReplayLagBytes: -1, LastSeen: 2500}, {Name: "b", Healthy: true, ReplayLagBytes: 36, ReplayPaused: true, LastSeen: -1}},
		Backups: &status.BackupStatus{Last: &state.CatalogBackup{Finished: at}}, SyncStandbys: health.SyncStandbys{Needed: 1, Replicating: 2},
		SingleZone: "north",
		Conditions: health.List{
			{Code: "disk_space", Node: "a", Subject: "data", Severity: state.Warning},
			{Code: "disk_space", Node: "a", Subject: "WAL", Severity: state.Warning},
			{Code: "node_unhealthy", Node: "b", Severity: state.Failure},
		},
	})
	got := text(t, page)
	for _, want := range []string{
		`ramd_condition{cluster="shop",code="disk_space",peer="a",severity="warning"} 1`,
		`ramd_condition{cluster="shop",code="node_unhealthy",peer="b",severity="error"} 0`,
		`ramd_cluster_nodes_total{cluster="shop"} 2`, `ramd_cluster_healthy_nodes_total{cluster="shop"} 1`, `ramd_node_last_seen_seconds{cluster="shop",peer="a"} 2.5`,
		`ramd_node_lag_bytes{cluster="shop",peer="b"} 0`, `ramd_node_replay_lag_bytes{cluster="shop",peer="b"} 36`,
		`ramd_node_replay_paused{cluster="shop",peer="b"} 1`, `ramd_single_zone{cluster="shop"} 1`,
		`ramd_sync_standbys_needed{cluster="shop"} 1`, `ramd_sync_standbys_replicating{cluster="shop"} 2`,
		`ramd_run_steps{cluster="shop",state="done"} 2`, `ramd_last_failover_duration_seconds{cluster="shop",kind="failover"} 1.5`,
		`ramd_backup_last_timestamp_seconds{cluster="shop"} 1.7698284e+09`, `ramd_backup_last_verification_timestamp_seconds{cluster="shop"} 0`,
	} {
		if !strings.Contains(got, want+"\n") {
			t.Errorf("no %s in\n%s", want, got)
		}
	}
	for _, unknown := range []string{`ramd_node_lag_bytes{cluster="shop",peer="a"}`, `ramd_node_replay_lag_bytes{cluster="shop",peer="a"}`, `ramd_node_last_seen_seconds{cluster="shop",peer="b"}`} {
		if strings.Contains(got, unknown) {
			t.Errorf("%s is exported although it is unknown", unknown)
		}
	}
}

func TestStatisticsHaveTheNamesOfTheExporter(t *testing.T) {
	page := NewPage()
	server := pg.Server{State: pg.ServerRunning, Version: 150018, DatabaseSizes: map[string]pg.Bytes{"shop": 8 * pg.MB}}
	AddStatistics(page, page.With("node", "a"), server, []instance.Statistic{
		{View: "pg_stat_database", Database: "shop", Values: map[string]float64{"datid": 5, "numbackends": 3, "xact_commit": 10, "xact_rollback": 1}},
		{View: "pg_stat_database", Database: "postgres", Values: map[string]float64{"numbackends": 1, "xact_commit": 5}},
		{View: "pg_stat_activity", Database: "shop", Kind: "idle in transaction", Values: map[string]float64{"count": 2}},
		{View: "pg_locks", Database: "shop", Kind: "AccessShareLock", Values: map[string]float64{"count": 4}},
		{View: "pg_stat_bgwriter", Values: map[string]float64{"buffers_alloc": 6}},
		{View: "pg_stat_checkpointer", Values: map[string]float64{"num_timed": 7}},
		{View: "pg_database_wraparound", Database: "shop", Values: map[string]float64{"age_datfrozenxid": 8}},
		{View: "pg_settings", Values: map[string]float64{"max_connections": 100}},
	})
	got := text(t, page)
	for _, want := range []string{
		`pg_static{short_version="15.18"} 1`, `pg_stat_database_xact_commit{datname="shop"} 10`, `pg_stat_activity_count{datname="shop",state="idle in transaction"} 2`,
		`pg_locks_count{datname="shop",mode="accesssharelock"} 4`, `pg_stat_bgwriter_buffers_alloc_total 6`, `pg_settings_max_connections 100`,
		`pg_stat_checkpointer_num_timed_total 7`, `pg_database_wraparound_age_datfrozenxid_seconds{datname="shop"} 8`, `pg_database_size_bytes{datname="shop"} 8.388608e+06`,
		`ramd_postgresql_connections_total{node="a"} 4`, `ramd_postgresql_queries_total{node="a"} 16`,
	} {
		if !strings.Contains(got, want+"\n") {
			t.Errorf("no %s in\n%s", want, got)
		}
	}
	if strings.Contains(got, "datid") {
		t.Error("datid is exported, although it is an identifier")
	}
}

func TestAStoppedServerIsNotUp(t *testing.T) {
	page := NewPage()
	AddStatistics(page, page.With("node", "a"), pg.Server{State: pg.ServerStopped}, nil)
	if got := text(t, page); !strings.HasSuffix(got, "\npg_up 0\n") || strings.Contains(got, "ramd_") {
		t.Errorf("got %q, want only pg_up 0", got)
	}
}

func TestPoolersHaveTheirOwnPorts(t *testing.T) {
	page := NewPage()
	Node{Record: &state.Record{}, Report: &state.Report{
		NetworkFacts: state.NetworkFacts{
			Pooler:     &state.PoolerReport{Clients: 5, Waiting: 2, LongestWait: 1500 * time.Millisecond, Connections: 3},
			ReadPooler: &state.PoolerReport{Problem: "port 6433 is in use"},
		},
	}}.AddTo(page.With())
	var got []string
	for line := range strings.Lines(text(t, page)) {
		if strings.HasPrefix(line, "ramd_pooler_") {
			got = append(got, strings.TrimSpace(line))
		}
	}
	want := []string{
		`ramd_pooler_clients{port="write",state="active"} 3`, `ramd_pooler_clients{port="write",state="waiting"} 2`,
		`ramd_pooler_longest_wait_seconds{port="write"} 1.5`, `ramd_pooler_server_connections{port="write"} 3`,
		`ramd_pooler_usable{port="read"} 0`, `ramd_pooler_usable{port="write"} 1`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
