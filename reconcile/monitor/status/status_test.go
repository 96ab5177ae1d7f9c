package status_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
)

// describe returns the name, role, state and sync of a node, followed by any anomalies.
func describe(n status.NodeStatus) string {
	line := fmt.Sprintf("%s %s %s", n.Name, n.Role, n.State)
	if n.Sync != "" {
		line += " " + n.Sync
	}
	if n.LagBytes > 0 {
		line += fmt.Sprintf(" lag=%d", n.LagBytes)
	}
	if n.PendingRestart {
		line += " pending-restart"
	}
	if !n.Healthy {
		line += " unhealthy"
	}
	if n.Reason != "" {
		line += ": " + n.Reason
	}
	return line
}

func TestStatusDescribesNodes(t *testing.T) {
	for _, rule := range []struct {
		name, spec, seen string
		converged        bool
		want             string
	}{
		{"a healthy cluster", "a b c w(witness)", "", true, "a primary running; b standby running quorum; c standby running quorum; w witness absent"},
		{"asynchronous replication", "a b; async", "", true, "a primary running; b standby running async"},
		{"a standby with priority 0 is not synchronous", "a b c(priority=0)", "", true, "a primary running; b standby running quorum; c standby running async"},
		{"an unreachable node", "a b", "b silent", false, "a primary running; b unknown unreachable unhealthy: its ramd does not respond"},
		{"a node that has not reported", "a b", "b unheard", false, "a primary running; b unknown unreachable unhealthy: its ramd has not reported to the current Raft leader"},
		{"a stopped server", "a b", "b stopped", false, "a primary running; b unknown stopped unhealthy: PostgreSQL is stopped"},
		{"a starting server", "a b", "b starting", false, "a primary running; b unknown starting unhealthy: PostgreSQL is starting"},
		{"an unresponsive server", "a b", "b hung", false, "a primary running; b unknown starting unhealthy: PostgreSQL does not respond"},
		{"a failed probe", "a b", "b unknown, unreadable", false, "a primary running; b unknown unknown unhealthy: its data directory cannot be read; pg_control is damaged"},
		{"a stopped server with unreadable data", "a b", "b stopped, unreadable", false, "a primary running; b unknown stopped unhealthy: its data directory cannot be read; pg_control is damaged"},
		{"a running server with unreadable data", "a b", "a unreadable", false, "a primary running unhealthy: its data directory cannot be read; pg_control is damaged; b standby running quorum"},
		{"missing data", "a b", "b absent", false, "a primary running; b unknown absent unhealthy: it has no data"},
		{"a standby that does not stream", "a b", "b idle", false, "a primary running; b standby running quorum unhealthy: it does not replicate from node a"},
		{"a problem that the agent reports", "a b", "b problem disk full", false, "a primary running; b standby running quorum: disk full"},
		{"a full disk on the primary", "a b", "a free 1GB", false, "a primary running unhealthy: only 1.0 GB free of 100 GB on the disk with data, WAL, ramd; b standby running quorum"},
		{"low disk space does not affect health", "a b", "a free 3GB", true, "a primary running; b standby running quorum"},
		{"a blocked port", "a b", "a cannot-reach b raft", false, "a primary running; b standby running quorum unhealthy: node a cannot connect to its Raft port: timeout"},
		{"unknown is not healthy", "a b c", "b unchecked", false, "a primary running; b standby running quorum unhealthy: its logins have not been checked yet; c standby running quorum"},
		{"rejected logins", "a b", "b rejects-logins 2s", false, "a primary running; b standby running quorum unhealthy: PostgreSQL rejects every login: could not open shared memory segment; remove the cause, and run ramctrl nodes restart b"},
		{"a pending restart", "a b", "b pending shared_buffers", false, "a primary running; b standby running quorum pending-restart"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, rule.spec)
			obs := reconciletest.Observe(t, w, rule.seen)
			status := status.Of(w.Record, obs, planner.Diff(w.Record.Spec, w.Record, obs), status.RaftStatus{HasQuorum: true})
			var lines []string
			for _, n := range status.Nodes {
				lines = append(lines, describe(n))
			}
			if diff := cmp.Diff(rule.want, strings.Join(lines, "; ")); diff != "" {
				t.Error(diff)
			}
			if status.Converged != rule.converged {
				t.Errorf("converged is %v", status.Converged)
			}
		})
	}
}

