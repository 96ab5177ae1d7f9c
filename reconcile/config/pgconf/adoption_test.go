package pgconf_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

func TestChangesToAnAdoptedServer(t *testing.T) {
	a := state.Assignment{
		Serial: 1, Node: "a",
		Duty: state.Primary{}.Duty(),
		Config: state.Config{
			Server:   state.Server{Version: 15},
			Settings: map[string]string{"shared_buffers": "256MB", "max_connections": "200", "wal_log_hints": "on", "work_mem": "8MB"},
			TLS:      state.TLSRequired,
		},
	}
	running := []pg.RunningSetting{
		{Name: "data_directory", Value: "/srv/main", Configured: true},
		{Name: "log_connections", Value: "on", Default: "off", Configured: true},
		{Name: "max_connections", Value: "200", Default: "100", Configured: true},
		{Name: "random_page_cost", Value: "4", Default: "4", Configured: true},
		{Name: "shared_buffers", Value: "128MB", Default: "16384", Configured: true},
		{Name: "ssl", Value: "off", Default: "off"},
		{Name: "wal_buffers", Value: "4MB", Default: "-1"},
		{Name: "wal_log_hints", Value: "off", Default: "off"},
		{Name: "work_mem", Value: "8192kB", Default: "4096", Configured: true},
	}
	want := []pgconf.ChangedSetting{
		{"log_connections", "on", "off"},
		{"shared_buffers", "128MB", "256MB"},
		{"ssl", "off", "on"},
		{"wal_log_hints", "off", "on"},
	}
	if diff := cmp.Diff(want, pgconf.Adopted(a, running)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestRulesThatAnAdoptedServerLoses(t *testing.T) {
	a := state.Assignment{
		Config: state.Config{
			HBA: []string{"local all postgres peer map=ramd", "host  all\tapp 10.0.0.0/8 scram-sha-256", "host all all samenet md5", "local app all ident map=staff"},
		},
	}
	running := []string{
		"local app all peer",      // PostgreSQL reports ident as peer
		"local all postgres peer", // the assignment adds the map for ramd
		"local all all peer",
		"host all app 10.0.0.0/8 scram-sha-256",
		"host all all samenet md",
	}
	if diff := cmp.Diff([]string{"local all all peer", "host all all samenet md"}, pgconf.LostRules(a, running)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestPlanShowsAccessRulesAndTheLogLocation(t *testing.T) {
	a := state.Assignment{
		Config: state.Config{
			HBA: []string{"local all all peer map=x", "host all postgres 10.0.0.1/32 scram-sha-256", "host all " + pg.OwnSuperuser + " 10.0.0.1/32 scram-sha-256"},
		},
	}
	want := []string{
		"pg_hba.conf gains rules for ram's roles, and the following rules for other roles: host all postgres 10.0.0.1/32 scram-sha-256",
		"the log continues in /s/postgresql.log, which only root can read, instead of /var/log/15.log",
		"adds a Unix socket for ramd to the existing ones",
	}
	found := pg.ExistingServer{HBA: []string{"local all all peer"}, Log: "/var/log/15.log", NextLog: "/s/postgresql.log"}
	if diff := cmp.Diff(want, pgconf.AdoptionEffects(a, found, false)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestPlanListsTheVariablesThatTheArchiveCommandLoses(t *testing.T) {
	a := state.Assignment{
		Config: state.Config{
			Settings: map[string]string{"archive_mode": "on", "archive_command": "wal-g wal-push %p"},
		},
	}
	found := pg.ExistingServer{
		Settings:    []pg.RunningSetting{{Name: "archive_command", Value: "wal-g wal-push %p"}, {Name: "archive_mode", Value: "on"}},
		Environment: []string{"HOME", "LC_ALL", "PATH", "PG_OOM_ADJUST_FILE", "WALG_S3_PREFIX"},
	}
	want := "archive_command loses the environment variables HOME, WALG_S3_PREFIX: if the command needs any of them, set them in the command"
	if got := pgconf.AdoptionEffects(a, found, false); got[0] != want {
		t.Errorf("effects = %q, want the lost variables first", got)
	}
}
