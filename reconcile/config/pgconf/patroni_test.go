package pgconf_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestConfigurationForPatroni(t *testing.T) {
	c := spec.NewCluster("shop")
	c.Postgres.Version, c.ReleaseTo = 15, spec.ReleaseToPatroni
	c.Replication = spec.Replication{Mode: spec.ModeQuorum, SyncStandbys: 1, OnStandbyLoss: spec.OnStandbyLossDegrade}
	c.Slots = []spec.Slot{{Name: "cdc", Plugin: "pgoutput", Database: "shop"}}
	c.Nodes = []spec.Node{{Name: "a", Host: "10.0.0.1", Priority: 100, Ports: spec.Ports{Postgres: 5433}, Parameters: map[string]string{"Work_Mem": "8MB"}}, {Name: "b", Priority: 100}}
	a := state.Assignment{
		Node: "a", Task: state.Release{Superuser: "admin"}.Task(),
		Duty: state.Primary{}.Duty(),
		Config: state.Config{
			Server:   state.Server{Version: 15},
			Settings: map[string]string{pgconf.SyncNamesSetting: `ANY 1 ("b","standby_b")`},
			HBA:      []string{"host replication ram_replication 10.0.0.2/32 scram-sha-256"},
		},
	}
	files := pgconf.ReleasedFilesFor(a, c, pgconf.ReleasedHost{
		Running: []pg.RunningSetting{
			{Name: "listen_addresses", Value: "localhost, 10.0.0.1", Configured: true},
			{Name: "port", Value: "5433", Configured: true},
			{Name: "max_connections", Value: "130"}, // otherwise Patroni would apply its own default
			{Name: "work_mem", Value: "8MB", Configured: true},
			{Name: "shared_buffers", Value: "1GB", Configured: true},
			{Name: "log_directory", Value: "/data/log", Configured: true},
		},
		SystemUser:     "postgres",
		OwnCertificate: "/run/server.pem",
		Patroni:        pgconf.PatroniHost{DataDir: "/data", BinDir: "/usr/bin", Password: `"quoted": x`, Slots: []string{"barman"}},
	})

	got := map[string]any{}
	if err := yaml.Unmarshal([]byte(files.Patroni), &got); err != nil {
		t.Fatalf("%v\n%s", err, files.Patroni)
	}
	type m = map[string]any
	login := m{"username": "standby_replication", "password": `"quoted": x`}
	want := m{
		"scope": "shop", "name": "a", "etcd3": m{"hosts": "ETCD"},
		"restapi": m{"listen": "10.0.0.1:8008", "connect_address": "10.0.0.1:8008"},
		"bootstrap": m{"dcs": m{
			"pause": true, "ttl": 30, "loop_wait": 10, "retry_timeout": 10,
			"synchronous_mode": true, "synchronous_mode_strict": true, "synchronous_node_count": 1,
			"slots":        m{"cdc": m{"type": "logical", "database": "shop", "plugin": "pgoutput"}},
			"ignore_slots": []any{m{"name": "barman"}},
			"postgresql":   m{"use_slots": true, "use_pg_rewind": true, "parameters": m{"max_connections": "130", "shared_buffers": "1GB", "wal_keep_size": "128MB", "logging_collector": "on"}},
		}},
		"postgresql": m{
			"listen": "localhost, 10.0.0.1:5433", "connect_address": "10.0.0.1:5433", "data_dir": "/data", "bin_dir": "/usr/bin",
			"use_unix_socket": true, "use_unix_socket_repl": true, "parameters": m{"work_mem": "8MB", "log_directory": "/data/log"},
			"authentication": m{"superuser": m{"username": "admin"}, "replication": login, "rewind": login},
		},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if strings.Contains(files.Base, pgconf.SyncNamesSetting) || !strings.Contains(files.Base, "shared_buffers = '1GB'") || !strings.Contains(files.Main, "standby_b") {
		t.Errorf("Patroni could not end synchronous replication, or a setting is missing:\n%s\n%s", files.Base, files.Main)
	}
	for _, line := range []string{"local replication standby_replication scram-sha-256\n", "host replication,postgres standby_replication 10.0.0.2/32 scram-sha-256\n", "local all admin peer map=superuser\n"} {
		if !strings.Contains(files.HBA, line) {
			t.Errorf("pg_hba.conf has no %s%s", line, files.HBA)
		}
	}
}

func TestStandbysReleasedToPatroniUseItsNames(t *testing.T) {
	c := spec.NewCluster("shop")
	for _, want := range [][3]string{{spec.ReleaseToPatroni, "db-1", "db_1"}, {spec.ReleaseToService, "standby_db_1", "standby_db_1"}} {
		c.ReleaseTo = want[0]
		if application, slot := pgconf.ReleasedNames(c, "db-1"); application != want[1] || slot != want[2] {
			t.Errorf("%s: application_name %s, slot %s", want[0], application, slot)
		}
	}
}

// Patroni applies the shared parameters to every node, so those of a larger node must not be among them.
func TestPatroniDoesNotShareTheDerivedParametersOfOneNode(t *testing.T) {
	c := spec.NewCluster("shop")
	c.Postgres.Version = 15
	c.ReleaseTo = spec.ReleaseToPatroni
	c.Postgres.Resources = spec.Resources{Memory: 8 * pg.GB, CPUs: 4}
	c.Nodes = []spec.Node{{Name: "a", Resources: spec.Resources{Memory: 64 * pg.GB}}, {Name: "b"}}
	a := state.Assignment{
		Node: "a", Task: state.Release{Superuser: "admin"}.Task(), Duty: state.Primary{}.Duty(),
		Config: state.Config{Server: state.Server{Version: 15}},
	}
	files := pgconf.ReleasedFilesFor(a, c, pgconf.ReleasedHost{
		Running: []pg.RunningSetting{
			{Name: "shared_buffers", Value: "16GB", Configured: true},
			{Name: "max_parallel_workers", Value: "4", Configured: true},
		},
		Patroni: pgconf.PatroniHost{DataDir: "/data"},
	})
	shared, own, _ := strings.Cut(files.Patroni, "\npostgresql:\n")
	if strings.Contains(shared, "shared_buffers") || !strings.Contains(own, "shared_buffers") {
		t.Errorf("shared_buffers is not local:\n%s", files.Patroni)
	}
	if !strings.Contains(shared, "max_parallel_workers") {
		t.Errorf("max_parallel_workers is not shared:\n%s", files.Patroni)
	}
}