func TestStatusBeforeTheFirstSpecNamesTheMembers(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec := *w.Record
	rec.Spec, rec.Revision = nil, 0
	status := status.Of(&rec, state.Observed{}, planner.Plan{}, status.RaftStatus{})
	if len(status.Nodes) != 2 || status.Nodes[0].Name != "a" || status.Nodes[0].LastSeen != -1 || status.Converged {
		t.Errorf("status = %+v, want two unseen members and no convergence", status)
	}
}

func TestDriftShowsInStatus(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	obs := reconciletest.Observe(t, w, "b drift work_mem")
	status := status.Of(w.Record, obs, planner.Diff(w.Record.Spec, w.Record, obs), status.RaftStatus{HasQuorum: true})
	if len(status.Drift) != 1 || status.Drift[0].Object != "node b" || status.Converged {
		t.Errorf("drift = %+v, want one change on node b and no convergence", status.Drift)
	}
}

func statusOf(t *testing.T, spec, seenText string, prepare func(*state.Record)) status.Status {
	t.Helper()
	w := reconciletest.ConvergedWorld(t, spec)
	rec := *w.Record
	prepare(&rec)
	obs := reconciletest.Observe(t, w, seenText)
	return status.Of(&rec, obs, planner.Diff(rec.Spec, &rec, obs), status.RaftStatus{Leader: "a", HasQuorum: true})
}

// failoverFromA begins a failover from a in which all nodes are assigned to disconnect.
func failoverFromA(rec *state.Record) {
	reconciletest.BeginFailover(rec)
	rec.Assignments = maps.Clone(rec.Assignments)
	for name, a := range rec.Assignments {
		a.Duty, a.Term, a.Serial = state.Detach(state.Replay{}), rec.Term, a.Serial+1
		rec.Assignments[name] = a
	}
}

func TestStatusDuringAFailover(t *testing.T) {
	s := statusOf(t, "a b c", "a silent", failoverFromA)
	if s.Failover == nil || s.Primary != "" || s.Converged {
		t.Fatalf("primary %q, converged %v, failover %+v", s.Primary, s.Converged, s.Failover)
	}
	if s.Failover.OldPrimary != "a" || s.Failover.Standbys != 2 || len(s.Failover.Disconnected) != 0 || !strings.HasPrefix(s.Failover.WaitingFor, "b, c must disconnect from the old primary") {
		t.Errorf("failover = %+v, want one from a that waits for b and c to disconnect", s.Failover)
	}
	if s := statusOf(t, "a b c", "", func(*state.Record) {}); s.Failover != nil || len(s.Warnings) > 0 {
		t.Errorf("a healthy cluster has a failover or warnings: %+v, %q", s.Failover, s.Warnings)
	}
	s = statusOf(t, "a b c", "a silent", func(rec *state.Record) { failoverFromA(rec); reconciletest.PauseRecord(rec) })
	if s.Failover.WaitingFor != "the cluster is paused: run ramctrl resume" {
		t.Errorf("while paused, the failover waits for %q", s.Failover.WaitingFor)
	}
}

func TestAStoppedOldPrimaryIsDemoted(t *testing.T) {
	for _, rule := range []struct {
		name, seen string
		prepare    func(*state.Record)
		want       status.NodeState
	}{
		{"an old primary that is stopped", "a stopped", failoverFromA, status.NodeDemoted},
		{"a primary that is stopped", "a stopped", func(*state.Record) {}, status.NodeStopped},
		{"an unreachable old primary", "a silent", failoverFromA, status.NodeUnreachable},
	} {
		t.Run(rule.name, func(t *testing.T) {
			if n := statusOf(t, "a b c", rule.seen, rule.prepare).Nodes[0]; n.State != rule.want || n.Healthy {
				t.Errorf("node a = %+v, want it unhealthy and in the expected state", n)
			}
		})
	}
	s := statusOf(t, "a b c", "b stopped", failoverFromA)
	if n := s.Nodes[1]; n.State != status.NodeStopped {
		t.Errorf("a standby that is stopped is %s", n.State)
	}
}

