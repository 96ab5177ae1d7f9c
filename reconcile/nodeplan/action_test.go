package nodeplan_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// The assignment of these tests has serial 5, system identifier 7, generation 2 and the slots ram_b and ram_c. Keywords
// describe how a host deviates from it.
func assigned(role state.Role) state.Assignment {
	a := state.Assignment{
		Serial: 5, Node: "a", Role: role, Term: 2, SystemID: 7, Generation: 2, Restart: 3, StartPermit: 5,
		Server: state.Server{Version: 15}, Slots: []string{"ram_b", "ram_c"},
	}
	switch role {
	case state.RoleStandby:
		a.Upstream = &state.Upstream{Node: "b"}
	case "frozen":
		a.Role = state.RoleStandby
	case "stopping":
		a.Role, a.ShutDownCleanly = state.RoleStandby, true
	case "restored-primary":
		a.Role, a.Restore = state.RolePrimary, &state.RestoreSource{Repository: "main", Backup: "x"}
	case "restored-standby":
		a.Role, a.Upstream, a.Restore = state.RoleStandby, &state.Upstream{Node: "b"}, &state.RestoreSource{Repository: "main", Backup: "x"}
	case "existing":
		a.Role, a.SystemID, a.Adoption = state.RolePrimary, 0, &state.Adoption{SystemID: 7, Superuser: "postgres"}
	case "making-way":
		a.Role, a.SystemID, a.StartPermit, a.Restart = state.RolePrimary, 0, 0, 0
		a.Adoption = &state.Adoption{SystemID: 7, Superuser: "postgres", SwitchoverTo: "b"}
	case "existing-standby":
		a.Role, a.SystemID, a.Adoption = state.RoleStandby, 0, &state.Adoption{SystemID: 7, Superuser: "postgres", KeepUpstreamTerm: 2}
		a.Upstream = &state.Upstream{Node: "b"}
	case "taken-over":
		a.Role, a.Adoption = state.RolePrimary, &state.Adoption{SystemID: 7, Superuser: "postgres"}
	case "taken-over-standby":
		a.Role, a.Upstream, a.Adoption = state.RoleStandby, &state.Upstream{Node: "b"}, &state.Adoption{SystemID: 7, Superuser: "postgres"}
	case "taken-over-restored":
		a.Role, a.Restore, a.Adoption = state.RolePrimary, &state.RestoreSource{Repository: "main", Backup: "x"}, &state.Adoption{SystemID: 7, Superuser: "postgres"}
	case "rewound":
		a.Role, a.Upstream, a.Rewind = state.RoleStandby, &state.Upstream{Node: "b"}, true
	}
	return a
}

