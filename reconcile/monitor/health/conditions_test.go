package health_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/health"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// diagnosed returns an observation in which one node has the given diagnostics.
func diagnosed(obs state.Observed, node string, d pg.Diagnostics) state.Observed {
	v := obs.Nodes[node]
	v.Report.Diagnostics = &d
	obs.Nodes[node] = v
	return obs
}

func aged(age int64) pg.DatabaseAge {
	return pg.DatabaseAge{Database: "shop", Age: age, FreezeMaxAge: 2e8}
}

func TestAServerIsUnhealthyUntilItsFirstCheck(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := w.Observed()
	b := obs.Nodes["b"]
	b.Report.Undiagnosed = true
	obs.Nodes["b"] = b
	s := status.Of(w.Record, obs, planner.Diff(w.Record.Spec, w.Record, obs), status.RaftStatus{HasQuorum: true})
	if want := []string{"node b: PostgreSQL has not been checked since its start"}; !slices.Equal(s.Problems(), want) {
		t.Errorf("the problems are %q, want %q", s.Problems(), want)
	}
}

func TestDiagnosticsReachStatusAndHealth(t *testing.T) {
	setting := func(role, name, value string) pg.Diagnostics {
		return pg.Diagnostics{RoleSettings: []pg.RoleSetting{{Role: role, Scope: "ALTER", Name: name, Value: value}}}
	}
	held := func(kind pg.HorizonKind, name string, age int64, heldFor time.Duration) pg.Diagnostics {
		return pg.Diagnostics{Horizon: &pg.Horizon{Kind: kind, Name: name, Age: age, HeldFor: heldFor}}
	}
	w := reconciletest.ConvergedWorld(t, "a b c; work_mem=8MB")
	for _, c := range []struct {
		node             string
		found            pg.Diagnostics
		problem, warning string
	}{
		{"a", pg.Diagnostics{XID: aged(9e8), CommitWait: time.Second}, "", ""},
		{"a", pg.Diagnostics{XID: pg.DatabaseAge{Age: 12e8, FreezeMaxAge: 15e8}}, "", ""},
		{"a", pg.Diagnostics{XID: aged(11e8)}, "", "shop has used 51% of the transaction IDs"},
		{"a", pg.Diagnostics{XID: aged(21e8), Horizon: &pg.Horizon{Kind: pg.HorizonSlot, Name: "cdc", Age: 2e9}}, "held back by replication slot cdc", "2000 million"},
		{"a", pg.Diagnostics{XID: aged(21e8), Horizon: &pg.Horizon{Kind: pg.HorizonSlot, Name: "cdc", Age: 1e6}}, "run VACUUM there", ""},
		{"a", pg.Diagnostics{MultiXactMembers: 14 << 30}, "", ""},
		{"a", pg.Diagnostics{MultiXactMembers: 16 << 30}, "", "80% of the storage for their members"},
		{"a", pg.Diagnostics{MultiXactMembers: 19 << 30, MultiXact: aged(1e8)}, "VACUUM FREEZE in database shop", ""},
		{"a", held(pg.HorizonSession, "7", 4e7, 59*time.Minute), "", ""},
		{"a", held(pg.HorizonSession, "7", 2e4, 2*time.Hour), "", "for 20000 transactions and at least 2h by the session with PID 7"},
		{"b", held(pg.HorizonSession, "7", 6e7, 0), "", "node b: tables grow"},
		{"a", held(pg.HorizonPrepared, "xa", 6e7, 0), "", `60 million transactions by prepared transaction "xa"`},
		{"a", held(pg.HorizonSlot, pg.ConflictSlot, 6e7, 0), "", "subscriptions with retain_dead_tuples"},
		{"b", held(pg.HorizonSlot, pg.ConflictSlot, 6e7, 0), "", "run ramctrl nodes restart b"},
		{"b", pg.Diagnostics{XID: aged(21e8)}, "", ""}, // the primary reports it
		{"a", pg.Diagnostics{MultiXact: aged(21e8)}, "multixact IDs", ""},
		{"a", pg.Diagnostics{WriteError: "test error"}, "rejects writes: test error", ""},
		{"a", pg.Diagnostics{CommitWait: time.Minute}, "a commit has waited 1m", ""},
		{"b", pg.Diagnostics{ChecksumFailures: 1, ChecksumDatabase: "shop"}, "ramctrl nodes reinit b", ""},
		{"b", pg.Diagnostics{LoggedFault: "an I/O error"}, "", "has logged an I/O error"},
		{"a", pg.Diagnostics{Stopped: []pg.ServerProcess{{PID: 7, Type: "checkpointer"}}}, "kill -CONT 7", ""},
		{"b", pg.Diagnostics{Error: "timeout"}, "node b: timeout", ""},
		{"a", setting("", "default_transaction_read_only", "on"), "read-only", ""},
		{"a", setting("app", "synchronous_commit", "off"), "", "can lose acknowledged writes"},
		{"a", setting("app", "work_mem", "55MB"), "", "overrides the spec"},
	} {
		obs := diagnosed(w.Observed(), c.node, c.found)
		plan := planner.Diff(w.Record.Spec, w.Record, obs)
		s := status.Of(w.Record, obs, plan, status.RaftStatus{HasQuorum: true})
		for want, list := range map[*string][]string{&c.problem: s.Problems(), &c.warning: s.Warnings} {
			if got := strings.Join(list, "\n"); (got == "") != (*want == "") || !strings.Contains(got, *want) {
				t.Errorf("%+v on %s: got %q, want %q", c.found, c.node, got, *want)
			}
		}
		if len(plan.Warnings) != len(c.found.RoleSettings) {
			t.Errorf("%+v: the plan has the warnings %q", c.found, plan.Warnings)
		}
	}
}

