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

func TestLogicalSlotsImplyTheirSettings(t *testing.T) {
	for _, c := range []struct {
		rule    string
		version int
		logical bool
		delay   spec.Duration
		want    string // wal_level, hot_standby_feedback and synchronized_standby_slots
	}{
		{"without logical slots", 17, false, 0, "replica||"},
		{"before PostgreSQL 17", 16, true, 0, "logical|on|"},
		{"consumers wait for the sync set", 17, true, 0, "logical|on|ram_b, ram_c"},
		{"although replica would suffice", 19, true, 0, "logical|on|ram_b, ram_c"},
		{"a delayed standby sends no feedback", 16, true, 1, "logical||"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			cluster, node := spec.NewCluster("demo"), spec.NewNode("a", 1)
			cluster.Postgres.Version, cluster.Slots, node.Delay = c.version, []spec.Slot{{Name: "barman"}}, c.delay
			if c.logical {
				cluster.Slots = []spec.Slot{{Name: "changes", Plugin: "pgoutput", Database: "app"}}
			}
			s := pgconf.SettingsFor(cluster, node)
			if c.logical {
				pgconf.SetForConsumers(s, c.version, node)
			}
			pgconf.SetSyncSet(s, state.SyncSet{K: 1, Members: []string{"b", "c"}})
			got := []string{s["wal_level"], s["hot_standby_feedback"], s["synchronized_standby_slots"]}
			if diff := cmp.Diff(c.want, strings.Join(got, "|")); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestPluginsOfSlotsArePermittedWhereTheServerRestrictsThem(t *testing.T) {
	for _, c := range []struct{ rule, plugin, parameter, want string }{
		{"a default plugin needs no setting", "pgoutput", "", ""},
		{"another plugin is added to the default", "wal2json", "", "pgoutput test_decoding wal2json"},
		{"the spec's list is extended", "pgoutput", "decoderbufs", "decoderbufs pgoutput"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			cluster := spec.NewCluster("demo")
			cluster.Slots = []spec.Slot{{Name: "cdc", Plugin: c.plugin, Database: "app"}}
			if c.parameter != "" {
				cluster.Postgres.Parameters = map[string]string{pg.OutputPluginsSetting: c.parameter}
			}
			a := state.Assignment{
				SystemID: 1,
				Duty:     state.Primary{}.Duty(),
				Config:   state.Config{Settings: pgconf.SettingsFor(cluster, spec.Node{})},
			}
			if got := strings.Join(pg.SplitList(a.Settings[pg.OutputPluginsSetting]), " "); got != c.want {
				t.Errorf("got the plugins %q, want %q", got, c.want)
			}
			older, newer := pgconf.HostValues{}, pgconf.HostValues{RestrictsPlugins: true}
			before, after := pgconf.FilesFor(a, older), pgconf.FilesFor(a, newer)
			needed := c.want != ""
			if pgconf.RestrictsPlugins(before) || pgconf.RestrictsPlugins(after) != needed {
				t.Errorf("got files for an older release:\n%s\nand for a newer one:\n%s", before.Managed, after.Managed)
			}
			if pgconf.Outdated(a, newer, before) != needed || pgconf.Outdated(a, older, after) != needed {
				t.Errorf("after a change of release, want the files to be outdated = %v", needed)
			}
		})
	}
}

func TestPluginsOfExtensionsArePermitted(t *testing.T) {
	for _, c := range []struct{ rule, extension, preloaded, want string }{
		{"an extension without a plugin", "pgaudit", "", ""},
		{"a plugin with the extension's name", "pg_squeeze", "", "pgoutput test_decoding pg_squeeze"},
		{"a plugin with another name", "pglogical", "", "pgoutput test_decoding pglogical_output"},
		{"the spec preloads the library itself", "pg_squeeze", "pg_squeeze", "pgoutput test_decoding pg_squeeze"},
	} {
		cluster := spec.NewCluster("demo")
		cluster.Databases = []spec.Database{{Name: "app", Extensions: []spec.Extension{{Name: c.extension}}}}
		cluster.Postgres.Parameters = map[string]string{spec.LibrariesParameter: c.preloaded}
		permitted := pgconf.SettingsFor(cluster, spec.Node{})[pg.OutputPluginsSetting]
		if got := strings.Join(pg.SplitList(permitted), " "); got != c.want {
			t.Errorf("%s: got the plugins %q, want %q", c.rule, got, c.want)
		}
	}
}
