package nodeplan_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// The assignment of these tests has serial 5, system identifier 7, generation 2 and the slots ram_b and ram_c. Keywords
// describe how a host deviates from it.
func assigned(role state.Role) state.Assignment {
	a := state.Assignment{
		Serial: 5, Node: "a", Term: 2, SystemID: 7, Restart: 3,
		Duty:   state.Primary{}.Duty(),
		Data:   state.Data{Generation: 2},
		Grant:  state.Grant{StartPermit: 5},
		Config: state.Config{Server: state.Server{Version: 15}, Slots: []string{"ram_b", "ram_c"}},
	}
	follow := state.Follow{Upstream: &state.Upstream{Node: "b"}}
	backup := &state.RestoreSource{Repository: "main", Backup: "x"}
	adoption := &state.Adoption{SystemID: 7, Superuser: "postgres"}
	switch role {
	case state.RolePrimary:
	case state.RoleStandby:
		a.Duty = follow.Duty()
	case state.RoleRetired:
		a.Duty = state.Retire()
	case "detached":
		a.Duty = state.Detach(state.Replay{})
	case "stopping":
		a.Duty = state.Drain(state.Replay{})
	case "restoring-primary":
		a.SystemID, a.Data.Source = 0, state.RestoreFrom(backup)
	case "restored-primary":
		a.Data.Source = state.RestoreFrom(backup)
	case "staged-primary":
		a.Task, a.Data.Source = state.Fence(), state.DataSource{Kind: state.FromStaged, Staged: 1, Branch: state.StagedBranch{ID: "x"}}
	case "restored-standby":
		a.Duty, a.Data.Source = follow.Duty(), state.RestoreFrom(backup)
	case "existing":
		a.SystemID, a.Data.Origin = 0, adoption.Origin()
	case "stepping-down":
		adoption.SwitchoverTo = "b"
		a.SystemID, a.Grant.StartPermit, a.Restart, a.Data.Origin = 0, 0, 0, adoption.Origin()
	case "existing-standby":
		adoption.KeepUpstreamTerm = 2
		a.Duty, a.SystemID, a.Data.Origin = follow.Duty(), 0, adoption.Origin()
	case "adopted":
		a.Data.Origin = adoption.Origin()
	case "adopted-standby":
		a.Duty, a.Data.Origin = follow.Duty(), adoption.Origin()
	case "late-standby":
		a.Duty, a.Data.Origin, a.Data.State = follow.Duty(), adoption.Origin(), state.DataCatchingUp
	case "rewound":
		follow.Rewind = true
		a.Duty = follow.Duty()
	default:
		a.Duty = state.Duty{}
	}
	return a
}

// hostWith returns a host that matches its assignment, except for the deviations that the keywords describe.
func hostWith(t *testing.T, role state.Role, words string) nodeplan.HostState {
	t.Helper()
	primary := role == state.RolePrimary || role == state.RoleRetired || role == "existing" || role == "stepping-down" || role == "adopted"
	l := nodeplan.HostState{
		Data:          pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: 7, Generation: 2, Standby: !primary},
		Server:        pg.Server{State: pg.ServerRunning, Guarded: true, Recovery: !primary},
		WrittenSerial: 5, LoadedSerial: 5, StartedSerial: 5, AppliedSerial: 5,
	}
	if primary {
		l.UsedStartPermit = 4
	}
	for _, name := range []string{"ram_b", "ram_c"} {
		l.Server.Slots = append(l.Server.Slots, pg.Slot{Name: name, WALStatus: "reserved"})
	}
	if role == state.RoleStandby {
		l.Server.Receiver = &pg.WALReceiver{Status: "streaming"}
	}
	for _, word := range strings.Fields(words) {
		change(t, &l, word)
	}
	return l
}