func TestSlotsAreReportedWithTheirUser(t *testing.T) {
	const end = 100 << 30
	c := reconciletest.ConvergedWorld(t, "a b c").Record.Spec
	feedback := &pg.Horizon{Kind: pg.HorizonSlotFeedback, Name: "ram_b", Age: 6e7}
	for _, test := range []struct {
		slot    pg.Slot
		disk    pg.Bytes
		horizon *pg.Horizon
		want    string
	}{
		{pg.Slot{Name: "ram_b", RestartLSN: end - 2<<30}, 30 << 30, nil, ""},
		{pg.Slot{Name: "ram_b", RestartLSN: end - 900<<20}, 2 << 30, nil, ""},
		{pg.Slot{Name: "ram_b", RestartLSN: 1, WALStatus: "lost"}, 30 << 30, nil, ""},
		{pg.Slot{Name: "ram_b", RestartLSN: end - 4<<30}, 30 << 30, nil, "4.0 GB of WAL are retained by replication slot ram_b, which waits for node b"},
		{pg.Slot{Name: "cdc", RestartLSN: end - 17<<30, Active: true}, 1 << 40, nil, "slot cdc, which is in use (check why its consumer lags)"},
		{pg.Slot{Name: "ram_b", RestartLSN: end, Active: true}, 1 << 40, feedback, "see the same warning of node b"},
		{pg.Slot{Name: "ram_b", RestartLSN: end - 1<<30}, 1 << 40, feedback, "waits for node b, and retains 1.0 GB of WAL (bring that node back"},
	} {
		conditions := health.OfServer(c, state.Report{
			Node:        "a",
			Server:      pg.Server{State: pg.ServerRunning, LSN: end, Slots: []pg.Slot{test.slot}},
			HealthFacts: state.HealthFacts{Diagnostics: &pg.Diagnostics{Horizon: test.horizon}},
			DiskFacts: state.DiskFacts{
				FileSystems: []state.FileSystem{{Size: test.disk, Free: test.disk, Contents: []state.DiskUse{state.UseWAL}}},
			},
		})
		if (len(conditions) == 0) != (test.want == "") || test.want != "" && !strings.Contains(conditions[0].Message, test.want) {
			t.Errorf("%+v: got %+v, want %q", test.slot, conditions, test.want)
		}
	}
}