func TestStatusNamesNodesWithoutTheClusterKey(t *testing.T) {
	for _, rule := range []struct{ keys, want string }{
		{"- - -", ""},
		{"1 1 1", ""},
		{"1 - 1", "node b has no cluster key"},
		{"1 - -", "nodes b, c have no cluster key"},
		{"2 1 1", "have different cluster keys"},
		{"2+1 1 1", "nodes b, c have the old cluster key"},
		{"2+1 2+1 1", "node c has the old cluster key"},
		{"2+1 3 1", "have different cluster keys"},
		{"2+1 2+1 2", "nodes a, b have the old one too; a host that joins with a copy of their key file would still trust the old key: run ramctrl secrets keygen --drop-old"},
		{"2+1 2+1 down", ""},
		{"2 2 2", ""},
		{"4 4 4", "the CA in ca.crt does not belong to the current cluster key"}, // it was created without a key
		{"3 3 3", "the CA in ca.crt does not belong to the current cluster key"},
	} {
		t.Run(rule.keys, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b c")
			obs := reconciletest.Observe(t, w, "")
			for i, key := range strings.Fields(rule.keys) {
				name := string(rune('a' + i))
				v := obs.Nodes[name]
				v.Reachable = key != "down"
				v.Report.KeyID, v.Report.PreviousKeyID, _ = strings.Cut(strings.Trim(key, "-"), "+")
				obs.Nodes[name] = v
			}
			rec := *w.Record
			switch rec.Secrets.CA.KeyID = "2"; rule.keys {
			case "1 1 1":
				rec.Secrets.CA.KeyID = "1"
			case "4 4 4":
				rec.Secrets.CA.KeyID = ""
			}
			got := strings.Join(status.Of(&rec, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Warnings, "; ")
			if rule.want == "" && got != "" || !strings.Contains(got, rule.want) {
				t.Errorf("%q", got)
			}
		})
	}
}

func TestStatusWarns(t *testing.T) {
	two := func(rec *state.Record) {
		c := *rec.Spec
		c.Replication.SyncStandbys = 2
		rec.Spec = &c
	}
	noneConfirms := func(rec *state.Record) { rec.Sync.Current = state.SyncSet{K: 2, Members: []string{"a"}} }
	stopped := func(rec *state.Record) { rec.StoppedReplication = map[string]state.Pause{"c": {By: "ann"}} }
	for _, rule := range []struct {
		name, spec, seen string
		prepare          func(*state.Record)
		want             string
	}{
		{"writes wait because an operator has stopped replication", "a b c", "b silent; c idle; a without-sender b", stopped, "WRITES WAIT: commits need any 1 of the standbys b, c, but none of them is replicating: start the missing standbys, or see their conditions. An operator has stopped replication to c; to resume it, run ramctrl nodes replication start c"},
		{"synchronous replication is off", "a b c", "", reconciletest.AllowDegraded, "SYNCHRONOUS REPLICATION IS OFF: commits wait for no standby (on_standby_loss is degrade)"},
		{"synchronous replication is not on yet", "a b c", "", reconciletest.WithoutSyncQuorum, "SYNCHRONOUS REPLICATION IS NOT ON YET"},
		{"too few synchronous standbys", "a b c", "", two, "SYNCHRONOUS REPLICATION IS REDUCED: commits wait for 1 standby, but sync_standbys is 2"},
		{"no warning in async mode", "a b c; async", "", reconciletest.WithoutSyncQuorum, ""},
		{"writes wait", "a b c", "b idle; c silent; a without-sender c", func(*state.Record) {}, "WRITES WAIT: commits need any 1 of the standbys b, c, but none of them is replicating"},
		{"writes wait for the first standby after a failover", "a b c", "b idle; c idle", noneConfirms, "WRITES WAIT: commits need any 1 of the standbys b, c, but none of them is replicating"},
		{"the cluster is paused", "a b c", "", reconciletest.PauseRecord, "paused by ann: nothing is changed and no failover happens until ramctrl resume"},
	} {
		t.Run(rule.name, func(t *testing.T) {
			got := strings.Join(statusOf(t, rule.spec, rule.seen, rule.prepare).Conditions.Select("writes_blocked", "sync_reduced", "paused").Texts(), "; ")
			if rule.want == "" && got != "" || !strings.HasPrefix(got, rule.want) {
				t.Errorf("%q", got)
			}
		})
	}
}