func change(t *testing.T, l *nodeplan.HostState, word string) {
	t.Helper()
	switch word {
	case "absent":
		l.Data = pg.DataDirectory{State: pg.DirAbsent}
	case "foreign":
		l.Data = pg.DataDirectory{State: pg.DirForeign}
	case "wal-elsewhere":
		l.Data.WALLink = "/mnt/wal/ram-wal.orders.a.x"
	case "move-blocked":
		l.WALMoveBlocked = true
	case "wal-linked":
		l.Data.WALLink = "/mnt/wal/pg_wal"
	case "other-system":
		l.Data.SystemID = 8
	case "other-version":
		l.Data = pg.DataDirectory{State: pg.DirCluster, Version: 14} // nothing else can be read
	case "external":
		l.Data.Generation, l.Server.Guarded = 0, false
	case "did-not-start":
		l.AdoptionFailed = "no memory"
	case "unarchived":
		l.Unarchived = true
	case "rolled-back":
		l.AdoptionFailed, l.RolledBack = "no memory", true
	case "older-generation":
		l.Data.Generation = 1
	case "stopped", "starting", "stopping", "hung":
		l.Server = pg.Server{State: pg.ServerState(word), Guarded: word != "stopped"}
		l.LoadedSerial, l.StartedSerial = 0, 0
	case "awaits":
		l.Server.AwaitedWAL = 1
	case "abandoned":
		l.Server.RecoveryAbandoned = true
	case "unguarded":
		l.Server.Guarded = false
	case "writable":
		l.Server.Recovery = false
		if l.Data.Standby { // the end of recovery removes standby.signal
			l.Data.Standby, l.Drift = false, append(l.Drift, state.Drift{Name: "standby.signal"})
		}
	case "recovering":
		l.Server.Recovery, l.Data.Standby = true, true
	case "login-fails":
		l.Refusal, l.LoadedSerial, l.AppliedSerial = "role missing", 0, 0
		l.Server = pg.Server{State: pg.ServerRunning, Guarded: true}
	case "other-sync":
		l.Server.Settings = map[string]string{"synchronous_standby_names": "ANY 1 (other)"}
	default:
		changeProgress(t, l, word)
	}
}

// changeProgress handles the keywords about the agent's earlier actions and the server's slots.
func changeProgress(t *testing.T, l *nodeplan.HostState, word string) {
	t.Helper()
	switch word {
	case "promoting":
		l.Promoting = true
	case "stuck":
		l.Server.ReplayWait, l.Server.ReplayWaitFor = pg.ReplayWaitHung, time.Minute
	case "restarted-stuck":
		l.StuckRestart = &state.StuckRestart{Term: 2, Timeline: 1, LSN: 1}
	case "permit-used":
		l.UsedStartPermit = 5
	case "was-primary":
		l.Data.ControlState = "in production"
	case "manually-promoted":
		l.ManuallyPromoted = &pg.DivergedWAL{Timeline: 2, From: 0x3000000, To: 0x3000400, Transactions: 1}
	case "rewound":
		l.Data.RewoundForTerm = 2
	case "rewinding":
		l.Data.Rewinding = true
	case "unwritten":
		l.WrittenSerial, l.LoadedSerial, l.AppliedSerial = 4, 4, 4
	case "unloaded":
		l.LoadedSerial, l.AppliedSerial = 4, 4
	case "unapplied":
		l.AppliedSerial = 4
	case "drift":
		l.Drift = []state.Drift{{Name: "work_mem"}}
	case "started-before":
		l.StartedSerial = 2
	case "no-space":
		l.NoSpace = "the disk with WAL"
	case "replaced-dir":
		l.HasReplacedDataDir = true
	case "idle":
		l.Server.Receiver = nil
	case "no-slots":
		l.Server.Slots = nil
	case "lost-slot":
		l.Server.Slots[1].WALStatus = "lost"
	case "obsolete-slot":
		l.Server.Slots = append(l.Server.Slots, pg.Slot{Name: "ram_gone"})
	case "foreign-slot":
		l.Server.Slots = append(l.Server.Slots, pg.Slot{Name: "theirs", WALStatus: "lost"})
	default:
		t.Fatalf("unknown keyword %q", word)
	}
}

func actionLine(a nodeplan.Action) string {
	line := string(a.Kind)
	for _, name := range a.Create {
		line += " +" + name
	}
	for _, name := range a.Drop {
		line += " -" + name
	}
	if a.Kind == nodeplan.ActFail {
		line += ": " + a.Reason
	}
	return line
}