func TestOnlyStuckReplayIsAProblem(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	for _, c := range []struct {
		wait               pg.ReplayWait
		lasted             time.Duration
		problems, warnings int
	}{
		{pg.ReplayWaitHung, 5 * time.Second, 0, 0},
		{pg.ReplayWaitHung, time.Minute, 1, 0},
		{pg.ReplayWaitRestore, time.Minute, 1, 0},
		{pg.ReplayWaitBusy, time.Minute, 0, 0},
		{pg.ReplayWaitBusy, time.Hour, 0, 1},
		{pg.ReplayWaitPaused, time.Hour, 0, 0},
		{pg.ReplayWaitDelay, time.Hour, 0, 0},
		{pg.ReplayWaitQuery, time.Hour, 0, 0},
	} {
		obs := diagnosed(w.Observed(), "b", pg.Diagnostics{})
		b := obs.Nodes["b"]
		b.Report.Server.ReplayWait, b.Report.Server.ReplayWaitFor = c.wait, c.lasted
		obs.Nodes["b"] = b
		s := status.Of(w.Record, obs, planner.Diff(w.Record.Spec, w.Record, obs), status.RaftStatus{HasQuorum: true})
		if len(s.Problems()) != c.problems || len(s.Warnings) != c.warnings || s.Nodes[1].ReplayWait != c.wait {
			t.Errorf("%s for %s: problems %q, warnings %q, node %+v", c.wait, c.lasted, s.Problems(), s.Warnings, s.Nodes[1])
		}
	}
}

func TestASwitchoverAvoidsAStandbyWithAStorageFault(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	readOnly := w.Observed()
	b := readOnly.Nodes["b"]
	b.Report.FileSystems = []state.FileSystem{{Contents: []state.DiskUse{state.UseData}, Size: pg.GB, Free: pg.GB, ReadOnly: true}}
	readOnly.Nodes["b"] = b
	for _, c := range []struct {
		obs  state.Observed
		want string
	}{
		{w.Observed(), "b"},
		{readOnly, "c"},
		{diagnosed(w.Observed(), "b", pg.Diagnostics{ChecksumFailures: 1}), "c"},
	} {
		preview := dryrun.PreviewOf(w.Record, c.obs, state.KindSwitchover, "", failover.Consent{})
		if preview.To != c.want || (len(preview.Warnings) > 0) != (c.want == "c") {
			t.Errorf("want %s, got %+v", c.want, preview)
		}
	}
}

// Any database user can raise an error with the text of an I/O error.
func TestALoggedFaultDoesNotOverridePriority(t *testing.T) {
	for cluster, want := range map[string]string{"a b c": "c", "a(priority=9) b(priority=5) c(priority=1)": "b"} {
		w := reconciletest.ConvergedWorld(t, cluster)
		obs := diagnosed(w.Observed(), "b", pg.Diagnostics{LoggedFault: "an I/O error"})
		if preview := dryrun.PreviewOf(w.Record, obs, state.KindSwitchover, "", failover.Consent{}); preview.To != want {
			t.Errorf("%s: want %s, got %+v", cluster, want, preview)
		}
	}
}

func TestConditionsFromDisksAndKeptDrift(t *testing.T) {
	const readOnly = "default_transaction_read_only"
	auto := func(value string) state.Drift { return state.Drift{Where: "ALTER SYSTEM", Name: readOnly, Have: value} }
	file := state.Drift{Where: "postgresql.conf", Name: "Default_Transaction_Read_Only", Have: "yes"}
	noInodes := func(use state.DiskUse) []state.FileSystem {
		return []state.FileSystem{{Contents: []state.DiskUse{use}, NoInodes: true}}
	}
	w := reconciletest.ConvergedWorld(t, "a b c")
	for name, c := range map[string]struct {
		disks []state.FileSystem
		kept  []state.Drift
		roles []pg.RoleSetting
		want  state.ConditionCode
	}{
		"no inodes for data":           {disks: noInodes(state.UseData), want: "storage_fault"},
		"no inodes for backups":        {disks: noInodes(state.UseBackups)},
		"ALTER SYSTEM":                 {kept: []state.Drift{auto("on")}, want: "writes_rejected"},
		"a name in mixed case":         {kept: []state.Drift{file}, want: "writes_rejected"},
		"ALTER SYSTEM over a file":     {kept: []state.Drift{auto("off"), {Where: file.Where, Name: readOnly, Have: "on"}}},
		"ALTER ROLE ALL over the rest": {kept: []state.Drift{auto("on")}, roles: []pg.RoleSetting{{Name: readOnly, Value: "off"}}},
	} {
		r := w.Observed().Nodes["a"].Report
		r.FileSystems, r.KeptDrift, r.Diagnostics = c.disks, c.kept, &pg.Diagnostics{RoleSettings: c.roles}
		got := health.OfServer(w.Record.Spec, r)
		if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || got[0].Code != c.want || got[0].Severity != state.Failure) {
			t.Errorf("%s: got %+v, want %q", name, got, c.want)
		}
	}
}