func TestStatusDuringARestore(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := w.Observed()
	change, err := restore.Start(w.Record, obs, restore.Request{StopWrites: true})
	if err != nil {
		t.Fatal(err)
	}
	rec, err := state.Transition(w.Record, state.Command{By: "ann", Operate: &change})
	if err != nil {
		t.Fatal(err)
	}
	a := obs.Nodes["a"]
	a.Report.Server, a.Report.Activity = pg.Server{State: pg.ServerStopped}, &state.Activity{Step: state.StepRestore}
	obs.Nodes["a"] = a
	s := status.Of(rec, obs, planner.Diff(rec.Spec, rec, obs), status.RaftStatus{HasQuorum: true})
	if s.Nodes[0].State != status.NodeRestoring {
		t.Errorf("node a is %s", s.Nodes[0].State)
	}
	if len(s.Warnings) != 1 || !strings.HasPrefix(s.Warnings[0], "THE CLUSTER IS BEING RESTORED") {
		t.Errorf("warnings = %q, want only the one about the restore", s.Warnings)
	}
}

func TestStatusReportsUnusedSlots(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	obs := reconciletest.Observe(t, w, "")
	for name, view := range obs.Nodes {
		s := &view.Report.Server
		s.LSN = pg.LSN(5 * pg.MB)
		s.Slots = append(slices.Clone(s.Slots), pg.Slot{Name: "barman", RestartLSN: pg.LSN(2 * pg.MB), WALStatus: "reserved", Active: name == "c"})
		obs.Nodes[name] = view
	}
	got := status.Of(w.Record, obs, planner.Diff(w.Record.Spec, w.Record, obs), status.RaftStatus{HasQuorum: true})
	if len(got.Warnings) != 1 || !strings.HasPrefix(got.Warnings[0], "node b: physical slot barman holds 3.0 MB of WAL, ") ||
		!strings.Contains(got.Warnings[0], `ramctrl connect psql --node b -- -c "SELECT pg_drop_replication_slot('barman')"`) {
		t.Errorf("warnings = %q, want one about slot barman on b", got.Warnings)
	}
	for _, n := range got.Nodes {
		want := []state.UndeclaredSlot{{Name: "barman", Kind: "physical", Active: n.Name == "c", HeldBytes: 3 * pg.MB}}
		if diff := cmp.Diff(want, n.UndeclaredSlots); diff != "" {
			t.Errorf("node %s (-want +got):\n%s", n.Name, diff)
		}
	}
}

func TestStatusNamesLogicalSlotsThatAFailoverWouldLose(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c(priority=0)")
	w.Record.Slots = state.LogicalSlots{{SlotDefinition: pg.SlotDefinition{Name: "changes"}, State: state.SlotProtected}}
	warnings := func(copied bool) string {
		obs := reconciletest.Observe(t, w, "")
		b := obs.Nodes["b"]
		if copied {
			b.Report.Server.LogicalSlots = []pg.Slot{{Name: "changes", RestartLSN: b.Report.Server.LSN}}
		}
		obs.Nodes["b"] = b
		return strings.Join(status.Of(w.Record, obs, planner.Diff(w.Record.Spec, w.Record, obs), status.RaftStatus{HasQuorum: true}).Warnings, "\n")
	}
	if got := warnings(true); got != "" {
		t.Errorf("with a copy on b: %s", got)
	}
	if got := warnings(false); !strings.HasPrefix(got, "node b: it has no copy of logical slot changes yet") || strings.Contains(got, "\n") {
		t.Errorf("without the copy: %s", got)
	}
}