// actionRule is the expected next action on a host.
type actionRule struct{ name, role, host, act string }

func TestNextAction(t *testing.T) {
	checkActions(t, []actionRule{
		{"no action when the server matches its assignment", "primary", "", ""},
		{"no action on a streaming standby", "standby", "", ""},
		{"leave a stuck standby running while nothing depends on it", "standby", "stuck", ""},
		{"remove the upstream of a stuck standby before it is killed", "detached", "stuck unwritten", "write"},
		{"kill a stuck standby that cannot be detached", "detached", "stuck unapplied", "kill-stuck"},
		{"kill a stuck standby only once", "detached", "stuck unapplied restarted-stuck", "detach"},
		{"kill a stuck standby instead of waiting for its shutdown", "standby", "stuck started-before", "kill-stuck"},
		{"kill a stuck standby that is to be promoted", "primary", "recovering stuck", "kill-stuck"},
		{"no action while the server starts", "standby", "starting", ""},
		{"no action while the server stops", "primary", "stopping", ""},
		{"write the new upstream of a standby that is not consistent yet", "standby", "unwritten starting", "write"},
		{"keep the old upstream of a starting standby until there is a new one", "detached", "unwritten starting", ""},

		{"never run initdb once the cluster has data", "primary", "absent stopped", "fail: the data directory of the primary is missing: put it back, or run ramctrl failover or ramctrl backup restore"},
		{"restore a primary from a backup", "restoring-primary", "absent stopped", "restore"},
		{"restore again after a failed first start", "restoring-primary", "absent stopped permit-used", "restore"},
		{"no second restore with the permit of a restart", "restored-primary", "absent stopped", "fail: the data directory of the primary is missing: put it back, or run ramctrl failover or ramctrl backup restore"},
		{"stop the server before its staged copy is activated", "staged-primary", "older-generation", "abandon"},
		{"activate the staged copy", "staged-primary", "older-generation stopped", "activate"},
		{"complete an interrupted activation", "staged-primary", "absent stopped", "activate"},
		{"a fenced primary is not started", "staged-primary", "stopped", ""},
		{"a fenced primary is shut down", "staged-primary", "", "fence"},
		{"no second restore when a primary's data is lost", "restored-primary", "absent stopped permit-used", "fail: the data directory of the primary is missing: put it back, or run ramctrl failover or ramctrl backup restore"},
		{"restore a standby from a backup", "restored-standby", "absent stopped", "restore"},
		{"clone a standby that has no data", "standby", "absent stopped", "clone"},
		{"re-clone a standby when the leader assigns a newer generation", "standby", "older-generation stopped", "clone"},
		{"stop before the data is replaced", "standby", "older-generation", "stop"},
		{"never touch a directory that is not a data directory", "standby", "foreign stopped", "fail: the data directory is not empty and is not a PostgreSQL data directory: empty it, or choose another data_dir"},
		{"never touch another cluster's data", "standby", "other-system stopped", "fail: the data directory belongs to another PostgreSQL cluster (system identifier 8, this cluster has 7): move it away"},
		{"never touch another cluster's server", "primary", "other-system", "fail: the data directory belongs to another PostgreSQL cluster (system identifier 8, this cluster has 7): move it away"},
		{"never start another major version", "primary", "other-version stopped", "fail: the data directory was created by PostgreSQL 14, but this node runs version 15: move it away, or choose another data_dir"},

		{"write the configuration before the start", "primary", "unwritten stopped", "write"},
		{"revert drift before the start", "standby", "drift stopped", "write"},
		{"move the WAL before the start", "primary", "wal-elsewhere stopped", "move-wal"},
		{"start with WAL that cannot move", "primary", "wal-elsewhere move-blocked stopped", "start"},
		{"move the WAL off a full disk", "standby", "wal-elsewhere no-space stopped", "move-wal"},
		{"leave the WAL of a running server to the leader's restart", "standby", "wal-elsewhere", ""},
		{"a failover does not wait for a move of the WAL", "detached", "wal-elsewhere stopped", "start"},
		{"keep an operator's link for the WAL", "standby", "wal-linked stopped", "start"},
		{"start a stopped server", "primary", "stopped", "start"},
		{"do not restart a standby repeatedly on a full disk", "standby", "no-space stopped", "fail: no space is left on the disk with WAL: free some, and PostgreSQL starts automatically"},
		{"do not begin a rewind on a full disk", "standby", "no-space was-primary stopped", "fail: no space is left on the disk with WAL: free some, and PostgreSQL starts automatically"},
		{"start a standby on a full disk when a failover needs it", "detached", "no-space stopped", "start"},
		{"start the primary on a full disk", "primary", "no-space stopped", "start"},
		{"kill a standby whose crash recovery cannot end", "standby", "starting abandoned", "kill"},
		{"kill a primary whose crash recovery cannot end", "primary", "starting abandoned", "kill"},
		{"report a hung server", "primary", "hung", "fail: PostgreSQL accepts connections but does not respond: check its log and the host's disk"},

		{"stop a server that has no guard", "primary", "unguarded", "stop"},
	})
}

