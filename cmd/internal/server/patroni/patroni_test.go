package patroni_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/server/patroni"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// describe returns the role, state and lag of a member, followed by any unusual attributes.
func describe(m patroni.Member) string {
	line := fmt.Sprintf("%s %s %s", m.Name, m.Role, m.State)
	if m.Positions != nil {
		line += fmt.Sprintf(" %v", m.Lag)
	}
	if m.PendingRestart {
		line += " pending-restart"
	}
	if len(m.Tags) > 0 {
		line += fmt.Sprintf(" %v", m.Tags)
	}
	return line
}

func clusterOf(t *testing.T, spec, seen string, prepare func(*state.Record)) patroni.Cluster {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, spec)
	rec := *w.Record
	if prepare != nil {
		prepare(&rec)
	}
	obs := reconciletest.Observe(t, w, seen)
	nodes := status.Of(&rec, obs, planner.Diff(rec.Spec, &rec, obs), status.RaftStatus{HasQuorum: true}).Nodes
	reports := map[string]state.Report{}
	for name, view := range obs.Nodes {
		reports[name] = view.Report
	}
	return patroni.Facts{Node: "a", Record: &rec}.DescribeCluster(nodes, reports)
}

func TestDescribeCluster(t *testing.T) {
	for _, rule := range []struct {
		name, spec, seen string
		prepare          func(*state.Record)
		want             string
	}{
		{"quorum standbys", "a b c w(witness)", "", nil, "a leader running; b quorum_standby streaming 0; c quorum_standby streaming 0"},
		{"no synchronous standbys", "a b; async", "", nil, "a leader running; b replica streaming 0"},
		{"a node with priority 0", "a b c(priority=0)", "", nil, "a leader running; b quorum_standby streaming 0; c replica streaming 0 map[nofailover:true]"},
		{"an unreachable node is omitted", "a b c", "b silent", nil, "a leader running; c quorum_standby streaming 0"},
		{"a stopped standby", "a b", "b stopped", nil, "a leader running; b quorum_standby stopped unknown"},
		{"a standby that is not replicating", "a b", "b idle", nil, "a leader running; b quorum_standby running 0"},
		{"a pending restart", "a b", "b pending shared_buffers", nil, "a leader running; b quorum_standby streaming 0 pending-restart"},
		{"no primary", "a b c", "a silent", reconciletest.BeginFailover, "b quorum_standby streaming unknown; c quorum_standby streaming unknown"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			var lines []string
			for _, m := range clusterOf(t, rule.spec, rule.seen, rule.prepare).Members {
				lines = append(lines, describe(m))
			}
			if diff := cmp.Diff(rule.want, strings.Join(lines, "; ")); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestClusterShowsPauseAndScheduledSwitchover(t *testing.T) {
	at := time.Date(2026, 1, 31, 3, 0, 0, 0, time.UTC)
	c := clusterOf(t, "a b", "", func(rec *state.Record) {
		reconciletest.PauseRecord(rec)
		u := switchover.Schedule(rec, "b", at, "ann").Operation
		rec.Operations = []state.Operation{{ID: 1, Kind: u.Kind, Phase: u.Phase, Params: u.Params}}
	})
	if want := (patroni.Switchover{At: "2026-01-31T03:00:00Z", From: "a", To: "b"}); !c.Pause || c.ScheduledSwitchover == nil || *c.ScheduledSwitchover != want {
		t.Errorf("got %+v, want a paused cluster with the scheduled switchover", c)
	}
}

// The field names and formats are those in Patroni's documentation.
func TestNodeHasPatronisFields(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	at := time.Date(2026, 1, 31, 3, 0, 0, 352526000, time.UTC)
	facts := patroni.Facts{Node: "a", Record: w.Record, LeaderSeen: at}
	facts.Report.Server = pg.Server{
		State: pg.ServerRunning, StartedAt: at, Version: 150018, LSN: 0x4000060, Timeline: 2,
		Senders: []pg.WALSender{
			{Application: pg.ApplicationName("b"), State: "streaming", SyncState: "quorum"},
			{Application: "pg_receivewal", State: "streaming", SyncState: "async"},
		},
	}
	facts.Record.SystemID = 7268616322854375442
	scope := facts.Record.Cluster
	for node, want := range map[string]string{
		"primary": `{"state":"running","postmaster_start_time":"2026-01-31 03:00:00.352526+00:00","role":"primary","server_version":150018,` +
			`"xlog":{"location":67108960},"timeline":2,"replication":[{"usename":"ram_replication","application_name":"b","client_addr":"10.0.1.2",` +
			`"state":"streaming","sync_state":"quorum","sync_priority":1}],"dcs_last_seen":1769828400,"database_system_identifier":"7268616322854375442",` +
			`"patroni":{"version":"4.1.0","scope":"` + scope + `","name":"a"}}`,
		"standby": `{"state":"running","postmaster_start_time":"2026-01-31 03:00:00.352526+00:00","role":"replica","server_version":150018,` +
			`"xlog":{"received_location":67108960,"replayed_location":67108864,"replayed_timestamp":null,"paused":true},"quorum_standby":true,"timeline":2,` +
			`"replication_state":"streaming","dcs_last_seen":1769828400,"database_system_identifier":"7268616322854375442",` +
			`"patroni":{"version":"4.1.0","scope":"` + scope + `","name":"b"}}`,
		"stopped": `{"state":"stopped","role":"replica","dcs_last_seen":1769828400,"database_system_identifier":"7268616322854375442",` +
			`"patroni":{"version":"4.1.0","scope":"` + scope + `","name":"b"}}`,
	} {
		f := facts
		switch node {
		case "standby":
			f.Node, f.Report.Server.Senders = "b", nil
			f.Report.Server.Recovery, f.Report.Server.ReplayLSN, f.Report.Server.ReplayPaused = true, 0x4000000, true
			f.Report.Server.Receiver = &pg.WALReceiver{Status: "streaming"}
		case "stopped":
			f.Node, f.Report.Server = "b", pg.Server{State: pg.ServerStopped}
		}
		got, err := json.Marshal(f.DescribeNode())
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, string(got)); diff != "" {
			t.Errorf("%s:\n%s", node, diff)
		}
	}
}

func TestHistoryHasEachNewPrimary(t *testing.T) {
	at := time.Date(2026, 1, 31, 3, 0, 0, 0, time.UTC)
	decision := func(kind state.FailoverKind, old, chosen string) state.DecisionRecord {
		return state.DecisionRecord{
			At: at, Input: state.FailoverInput{Kind: kind, OldPrimary: state.OldPrimary{Node: old}, Nodes: []state.Candidate{{Node: chosen, Timeline: 3, LSN: 0x2000028}}},
			Decision: state.Decision{Chosen: chosen, Reason: "it has the most WAL"},
		}
	}
	facts := patroni.Facts{Record: &state.Record{Decisions: []state.DecisionRecord{
		decision(state.KindFailover, "a", "b"),
		decision(state.KindSwitchover, "b", "b"), // aborted, so b stays the primary
	}}}
	want := `[[3,33554472,"failover: it has the most WAL","2026-01-31T03:00:00Z","b"]]`
	if diff := cmp.Diff(want, reconciletest.JSON(t, facts.History())); diff != "" {
		t.Error(diff)
	}
	if got := reconciletest.JSON(t, patroni.Facts{}.History()); got != "[]" {
		t.Errorf("a cluster without a history has %s", got)
	}
}

// The endpoint is unauthenticated, and parameters of extensions may contain passwords.
func TestConfigExposesOnlyPublicSettings(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	c := *w.Record.Spec
	c.Postgres.Parameters = map[string]string{"max_connections": "200", "archive_command": "s3cret", "some.password": "s3cret", "work_mem": "4MB"}
	c.Postgres.HBA = []string{"host all s3cret all md5"}
	rec := *w.Record
	rec.Spec, rec.Revision = &c, 7
	config, _ := patroni.Facts{Record: &rec}.Config()
	text := reconciletest.JSON(t, config)
	if strings.Contains(text, "s3cret") || strings.Contains(text, "work_mem") {
		t.Errorf("the configuration exposes private settings: %s", text)
	}
	for _, want := range []string{`"revision":7`, `"ttl":5`, `"synchronous_mode":"quorum"`, `"max_connections":"200"`, `"wal_level":"replica"`} {
		if !strings.Contains(text, want) {
			t.Errorf("%s is missing in %s", want, text)
		}
	}
	if _, exists := (patroni.Facts{}).Config(); exists {
		t.Error("a configuration exists before the first spec")
	}
}
