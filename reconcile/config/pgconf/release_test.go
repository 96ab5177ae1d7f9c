package pgconf_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestConfigurationOfAReleasedServer(t *testing.T) {
	const originalHBA = "# Administrators\nlocal   all  postgres  peer  # no password\nhost all \"app #2\" 10.0.0.0/8 md5\n"
	c := spec.NewCluster("shop")
	c.Postgres.Version = 15
	c.Postgres.HBA = []string{"local all postgres peer", `host all "app #2" 10.0.0.0/8 md5`}
	a := state.Assignment{
		Node: "b", Task: state.Release{Superuser: "postgres"}.Task(),
		Duty: state.Follow{Upstream: &state.Upstream{Node: "a", Host: "10.0.0.1", Port: 5432, Slot: "ram_b"}}.Duty(),
		Config: state.Config{
			Server: state.Server{Version: 15},
			HBA: append([]string{
				"host replication ram_replication 10.0.0.1/32 scram-sha-256", "host all,replication ram_superuser,ram_replication all reject",
			}, c.Postgres.HBA...),
		},
	}
	host := pgconf.ReleasedHost{
		Running: []pg.RunningSetting{
			{Name: "shared_buffers", Value: "128MB", Configured: true},
			{Name: "work_mem", Value: "8MB", Configured: true},
			{Name: "jit", Value: "on"},
			{Name: "ram.serial", Value: "7", Configured: true},
			{Name: "recovery_init_sync_method", Value: "syncfs", Configured: true}, // from ramd's command line
			{Name: "restart_after_crash", Value: "off", Configured: true},          // no ramd would start it again
			{Name: "cluster_name", Value: "shop", Configured: true},
			{Name: "synchronized_standby_slots", Value: "ram_b", Configured: true}, // consumers of logical slots would wait for it forever
		},
		OwnCertificate: "/run/server.pem", Passfile: "/data/standby.pgpass", SystemUser: "postgres",
		Original: &pgconf.OriginalFiles{Values: map[string]string{"shared_buffers": "16384", "work_mem": "4096", "jit": "off"}, HBA: originalHBA},
	}
	settings := func(text string) map[string]string {
		entries, err := pg.ParseConf(text)
		if err != nil {
			t.Fatal(err)
		}
		return pg.EffectiveConf(entries)
	}

	files := pgconf.ReleasedFilesFor(a, c, host)
	got := settings(files.Auto)
	if conninfo := got["primary_conninfo"]; !strings.Contains(conninfo, "standby_replication") || !strings.Contains(conninfo, "standby_b") {
		t.Errorf("primary_conninfo is %q", conninfo)
	}
	delete(got, "primary_conninfo")
	if diff := cmp.Diff(map[string]string{"work_mem": "8MB", "jit": "on", "wal_retrieve_retry_interval": "100ms", "primary_slot_name": "standby_b"}, got); diff != "" {
		t.Errorf("only settings that differ from the original files are set (-want +got):\n%s", diff)
	}
	if files.Main != "" || !strings.HasSuffix(files.HBA, originalHBA) || strings.Contains(files.HBA, "ram_") || !strings.Contains(files.HBA, "host replication standby_replication 10.0.0.1/32") {
		t.Errorf("the original files are not used again: %q, %q", files.Main, files.HBA)
	}

	host.Original = nil
	files = pgconf.ReleasedFilesFor(a, c, host)
	if diff := cmp.Diff(map[string]string{"shared_buffers": "128MB", "work_mem": "8MB", "logging_collector": "on", "wal_retrieve_retry_interval": "100ms"}, settings(files.Main)); diff != "" {
		t.Errorf("a server without original files has all settings in postgresql.conf (-want +got):\n%s", diff)
	}
	if strings.Contains(files.HBA, "ram_") || !strings.Contains(files.HBA, "host all \"app #2\" 10.0.0.0/8 md5\n") {
		t.Errorf("pg_hba.conf:\n%s", files.HBA)
	}
}

func TestStandbysOfReleasedServersKeepTLS(t *testing.T) {
	c := spec.NewCluster("shop")
	c.Postgres.Version = 15
	a := state.Assignment{
		Node: "b", Task: state.Release{Superuser: "postgres"}.Task(),
		Duty: state.Follow{Upstream: &state.Upstream{Node: "a", Host: "10.0.0.1", Port: 5432, Slot: "standby_b"}}.Duty(),
		Config: state.Config{
			Server: state.Server{Version: 15},
			HBA:    []string{"hostssl replication ram_replication 10.0.0.1/32 scram-sha-256"},
			TLS:    state.TLSRequired,
		},
	}
	for caFile, want := range map[string][]string{
		// The certificates that ramd issued are not renewed after a release.
		"":                {"sslmode=require", "channel_binding=require"},
		"/etc/ssl/ca.pem": {"sslmode=verify-full", "sslrootcert=/etc/ssl/ca.pem"},
	} {
		a.TLSCAFile = caFile
		files := pgconf.ReleasedFilesFor(a, c, pgconf.ReleasedHost{Passfile: "/data/standby.pgpass", SystemUser: "postgres"})
		for _, parameter := range want {
			if !strings.Contains(files.Auto, parameter) {
				t.Errorf("CA file %q: %s is missing from %s", caFile, parameter, files.Auto)
			}
		}
		if !strings.Contains(files.HBA, "hostssl replication standby_replication 10.0.0.1/32 scram-sha-256") {
			t.Errorf("standbys may connect without TLS:\n%s", files.HBA)
		}
	}
}

func TestReleasedServerRegainsSettingsThatASpecCannotHave(t *testing.T) {
	previous := &pgconf.OriginalFiles{
		Values: map[string]string{"recovery_target_timeline": "2"},
		Auto:   map[string]string{"restore_command": "fetch", "archive_mode": "on", "archive_command": "push", "recovery_target_name": "then", "jit": "off"},
	}
	for _, rule := range []struct {
		name           string
		assigned, want map[string]string
	}{
		{
			"the original archiver replaces ram's",
			map[string]string{"archive_mode": "always"},
			map[string]string{"restore_command": "fetch", "archive_mode": "on", "archive_command": "push", "recovery_target_timeline": "latest"},
		},
		{
			"a setting of the spec is kept even if the server does not show it",
			map[string]string{"archive_command": "other", "work_mem": "8MB"},
			map[string]string{"restore_command": "fetch", "archive_command": "other", "work_mem": "8MB", "recovery_target_timeline": "latest"},
		},
	} {
		t.Run(rule.name, func(t *testing.T) {
			a := state.Assignment{
				Node: "a", Task: state.Release{Superuser: "postgres"}.Task(),
				Duty:   state.Primary{}.Duty(),
				Config: state.Config{Settings: rule.assigned},
			}
			entries, err := pg.ParseConf(pgconf.ReleasedFilesFor(a, spec.NewCluster("shop"), pgconf.ReleasedHost{Original: previous}).Auto)
			if diff := cmp.Diff(rule.want, pg.EffectiveConf(entries)); err != nil || diff != "" {
				t.Errorf("%v (-want +got):\n%s", err, diff)
			}
		})
	}
}