func TestStatusExplainsWhyAFailedPrimaryIsNotReplaced(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b c")
	rec, c := *w.Record, *w.Record.Spec
	c.Failover.Automatic = false
	rec.Spec = &c
	obs := reconciletest.Observe(t, w, "a silent")
	obs.Primary = state.PrimaryHealth{SinceContact: time.Minute, ProbesFailed: true}
	warnings := func(raft status.RaftStatus) string {
		return strings.Join(status.Of(&rec, obs, planner.Plan{}, raft).Conditions.Select("no_primary").Texts(), "; ")
	}
	if got := warnings(status.RaftStatus{HasQuorum: true}); !strings.HasPrefix(got, "THE PRIMARY HAS FAILED") || !strings.Contains(got, "ramctrl failover") {
		t.Errorf("%q", got)
	}
	if got := warnings(status.RaftStatus{}); got != "" {
		t.Errorf("a ramd without a quorum warns: %q", got)
	}
}

// Two nodes report at different times. Only the primary's report has both positions at the same time.
func TestLagAndPositionComeFromOneReport(t *testing.T) {
	for _, rule := range []struct {
		name, seen string
		// flushed is where the WAL of b ends, according to the primary.
		flushed pg.LSN
		lsn     string
		lag     int64
	}{
		{"an old report of a standby that has caught up", "a lsn 0/C00; b lsn 0/400", 0xC00, "0/C00", 0},
		{"a newer report of a standby that was behind", "a lsn 0/C00; b lsn 0/D00", 0xA00, "0/A00", 0x200},
		{"a standby without a walsender", "a lsn 0/C00; b lsn 0/400, idle", 0, "0/400", 0x800},
		{"an unreachable standby", "a lsn 0/C00; b lsn 0/400, silent", 0, "0/400", -1},
		{"an unreachable primary", "a lsn 0/400, silent; b lsn 0/400", 0x400, "0/400", -1},
		{"a primary that is stopped", "a stopped; b lsn 0/400", 0, "0/400", -1},
	} {
		t.Run(rule.name, func(t *testing.T) {
			w := reconciletest.ConvergedWorld(t, "a b")
			obs := reconciletest.Observe(t, w, rule.seen)
			a := obs.Nodes["a"]
			a.Report.Server.Senders = []pg.WALSender{{Application: pg.ApplicationName("b"), FlushLSN: rule.flushed}}
			obs.Nodes["a"] = a
			b := status.Of(w.Record, obs, planner.Plan{}, status.RaftStatus{HasQuorum: true}).Nodes[1]
			if b.LSN != rule.lsn || b.LagBytes != rule.lag {
				t.Errorf("LSN %s, lag %d, want %s and %d", b.LSN, b.LagBytes, rule.lsn, rule.lag)
			}
		})
	}
}

func TestAnUnhealthyRunningNodeHasAReason(t *testing.T) {
	for _, rule := range []struct {
		seen    string
		prepare func(*state.Record)
		want    string
	}{
		{"a silent", failoverFromA, "it has not disconnected from the old primary yet"},
		{"a silent", func(rec *state.Record) {
			failoverFromA(rec)
			b := rec.Assignments["b"]
			b.Serial-- // the serial that b has applied
			rec.Assignments["b"] = b
		}, "it has disconnected from the old primary, and waits for the new one"},
		{"b idle", func(*state.Record) {}, "it does not replicate from node a"},
	} {
		s := statusOf(t, "a b c", rule.seen, rule.prepare)
		if b := s.Nodes[1]; b.Healthy || b.Reason != rule.want {
			t.Errorf("node b = %+v, want it unhealthy with the expected reason", b)
		}
	}
}