func TestNextActionDuringAFailover(t *testing.T) {
	checkActions(t, []actionRule{
		{"kill a standby that accepts writes", "standby", "writable", "kill"},
		{"kill a starting standby that would accept writes", "standby", "writable starting", "kill"},
		{"kill a hung server that would accept writes", "detached", "writable hung", "kill"},
		{"promote the chosen standby", "primary", "recovering", "promote"},
		{"write the configuration before promoting", "primary", "recovering unwritten other-sync", "write"},
		{"load the sync set before promoting", "primary", "recovering unloaded other-sync", "reload"},
		{"start a chosen standby that is down", "primary", "recovering stopped", "start"},
		{"do not restart an exited primary automatically", "primary", "permit-used stopped", ""},

		{"persist a promise before giving it", "detached", "unwritten", "write"},
		{"disconnect from the upstream for a promise", "detached", "unloaded", "detach"},
		{"load the configuration that keeps a standby disconnected", "detached", "unloaded", "detach"},
		{"start a standby so that it can promise", "detached", "stopped", "start"},
		{"no clone while there is no primary", "detached", "absent stopped", ""},
		{"promise with the existing data directory", "detached", "older-generation", ""},
		{"kill a primary of an earlier term", "detached", "writable", "kill"},
		{"never start a previous primary's data without an upstream", "detached", "was-primary stopped", ""},
		{"kill a standby that was being promoted in an earlier term", "detached", "promoting unwritten", "kill"},
		{"shut down the old primary cleanly for a switchover", "stopping", "writable", "shut-down"},

		{"rewind a previous primary before it follows the new one", "standby", "was-primary stopped", "rewind"},
		{"kill a manually promoted server too", "standby", "writable was-primary manually-promoted", "kill"},
		{"do not rewind a manually promoted server automatically", "standby", "was-primary manually-promoted stopped", "fail: " + state.DescribeManualPromotion("a", "b", pg.DivergedWAL{Timeline: 2, From: 0x3000000, To: 0x3000400, Transactions: 1}, false)},
		{"re-clone a manually promoted server once an operator has discarded its writes", "standby", "was-primary manually-promoted older-generation stopped", "clone"},
		{"no action on a manually promoted server while there is no primary", "detached", "was-primary manually-promoted stopped", ""},
		{"start a previous primary that is rewound", "standby", "was-primary rewound stopped", "start"},
		{"stop a standby that is ahead", "rewound", "", "stop"},
		{"rewind a standby that is ahead", "rewound", "stopped", "rewind"},
		{"no action on a rewound standby", "rewound", "rewound", ""},
		{"do not start after an interrupted rewind", "standby", "rewinding stopped", "fail: pg_rewind was interrupted, which leaves the data unusable: ramd re-clones the node"},
	})
}