// hostWith returns a host that matches its assignment, except for the deviations that the keywords describe.
func hostWith(t *testing.T, role state.Role, words string) nodeplan.HostState {
	t.Helper()
	primary := role == state.RolePrimary || role == state.RoleRetired || role == "existing" || role == "making-way" || role == "taken-over" || role == "taken-over-restored"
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
	case "other-system":
		l.Data.SystemID = 8
	case "other-version":
		l.Data.Version = 14
	case "outside":
		l.Data.Generation, l.Server.Guarded = 0, false
	case "did-not-start":
		l.AdoptionFailed = "no memory"
	case "unarchived":
		l.Unarchived = true
	case "given-back":
		l.AdoptionFailed, l.RolledBack = "no memory", true
	case "manager-ended":
		l.ManagerReturns = true
	case "older-copy":
		l.Data.Generation = 1
	case "stopped", "starting", "stopping", "hung":
		l.Server = pg.Server{State: pg.ServerState(word), Guarded: word != "stopped"}
		l.LoadedSerial, l.StartedSerial = 0, 0
	case "awaits":
		l.Server.AwaitedWAL = 1
	case "unguarded":
		l.Server.Guarded = false
	case "writable":
		l.Server.Recovery = false
		if l.Data.Standby { // the end of recovery removes standby.signal
			l.Data.Standby, l.Drift = false, append(l.Drift, state.Drift{Name: "standby.signal"})
		}
	case "recovering":
		l.Server.Recovery, l.Data.Standby = true, true
	case "refuses":
		l.Refusal, l.LoadedSerial, l.AppliedSerial = "role missing", 0, 0
		l.Server = pg.Server{State: pg.ServerRunning, Guarded: true}
	case "other-sync":
		l.Server.Settings = map[string]string{"synchronous_standby_names": "ANY 1 (other)"}
	case "promoting":
		l.Promoting = true
	case "launched":
		l.UsedStartPermit = 5
	case "was-primary":
		l.Data.ControlState = "in production"
	case "by-hand":
		l.ManuallyPromoted = &pg.DivergedWAL{Timeline: 2, From: 0x3000000, To: 0x3000400, Transactions: 1}
	case "rewound":
		l.Data.RewoundForTerm = 2
	case "rewinding":
		l.Data.Rewinding = true
	case "unwritten":
		l.WrittenSerial, l.LoadedSerial, l.AppliedSerial = 4, 4, 4
	case "unloaded":
		l.LoadedSerial, l.AppliedSerial = 4, 4
	case "unsettled":
		l.AppliedSerial = 4
	case "drift":
		l.Drift = []state.Drift{{Name: "work_mem"}}
	case "started-before":
		l.StartedSerial = 2
	case "no-space":
		l.NoSpace = "the disk with WAL"
	case "aside":
		l.HasReplacedDataDir = true
	case "idle":
		l.Server.Receiver = nil
	case "no-slots":
		l.Server.Slots = nil
	case "lost-slot":
		l.Server.Slots[1].WALStatus = "lost"
	case "left-slot":
		l.Server.Slots = append(l.Server.Slots, pg.Slot{Name: "ram_gone"})
	case "strange-slot":
		l.Server.Slots = append(l.Server.Slots, pg.Slot{Name: "theirs", WALStatus: "lost"})
	default:
		t.Fatalf("no word %q", word)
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
		{"nothing when all is as assigned", "primary", "", ""},
		{"nothing on a standby that streams", "standby", "", ""},
		{"nothing while the server starts", "standby", "starting", ""},
		{"nothing while the server stops", "primary", "stopping", ""},
		{"to tell a standby that is not consistent yet of its new upstream", "standby", "unwritten starting", "write"},
		{"not to take the old one from it before there is a new one", "frozen", "unwritten starting", ""},

		{"never initdb where the cluster has data", "primary", "absent stopped", "fail: the data directory of the primary is missing: restore it, or make another node the primary (ramctrl failover)"},
		{"a primary from a backup", "restored-primary", "absent stopped", "restore"},
		{"a primary from a backup in the place of older data, which it stops to use", "restored-primary", "older-copy", "stop"},
		{"a primary from a backup in the place of older data", "restored-primary", "older-copy stopped", "restore"},
		{"no second restore when a primary's data are lost", "restored-primary", "absent stopped launched", "fail: the data directory of the primary is missing: restore it, or make another node the primary (ramctrl failover)"},
		{"a standby from a backup", "restored-standby", "absent stopped", "restore"},
		{"a copy where a standby has none", "standby", "absent stopped", "clone"},
		{"a copy where the leader wants a newer one", "standby", "older-copy stopped", "clone"},
		{"to stop before the data is replaced", "standby", "older-copy", "stop"},
		{"never to touch what is not PostgreSQL's", "standby", "foreign stopped", "fail: the data directory is not empty and is not a PostgreSQL data directory: empty it, or choose another data_dir"},
		{"never to touch another cluster's data", "standby", "other-system stopped", "fail: the data directory belongs to another PostgreSQL cluster (system identifier 8, this cluster has 7): move it away"},
		{"never to touch another cluster's server", "primary", "other-system", "fail: the data directory belongs to another PostgreSQL cluster (system identifier 8, this cluster has 7): move it away"},
		{"never to start another major version", "primary", "other-version stopped", "fail: the data directory was created by PostgreSQL 14, but the spec has version 15: move it away, or correct postgres.version"},

		{"to write before the start", "primary", "unwritten stopped", "write"},
		{"to put drift right before the start", "standby", "drift stopped", "write"},
		{"to start what is stopped", "primary", "stopped", "start"},
		{"not to start a standby again and again on a full disk", "standby", "no-space stopped", "fail: no space is left on the disk with WAL: free some, and PostgreSQL starts automatically"},
		{"not to begin a rewind that has no space", "standby", "no-space was-primary stopped", "fail: no space is left on the disk with WAL: free some, and PostgreSQL starts automatically"},
		{"to start a standby on a full disk when a failover needs it", "frozen", "no-space stopped", "start"},
		{"to start the primary on a full disk", "primary", "no-space stopped", "start"},
		{"to tell that a server hangs", "primary", "hung", "fail: PostgreSQL accepts connections but does not respond: check its log and the host's disk"},

		{"to stop what the guard does not watch", "primary", "unguarded", "stop"},
		{"to kill a standby that takes writes", "standby", "writable", "kill"},
		{"to kill what would take writes when it is up", "standby", "writable starting", "kill"},
		{"to kill what hangs and would take writes", "frozen", "writable hung", "kill"},
		{"to promote the standby that was chosen", "primary", "recovering", "promote"},
		{"to write before it promotes", "primary", "recovering unwritten other-sync", "write"},
		{"to load its sync set before it promotes", "primary", "recovering unloaded other-sync", "reload"},
		{"to start a chosen standby that is down", "primary", "recovering stopped", "start"},
		{"not to start again by itself a primary that has ended", "primary", "launched stopped", ""},

		{"to write a promise down before it is given", "frozen", "unwritten", "write"},
		{"to disconnect for a promise", "frozen", "unloaded", "detach"},
		{"to load what keeps it disconnected also later", "frozen", "unloaded", "detach"},
		{"to start a standby so that it can promise", "frozen", "stopped", "start"},
		{"no new copy while nobody is primary", "frozen", "absent stopped", ""},
		{"to promise with the copy that is there", "frozen", "older-copy", ""},
		{"to kill a primary of an earlier term", "frozen", "writable", "kill"},
		{"never to start a former primary's data without an upstream", "frozen", "was-primary stopped", ""},
		{"to kill a standby that was told to be the primary of an earlier term", "frozen", "promoting unwritten", "kill"},
		{"to have a former primary stop in order for a switchover", "stopping", "writable", "shut-down"},

		{"to rewind a former primary's data before they follow", "standby", "was-primary stopped", "rewind"},
		{"to kill what was promoted manually too", "standby", "writable was-primary by-hand", "kill"},
		{"not to rewind by itself what was written there", "standby", "was-primary by-hand stopped", "fail: " + state.DescribeManualPromotion("a", "b", pg.DivergedWAL{Timeline: 2, From: 0x3000000, To: 0x3000400, Transactions: 1})},
		{"to copy it anew when an operator has given that up", "standby", "was-primary by-hand older-copy stopped", "clone"},
		{"nothing with it while nobody is primary", "frozen", "was-primary by-hand stopped", ""},
		{"to start former primary's data that are rewound", "standby", "was-primary rewound stopped", "start"},
		{"to stop a standby that is ahead", "rewound", "", "stop"},
		{"to rewind a standby that is ahead", "rewound", "stopped", "rewind"},
		{"nothing for a standby that is rewound", "rewound", "rewound", ""},
		{"not to start what a rewind has left half done", "standby", "rewinding stopped", "fail: pg_rewind was interrupted, which leaves the data unusable: ramd re-clones the node"},
		{"to stop a hung server that the guard does not watch", "primary", "hung unguarded", "stop"},
		{"to write a new assignment", "standby", "unwritten", "write"},
		{"to leave drift for the leader to record while the server runs", "standby", "drift", ""},
		{"to load what is written", "standby", "unloaded", "reload"},
		{"to stop for a restart that was asked for", "primary", "started-before", "stop"},
		{"to load before it restarts", "primary", "unloaded started-before", "reload"},

		{"to write unseen what may let ramd in again", "standby", "refuses unwritten", "write"},
		{"to put drift right that may keep ramd out", "primary", "refuses drift", "write"},
		{"to load again what may let ramd in", "primary", "refuses", "reload"},
		{"to restart, when asked, what keeps ramd out", "standby", "refuses started-before", "stop"},
		{"to kill unseen what the control file calls a primary", "standby", "refuses was-primary", "kill"},
		{"to shut down unseen in order for a switchover", "stopping", "refuses was-primary", "shut-down"},

		{"to create slots", "primary", "unsettled no-slots", "slots +ram_b +ram_c"},
		{"to create slots on a standby too", "standby", "unsettled no-slots", "slots +ram_b +ram_c"},
		{"to make a lost slot again", "primary", "unsettled lost-slot", "slots +ram_c -ram_c"},
		{"to drop the slot of a node that left", "primary", "unsettled left-slot", "slots -ram_gone"},
		{"to leave slots alone that are not ram's", "primary", "unsettled strange-slot", "finish"},
		{"to settle when the slots are right", "primary", "unsettled", "finish"},

		{"to keep the old copy until the new one streams", "standby", "aside idle", ""},
		{"to drop the old copy when the new one streams", "standby", "aside", "delete-replaced"},

		{"to stop a retired server", "retired", "", "stop"},
		{"to put a retired node's data aside", "retired", "stopped", "retire-data"},
		{"nothing when a retired node has no data", "retired", "absent stopped", ""},
		{"never to put another cluster's data aside", "retired", "other-system stopped", ""},
		{"never to stop another cluster's server", "retired", "other-system", ""},
		{"nothing without a role", "", "stopped", ""},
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

func TestTheFirstPrimaryIsInitialisedOnce(t *testing.T) {
	a := assigned(state.RolePrimary)
	a.SystemID, a.Generation = 0, 1
	for _, rule := range []struct{ host, act string }{
		{"absent stopped", "init"},
		{"stopped", "start"},
		{"foreign stopped", "fail"},
	} {
		l := hostWith(t, a.Role, rule.host)
		if l.Data.State == pg.DirCluster {
			l.Data.Generation = 1
		}
		if got := nodeplan.NextAction(a, l); string(got.Kind) != rule.act {
			t.Errorf("%s: got %q, want %q", rule.host, got.Kind, rule.act)
		}
	}
	l := hostWith(t, a.Role, "stopped")
	l.Data.Generation = 0
	if got := nodeplan.NextAction(a, l); got.Kind != nodeplan.ActFail || !strings.Contains(got.Reason, "already holds") {
		t.Errorf("a foreign data directory: got %q (%s)", got.Kind, got.Reason)
	}
}

// Whatever a host looks like, its agent has nothing left to do after a few actions: no action
// leads back to a state in which it is the next action.
func TestActionsConverge(t *testing.T) {
	words := []string{
		"", "absent", "older-copy", "stopped", "unguarded", "writable", "unwritten", "unloaded", "unsettled",
		"drift", "started-before", "aside", "idle", "no-slots", "lost-slot", "left-slot", "launched", "was-primary",
	}
	for _, role := range []state.Role{state.RolePrimary, state.RoleStandby, state.RoleRetired, "frozen", "stopping", "rewound"} {
		for i, one := range words {
			for _, two := range words[i:] {
				host := one + " " + two
				if strings.Contains(host, "stopped") && strings.Contains(host, "slot") || host == "no-slots lost-slot" {
					continue // a stopped server has no slots to lose
				}
				restEventually(t, role, host)
			}
		}
	}
}

func restEventually(t *testing.T, role state.Role, host string) {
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
	t.Errorf("%s %q: %s", role, host, fmt.Sprint(acts))
}

// after returns the host as it is when the action is done.
func after(a state.Assignment, l nodeplan.HostState, act nodeplan.Action) nodeplan.HostState {
	switch act.Kind {
	case nodeplan.ActClone:
		l.Data = pg.DataDirectory{State: pg.DirCluster, Version: 15, SystemID: a.SystemID, Generation: a.Generation}
		l.WrittenSerial, l.HasReplacedDataDir = 1, true
	case nodeplan.ActWrite:
		l.WrittenSerial, l.Drift = a.Serial, nil
		l.Data.Standby = l.Data.Standby || a.Role == state.RoleStandby
	case nodeplan.ActStart:
		l.Server = pg.Server{State: pg.ServerRunning, Guarded: true, Recovery: l.Data.Standby}
		l.LoadedSerial, l.StartedSerial = l.WrittenSerial, a.Serial
		if a.Role == state.RolePrimary {
			l.UsedStartPermit = a.Serial
		}
	case nodeplan.ActDetach:
		l.Server.Receiver, l.AppliedSerial = nil, a.Serial
	case nodeplan.ActPromote:
		l.Server.Recovery, l.Data.Standby, l.UsedStartPermit = false, false, a.Serial
	case nodeplan.ActRewind:
		l.Data.RewoundForTerm, l.Data.ControlState, l.WrittenSerial = a.Term, "in archive recovery", 1
	case nodeplan.ActStop, nodeplan.ActKill, nodeplan.ActShutDown:
		if a.Role == state.RoleStandby && !l.Server.Recovery {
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