// For a few seconds after its host is lost, the old primary's last report still shows it as running.
func TestAnOldPrimarysLastReportIsMarkedStale(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	obs := reconciletest.Observe(t, w, "")
	a := obs.Nodes["a"]
	a.SinceReport = 2 * time.Second
	obs.Nodes["a"], w.Record.Assignments["a"] = a, w.Record.Assignments["b"] // a standby
	s := status.Of(w.Record, obs, planner.Diff(w.Record.Spec, w.Record, obs), status.RaftStatus{HasQuorum: true})
	if want := "it was the primary when it last reported, 2s ago, and is now assigned to be a standby"; s.Nodes[0].Reason != want {
		t.Errorf("got %q", s.Nodes[0].Reason)
	}
}

func TestAnOldReportDoesNotShowThatANodeIsHealthy(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	for _, rule := range []struct {
		name, want string
		change     func(*state.Observed)
	}{
		{"recent reports", "", func(*state.Observed) {}},
		{"a report from before the host was lost", "its last report is 3.5s old", func(obs *state.Observed) {
			b := obs.Nodes["b"]
			b.SinceReport = 3500 * time.Millisecond
			obs.Nodes["b"] = b
		}},
		{"a standby that the primary has lost", "primary a sends it no WAL", func(obs *state.Observed) {
			a, b := obs.Nodes["a"], obs.Nodes["b"]
			a.Report.Server.Senders, b.SinceReport = nil, a.SinceReport+time.Second
			obs.Nodes["a"], obs.Nodes["b"] = a, b
		}},
		{"a standby that has connected since the primary reported", "", func(obs *state.Observed) {
			a := obs.Nodes["a"]
			a.Report.Server.Senders, a.SinceReport = nil, a.SinceReport+time.Second
			obs.Nodes["a"] = a
		}},
		{"a primary that sends no heartbeat", "it has sent no heartbeat for 700ms", func(obs *state.Observed) { obs.Primary.SinceContact = 700 * time.Millisecond }},
	} {
		t.Run(rule.name, func(t *testing.T) {
			obs := reconciletest.Observe(t, w, "")
			rule.change(&obs)
			s := status.Of(w.Record, obs, planner.Diff(w.Record.Spec, w.Record, obs), status.RaftStatus{HasQuorum: true})
			if got := s.Nodes[0].Reason + s.Nodes[1].Reason; got != rule.want || s.Converged != (rule.want == "") {
				t.Errorf("converged %v, %q", s.Converged, got)
			}
		})
	}
}

// The report of a primary that rejects the queries of its ramd lists no WAL senders.
func TestAnOldReportOfAStandbyCountsIfThePrimaryCannotBeQueried(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	obs := reconciletest.Observe(t, w, "")
	a, b := obs.Nodes["a"], obs.Nodes["b"]
	a.Report.Server = pg.Server{State: pg.ServerRunning, PID: a.Report.Server.PID}
	b.SinceReport = a.SinceReport + time.Second
	obs.Nodes["a"], obs.Nodes["b"] = a, b
	s := status.Of(w.Record, obs, planner.Diff(w.Record.Spec, w.Record, obs), status.RaftStatus{HasQuorum: true})
	if got := s.Nodes[1].Reason; got != "" {
		t.Errorf("the standby is unhealthy because %q, want no reason", got)
	}
}

func TestStatusExplainsWhyTLSIsOff(t *testing.T) {
	w := reconciletest.ConvergedWorld(t, "a b")
	rec, obs := *w.Record, w.Observed()
	rec.Assignments = maps.Clone(rec.Assignments)
	for name, a := range rec.Assignments {
		a.TLS = state.TLSOff
		rec.Assignments[name] = a
	}
	v := obs.Nodes["b"]
	v.Report.TLSProblem = "no OpenSSL"
	obs.Nodes["b"] = v
	plan := planner.Diff(rec.Spec, &rec, obs)
	got := status.Of(&rec, obs, plan, status.RaftStatus{Leader: "a", HasQuorum: true}).Warnings
	if len(got) != 1 || !strings.Contains(got[0], "NOT ENCRYPTED because of node b: no OpenSSL") {
		t.Errorf("%q", got)
	}
	if i := slices.IndexFunc(plan.Steps, func(s planner.Step) bool { return strings.Contains(s.Reason, "offers TLS") }); i >= 0 {
		t.Errorf("a node is assigned to use TLS: %+v", plan.Steps[i])
	}
}