func TestNextActionOnConfigurationAndRemoval(t *testing.T) {
	checkActions(t, []actionRule{
		{"stop a hung server that has no guard", "primary", "hung unguarded", "stop"},
		{"write a new assignment", "standby", "unwritten", "write"},
		{"leave drift for the leader to record while the server runs", "standby", "drift", ""},
		{"reload the written configuration", "standby", "unloaded", "reload"},
		{"stop for a requested restart", "primary", "started-before", "stop"},
		{"reload before a restart", "primary", "unloaded started-before", "reload"},

		{"write the configuration when ramd cannot log in", "standby", "login-fails unwritten", "write"},
		{"revert drift when ramd cannot log in", "primary", "login-fails drift", "write"},
		{"reload when ramd cannot log in", "primary", "login-fails", "reload"},
		{"restart on request when ramd cannot log in", "standby", "login-fails started-before", "stop"},
		{"kill a standby whose control file shows a primary when ramd cannot log in", "standby", "login-fails was-primary", "kill"},
		{"shut down cleanly for a switchover when ramd cannot log in", "stopping", "login-fails was-primary", "shut-down"},

		{"create slots", "primary", "unapplied no-slots", "slots +ram_b +ram_c"},
		{"create slots on a standby too", "standby", "unapplied no-slots", "slots +ram_b +ram_c"},
		{"re-create a lost slot", "primary", "unapplied lost-slot", "slots +ram_c -ram_c"},
		{"drop the slot of a removed node", "primary", "unapplied obsolete-slot", "slots -ram_gone"},
		{"keep slots that are not ram's", "primary", "unapplied foreign-slot", "finish"},
		{"finish when the slots are correct", "primary", "unapplied", "finish"},

		{"keep the replaced data directory until the clone streams", "standby", "replaced-dir idle", ""},
		{"delete the replaced data directory when the clone streams", "standby", "replaced-dir", "delete-replaced"},

		{"stop a retired server", "retired", "", "stop"},
		{"rename a retired node's data directory", "retired", "stopped", "retire-data"},
		{"no action when a retired node has no data", "retired", "absent stopped", ""},
		{"never rename another cluster's data directory", "retired", "other-system stopped", ""},
		{"never stop another cluster's server", "retired", "other-system", ""},
		{"no action without a role", "", "stopped", ""},
	})
}

func checkActions(t *testing.T, rules []actionRule) {
	t.Helper()
	for _, rule := range rules {
		t.Run(rule.name, func(t *testing.T) {
			role := state.Role(rule.role)
			got := actionLine(nodeplan.NextAction(assigned(role), hostWith(t, role, rule.host)))
			if got != rule.act {
				t.Errorf("%s %q: got %q, want %q", rule.role, rule.host, got, rule.act)
			}
		})
	}
}

func TestTheFirstPrimaryIsInitializedOnce(t *testing.T) {
	a := assigned(state.RolePrimary)
	a.SystemID, a.Data.Generation = 0, 1
	for _, rule := range []struct{ host, act string }{
		{"absent stopped", "init"},
		{"stopped", "start"},
		{"foreign stopped", "fail"},
	} {
		l := hostWith(t, a.Role(), rule.host)
		if l.Data.State == pg.DirCluster {
			l.Data.Generation = 1
		}
		if got := nodeplan.NextAction(a, l); string(got.Kind) != rule.act {
			t.Errorf("%s: got %q, want %q", rule.host, got.Kind, rule.act)
		}
	}
	l := hostWith(t, a.Role(), "stopped")
	l.Data.Generation = 0
	if got := nodeplan.NextAction(a, l); got.Kind != nodeplan.ActFail || !strings.Contains(got.Reason, "already holds") {
		t.Errorf("a foreign data directory: got %q (%s)", got.Kind, got.Reason)
	}
}

// From any state of the host, the agent has nothing left to do after a few actions: the actions never form a cycle.
func TestActionsConverge(t *testing.T) {
	words := []string{
		"", "absent", "older-generation", "stopped", "unguarded", "writable", "unwritten", "unloaded", "unapplied",
		"drift", "started-before", "replaced-dir", "idle", "no-slots", "lost-slot", "obsolete-slot", "permit-used", "was-primary",
	}
	for _, role := range []state.Role{state.RolePrimary, state.RoleStandby, state.RoleRetired, "detached", "stopping", "rewound"} {
		for i, one := range words {
			for _, two := range words[i:] {
				host := one + " " + two
				if strings.Contains(host, "stopped") && strings.Contains(host, "slot") || host == "no-slots lost-slot" {
					continue // a stopped server has no slots to lose
				}
				checkConverges(t, role, host)
			}
		}
	}
}

