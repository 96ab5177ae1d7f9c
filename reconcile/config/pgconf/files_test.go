package pgconf_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

func standbyAssignment() state.Assignment {
	return state.Assignment{
		Serial: 4, Node: "b", Term: 1,
		Duty: state.Follow{Upstream: &state.Upstream{Node: "a", Host: "10.0.0.1", Port: 5433, Slot: "ram_b"}}.Duty(),
		Config: state.Config{
			Settings: map[string]string{"work_mem": "4MB", "max_connections": "100"},
			HBA:      []string{"local all all scram-sha-256"},
		},
	}
}

func TestFilesIdentifyTheirAssignment(t *testing.T) {
	a := standbyAssignment()
	files := pgconf.FilesFor(a, pgconf.HostValues{Passfile: "/p"})
	if got := pgconf.WrittenSerial(files); got != 4 {
		t.Errorf("WrittenSerial = %d, want 4", got)
	}
	entries, err := pg.ParseConf(files.Managed)
	if err != nil {
		t.Fatal(err)
	}
	got := pg.EffectiveConf(entries)
	info, err := pg.ParseConninfo(got["primary_conninfo"])
	if err != nil {
		t.Fatal(err)
	}
	if info["host"] != "10.0.0.1" || info["port"] != "5433" || info["application_name"] != "ram_b" || info["passfile"] != "/p" {
		t.Errorf("primary_conninfo %v", info)
	}
	if strings.Contains(got["primary_conninfo"], "password=") {
		t.Error("a password is in the configuration")
	}
	if got["primary_slot_name"] != "ram_b" || got["work_mem"] != "4MB" || !files.Standby {
		t.Errorf("settings %v, standby.signal %v; want slot ram_b, work_mem 4MB and standby.signal", got, files.Standby)
	}
	a.Duty = state.Primary{}.Duty()
	files = pgconf.FilesFor(a, pgconf.HostValues{})
	if files.Standby || strings.Contains(files.Managed, "primary_conninfo") {
		t.Errorf("a primary is configured as a standby: %+v", files)
	}
	if pgconf.WrittenSerial(pg.ConfigFiles{Managed: "work_mem = '4MB'\n"}) != 0 {
		t.Error("a file that ramd did not write has a serial")
	}
}

func TestOnlyPeersNeedNoPassword(t *testing.T) {
	a := standbyAssignment()
	files := pgconf.FilesFor(a, pgconf.HostValues{PeerAuthUsers: []string{"root", "db owner"}})
	if !strings.Contains(files.HBA, "\nlocal all postgres peer map=ramd\nlocal all ram_superuser peer map=ramd\nlocal all all scram-sha-256\n") ||
		!strings.HasSuffix(files.Ident, "\nramd \"root\" postgres\nramd \"db owner\" postgres\nramd \"root\" ram_superuser\nramd \"db owner\" ram_superuser\n") {
		t.Errorf("want peer rules and mappings for both users, got:\n%s%s", files.HBA, files.Ident)
	}
	if files = pgconf.FilesFor(a, pgconf.HostValues{}); strings.Contains(files.HBA, "peer") {
		t.Errorf("a peer rule exists without a peer:\n%s", files.HBA)
	}
}

func TestOutdatedFilesAreNotDrift(t *testing.T) {
	a, host := standbyAssignment(), pgconf.HostValues{PeerAuthUsers: []string{"root"}}
	files := pgconf.FilesFor(a, host)
	if pgconf.Outdated(a, host, files) {
		t.Error("current files are reported as outdated")
	}
	host.RequireSCRAM = true // libpq was upgraded
	if drift, _ := pgconf.FindDrift(a, host, files); !pgconf.Outdated(a, host, files) || len(drift) > 0 {
		t.Errorf("the files from before an upgrade of libpq are reported as drift: %+v", drift)
	}
	if now := pgconf.FilesFor(a, host); !strings.Contains(now.Managed, "require_auth=scram-sha-256") || pgconf.Outdated(a, host, now) {
		t.Errorf("standbys may send their password: %s", now.Managed)
	}
	files.HBA += "local all all trust\n"
	if drift, _ := pgconf.FindDrift(a, host, files); pgconf.Outdated(a, host, files) || len(drift) == 0 {
		t.Error("edited files are reported as outdated")
	}
}

