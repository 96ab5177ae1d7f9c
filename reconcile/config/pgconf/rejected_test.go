package pgconf_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
)

func TestRejectedSettingsKeepTheirLastWorkingValues(t *testing.T) {
	a := standbyAssignment()
	a.Server.Version, a.Restart = 15, 4
	a.Settings = map[string]string{"work_mem": "8MB", "shared_preload_libraries": "missing", "max_connections": "200", "port": "5433"}
	lastStarted := map[string]string{"max_connections": "100", "shared_buffers": "1GB", "port": "5432"}
	rejected := pgconf.RejectSettings(a, lastStarted, nil, "FATAL")
	written := func() map[string]string {
		t.Helper()
		entries, err := pg.ParseConf(pgconf.FilesFor(a, pgconf.HostValues{Rejected: rejected}).Managed)
		if err != nil {
			t.Fatal(err)
		}
		all := pg.EffectiveConf(entries)
		got := map[string]string{}
		for _, name := range []string{"work_mem", "shared_preload_libraries", "max_connections", "shared_buffers", "port"} {
			if v, ok := all[name]; ok {
				got[name] = v
			}
		}
		return got
	}
	want := map[string]string{"work_mem": "8MB", "max_connections": "100", "shared_buffers": "1GB", "port": "5433"}
	if diff := cmp.Diff(want, written()); diff != "" {
		t.Errorf("written settings (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"max_connections", "shared_buffers", "shared_preload_libraries"}, rejected.Names(15)); diff != "" {
		t.Error(diff)
	}

	a.Settings["work_mem"] = "9MB"
	if !rejected.AppliesTo(a) {
		t.Error("a change that needs no restart retries the rejected settings")
	}
	a.Restart = 5
	if rejected.AppliesTo(a) {
		t.Error("a requested restart does not retry the assigned settings")
	}
	a.Restart, a.Settings["shared_preload_libraries"] = 4, ""
	if rejected.AppliesTo(a) {
		t.Error("corrected settings are still rejected")
	}
	if diff := cmp.Diff(a.Settings, written()); diff != "" {
		t.Errorf("written settings after the correction (-want +got):\n%s", diff)
	}
}

func TestRejectedSettingsIncludeThoseOfLibrariesThatNeedARestart(t *testing.T) {
	a := standbyAssignment()
	a.Settings = map[string]string{"library.size": "9", "library.verbose": "on"}
	rejected := pgconf.RejectSettings(a, map[string]string{"library.slots": "2"}, []string{"library.size", "library.slots"}, "FATAL")
	if diff := cmp.Diff([]string{"library.size", "library.slots"}, rejected.Names(15)); diff != "" {
		t.Error(diff)
	}
	for _, step := range []struct {
		name, value string
		applies     bool
	}{
		{"library.verbose", "off", true}, {"library.size", "3", false}, {"library.size", "9", true}, {"library.slots", "2", false},
	} {
		a.Settings[step.name] = step.value
		if got := rejected.AppliesTo(a); got != step.applies {
			t.Errorf("%+v: got %t", step, got)
		}
	}
}

func TestWithoutKnownValuesTheAssignedOnesStay(t *testing.T) {
	a := standbyAssignment()
	rejected := pgconf.RejectSettings(a, nil, nil, "FATAL")
	if got, want := pgconf.FilesFor(a, pgconf.HostValues{Rejected: rejected}), pgconf.FilesFor(a, pgconf.HostValues{}); got != want {
		t.Errorf("files = %+v, want the assigned settings", got)
	}
	if report := rejected.Report(a); report == nil || len(report.Names) != 0 || report.Reason != "FATAL" {
		t.Errorf("report = %+v, want the reason FATAL and no names", report)
	}
}

func TestStartBlockers(t *testing.T) {
	running := pg.Server{State: pg.ServerRunning, Slots: make([]pg.Slot, 3)}
	withLogical := running
	withLogical.LogicalSlots = []pg.Slot{{Name: "warehouse"}}
	prepared := running
	prepared.Transactions.Prepared = 2
	stopped := withLogical
	stopped.State = pg.ServerStopped
	for _, test := range []struct {
		name     string
		server   pg.Server
		settings map[string]string
		major    int
		want     int
	}{
		{"wal_level without logical slots", running, map[string]string{"wal_level": "replica"}, 15, 0},
		{"wal_level too low for logical slots", withLogical, map[string]string{"wal_level": "Replica"}, 15, 1},
		{"wal_level high enough for logical slots", withLogical, map[string]string{"wal_level": "logical"}, 15, 0},
		{"wal_level is raised automatically", withLogical, map[string]string{"wal_level": "replica"}, 19, 0},
		{"as many slots as allowed", withLogical, map[string]string{"max_replication_slots": "4"}, 15, 0},
		{"more slots than allowed", withLogical, map[string]string{"max_replication_slots": "3"}, 15, 1},
		{"prepared transactions and the default", prepared, nil, 15, 1},
		{"as many prepared transactions as allowed", prepared, map[string]string{"max_prepared_transactions": "2"}, 15, 0},
		{"a stopped server is not checked", stopped, map[string]string{"wal_level": "replica"}, 15, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := pgconf.StartBlockers(test.settings, test.server, test.major); len(got) != test.want {
				t.Errorf("unexpected number of blockers: %q", got)
			}
		})
	}
}