func checkConverges(t *testing.T, role state.Role, host string) {
	t.Helper()
	a, l := assigned(role), hostWith(t, role, host)
	var acts []string
	for range 20 {
		act := nodeplan.NextAction(a, l)
		acts = append(acts, string(act.Kind))
		if act.Kind == nodeplan.ActNone || act.Kind == nodeplan.ActFail {
			return
		}
		l = after(a, l, act)
	}
	t.Errorf("%s %q: the actions do not converge: %s", role, host, fmt.Sprint(acts))
}

// after returns the state of the host after the action.
func after(a state.Assignment, l nodeplan.HostState, act nodeplan.Action) nodeplan.HostState {
	switch act.Kind {
	case nodeplan.ActClone:
		l.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: a.SystemID, Generation: a.Data.Generation}
		l.WrittenSerial, l.HasReplacedDataDir = 1, true
	case nodeplan.ActWrite:
		l.WrittenSerial, l.Drift = a.Serial, nil
		l.Data.Standby = l.Data.Standby || a.Role() == state.RoleStandby
	case nodeplan.ActStart:
		l.Server = pg.Server{State: pg.ServerRunning, Guarded: true, Recovery: l.Data.Standby}
		l.LoadedSerial, l.StartedSerial = l.WrittenSerial, a.Serial
		if a.Role() == state.RolePrimary {
			l.UsedStartPermit = a.Serial
		}
	case nodeplan.ActDetach:
		l.Server.Receiver, l.AppliedSerial = nil, a.Serial
	case nodeplan.ActPromote:
		l.Server.Recovery, l.Data.Standby, l.UsedStartPermit = false, false, a.Serial
	case nodeplan.ActRewind:
		l.Data.RewoundForTerm, l.Data.ControlState, l.WrittenSerial = a.Term, "in archive recovery", 1
	case nodeplan.ActStop, nodeplan.ActKill, nodeplan.ActShutDown:
		if a.Role() == state.RoleStandby && !l.Server.Recovery {
			l.Data.ControlState = "in production"
		}
		l.Server, l.LoadedSerial, l.StartedSerial = pg.Server{State: pg.ServerStopped}, 0, 0
	case nodeplan.ActReload:
		l.LoadedSerial = l.WrittenSerial
	case nodeplan.ActSlots:
		l.Server.Slots = nil
		for _, name := range a.Slots {
			l.Server.Slots = append(l.Server.Slots, pg.Slot{Name: name})
		}
	case nodeplan.ActFinish:
		l.AppliedSerial = a.Serial
	case nodeplan.ActRetireData:
		l.Data = pg.DataDirectory{State: pg.DirAbsent}
	case nodeplan.ActDeleteReplaced:
		l.HasReplacedDataDir = false
	}
	return l
}

// The standbys may have renewed the lease after the voters have revoked it (S3).
func TestAPrimaryNeedsTheVotersBeforeItCommitsAlone(t *testing.T) {
	const quorum = "ANY 1 (ram_b)"
	for _, test := range []struct {
		loaded, assigned string
		want             bool
	}{{quorum, "", true}, {quorum, "ANY 1 (ram_c)", false}, {"", quorum, false}, {"", "", false}} {
		a := assigned(state.RolePrimary)
		a.Settings = map[string]string{"synchronous_standby_names": test.assigned}
		server := pg.Server{State: pg.ServerRunning, Settings: map[string]string{"synchronous_standby_names": test.loaded}}
		got := nodeplan.NeedsLease(a, nodeplan.HostState{Server: server}, nodeplan.Action{Kind: nodeplan.ActWrite})
		if got != test.want {
			t.Errorf("from %q to %q: got %t, want %t", test.loaded, test.assigned, got, test.want)
		}
	}
}

func TestAReplacedDirectoryIsKeptUntilTheStandbyHasCaughtUp(t *testing.T) {
	a, host := assigned(state.RoleStandby), hostWith(t, state.RoleStandby, "replaced-dir")
	a.Data.State = state.DataCatchingUp
	if got := actionLine(nodeplan.NextAction(a, host)); got != "" {
		t.Errorf("got %q, want no action", got)
	}
}