func TestTheLoginTimeoutIsShortUnlessTheSpecHasOne(t *testing.T) {
	byDefault, chosen := map[string]string{}, map[string]string{"authentication_timeout": "2min"}
	pgconf.SetLoginTimeout(byDefault)
	pgconf.SetLoginTimeout(chosen)
	if byDefault["authentication_timeout"] != "10s" || chosen["authentication_timeout"] != "2min" {
		t.Error(byDefault, chosen)
	}
}

func TestDriftIsAManualChange(t *testing.T) {
	a := standbyAssignment()
	for _, rule := range []struct {
		name string
		edit func(*pg.ConfigFiles)
		want []state.Drift
	}{
		{"nothing", func(*pg.ConfigFiles) {}, nil},
		{
			"ALTER SYSTEM", func(f *pg.ConfigFiles) { f.Auto += "work_mem = '1GB'\n" },
			[]state.Drift{{Path: "postgres.parameters.work_mem", Where: "ALTER SYSTEM", Name: "work_mem", Have: "1GB", Want: "4MB"}},
		},
		{
			"ALTER SYSTEM of a secret", func(f *pg.ConfigFiles) {
				f.Auto += "primary_conninfo = 'host=x password=hunter2'\nmy.token = 'hunter2'\n"
			},
			[]state.Drift{
				{Path: "postgres.parameters.my.token", Where: "ALTER SYSTEM", Name: "my.token", Have: "(sensitive)"},
				{Path: "postgres.parameters.primary_conninfo", Where: "ALTER SYSTEM", Name: "primary_conninfo", Have: "(sensitive)"},
			},
		},
		{"ALTER SYSTEM that was reset", func(f *pg.ConfigFiles) { f.Auto += "# a comment\n" }, nil},
		{
			"an edited setting", func(f *pg.ConfigFiles) { f.Managed = strings.Replace(f.Managed, "4MB", "8MB", 1) },
			[]state.Drift{{Path: "postgres.parameters.work_mem", Where: "ram.conf", Name: "work_mem", Have: "8MB", Want: "4MB"}},
		},
		{
			"an edited comment", func(f *pg.ConfigFiles) { f.Managed += "# hello\n" },
			[]state.Drift{{Where: "file", Name: "ram.conf", Have: "edited", Want: "as written by ramd"}},
		},
		{
			"postgresql.conf", func(f *pg.ConfigFiles) { f.Main = "" },
			[]state.Drift{{Where: "file", Name: "postgresql.conf", Have: "edited", Want: "as written by ramd"}},
		},
		{
			"pg_hba.conf", func(f *pg.ConfigFiles) { f.HBA += "host all all all trust\n" },
			[]state.Drift{{Path: "postgres.hba", Where: "pg_hba.conf", Name: "line 3", Have: "host all all all trust"}},
		},
		{
			"pg_ident.conf", func(f *pg.ConfigFiles) { f.Ident += "ramd nobody postgres\n" },
			[]state.Drift{{Path: "postgres.ident", Where: "pg_ident.conf", Name: "line 2", Have: "ramd nobody postgres"}},
		},
		{
			"standby.signal", func(f *pg.ConfigFiles) { f.Standby = false },
			[]state.Drift{{Where: "file", Name: "standby.signal", Have: "absent", Want: "present"}},
		},
	} {
		t.Run(rule.name, func(t *testing.T) {
			files := pgconf.FilesFor(a, pgconf.HostValues{})
			rule.edit(&files)
			got, _ := pgconf.FindDrift(a, pgconf.HostValues{}, files)
			if diff := cmp.Diff(rule.want, got); diff != "" {
				t.Error(diff)
			}
		})
	}
	broken := pgconf.FilesFor(a, pgconf.HostValues{})
	broken.Managed += "what is this\n"
	if got, _ := pgconf.FindDrift(a, pgconf.HostValues{}, broken); len(got) != 1 || got[0].Name != "syntax" {
		t.Errorf("a file that cannot be read: %+v", got)
	}
}

func TestIdentMapsOfTheSpecFollowThoseOfRamd(t *testing.T) {
	a := standbyAssignment()
	a.Ident = []string{"admins ann postgres"}
	files := pgconf.FilesFor(a, pgconf.HostValues{PeerAuthUsers: []string{"root"}})
	want := "ramd \"root\" postgres\nramd \"root\" ram_superuser\nadmins ann postgres\n"
	if !strings.HasSuffix(files.Ident, want) {
		t.Errorf("pg_ident.conf does not end with ramd's maps followed by the spec's:\n%s", files.Ident)
	}
}

func TestApplyDelayIsSuspendedWhileReplayMustFinish(t *testing.T) {
	a := standbyAssignment()
	a.Settings["recovery_min_apply_delay"] = "1h"
	for _, finish := range []bool{false, true} {
		a.Duty.Follow.FinishReplay = finish
		if delayed := strings.Contains(pgconf.FilesFor(a, pgconf.HostValues{}).Managed, "apply_delay"); delayed == finish {
			t.Errorf("FinishReplay is %v, and the delay is set: %v", finish, delayed)
		}
	}
}

func TestAnUpgradeAddsTheCopyCheckWithoutDriftOrARestart(t *testing.T) {
	for version, isAdded := range map[int]bool{13: false, 14: true} {
		a := standbyAssignment()
		a.Server.Version = version
		old := pgconf.FilesFor(a, pgconf.HostValues{DataDir: "/data"})
		host := pgconf.HostValues{DataDir: "/data", AddsCopyCheck: true}
		drift, _ := pgconf.FindDrift(a, host, old)
		if got := pgconf.Outdated(a, host, old); got != isAdded || len(drift) > 0 {
			t.Errorf("version %d: outdated is %t with the drift %v, want %t and none", version, got, drift, isAdded)
		}
	}
}

func TestAStandbyRequestsASenderTimeoutUnlessTheSpecHasOne(t *testing.T) {
	const want = "-c wal_sender_timeout=10s -c tcp_user_timeout=20s"
	a := standbyAssignment()
	if conf := pgconf.FilesFor(a, pgconf.HostValues{}).Managed; !strings.Contains(conf, want) {
		t.Errorf("the connection has no timeout:\n%s", conf)
	}
	a.Settings["wal_sender_timeout"] = "5min"
	if conf := pgconf.FilesFor(a, pgconf.HostValues{}).Managed; strings.Contains(conf, "-c wal_sender_timeout") {
		t.Errorf("the connection overrides the spec:\n%s", conf)
	}
}

func TestAStandbyMakesAShutdownWaitWhateverTheSpecSets(t *testing.T) {
	const option = "-c wal_sender_shutdown_timeout=-1"
	for version, want := range map[int]bool{18: false, 19: true, 20: true} {
		a := standbyAssignment()
		a.Server.Version = version
		a.Settings["wal_sender_timeout"], a.Settings["tcp_user_timeout"] = "5min", "0"
		host := pgconf.HostValues{AwaitsLastWAL: true}
		if conf := pgconf.FilesFor(a, host).Managed; strings.Contains(conf, option) != want {
			t.Errorf("version %d: the connection has the option: %t, want %t\n%s", version, !want, want, conf)
		}
		old := pgconf.FilesFor(a, pgconf.HostValues{})
		drift, _ := pgconf.FindDrift(a, host, old)
		if got := pgconf.Outdated(a, host, old); got != want || len(drift) > 0 {
			t.Errorf("version %d: the files of ram 0.3 are outdated: %t, with the drift %v; want %t and none", version, got, drift, want)
		}
	}
}

func TestOnlyAStandbyExitsAfterTheCrashOfAProcess(t *testing.T) {
	const line = "restart_after_crash = 'off'"
	host := pgconf.HostValues{StandbyExitsAtCrash: true}
	primary := standbyAssignment()
	primary.Duty = state.Primary{}.Duty()
	if conf := pgconf.FilesFor(primary, host).Managed; strings.Contains(conf, line) {
		t.Errorf("a primary has %s:\n%s", line, conf)
	}
	a := standbyAssignment()
	a.Settings["restart_after_crash"] = "on"
	if conf := pgconf.FilesFor(a, host).Managed; !strings.Contains(conf, line) {
		t.Errorf("a standby lacks %s:\n%s", line, conf)
	}
	old := pgconf.FilesFor(a, pgconf.HostValues{})
	drift, _ := pgconf.FindDrift(a, host, old)
	if outdated := pgconf.Outdated(a, host, old); !outdated || len(drift) > 0 {
		t.Errorf("the files of ram 0.3 are outdated: %t, with the drift %v; want true and none", outdated, drift)
	}
}
