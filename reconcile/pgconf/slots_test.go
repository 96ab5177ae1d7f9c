package pgconf_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/pgconf"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestLogicalSlotsImplyTheirSettings(t *testing.T) {
	logical := []spec.Slot{{Name: "changes", Plugin: "pgoutput", Database: "app"}}
	for _, c := range []struct {
		rule    string
		version int
		slots   []spec.Slot
		want    string // the values of the settings that the test reads
	}{
		{"without slots", 17, nil, "replica|-|-|-|-"},
		{"with a physical slot", 17, []spec.Slot{{Name: "barman"}}, "replica|-|-|-|-"},
		{"with a logical slot, before PostgreSQL 17", 16, logical, "logical|-|-|-|-"},
		{"with a logical slot that standbys synchronize", 17, logical, "logical|on|on|ram_b, ram_c|postgres"},
		{"with a logical slot, although replica would suffice", 19, logical, "logical|on|on|ram_b, ram_c|postgres"},
	} {
		t.Run(c.rule, func(t *testing.T) {
			cluster := spec.NewCluster("demo")
			cluster.Postgres.Version, cluster.Slots = c.version, c.slots
			cluster.Nodes = []spec.Node{spec.NewNode("a", 1)}
			settings := pgconf.SettingsFor(cluster, cluster.Nodes[0])
			pgconf.SetSyncSet(settings, cluster, state.SyncSet{K: 1, Members: []string{"b", "c"}})
			a := standbyAssignment()
			a.Settings = settings
			entries, err := pg.ParseConf(pgconf.FilesFor(a, pgconf.HostValues{}).Managed)
			if err != nil {
				t.Fatal(err)
			}
			written := pg.EffectiveConf(entries)
			upstream, err := pg.ParseConninfo(written["primary_conninfo"])
			if err != nil {
				t.Fatal(err)
			}
			got := []string{written["wal_level"], written["sync_replication_slots"], written["hot_standby_feedback"], written["synchronized_standby_slots"], upstream["dbname"]}
			for i := range got {
				if got[i] == "" {
					got[i] = "-"
				}
			}
			if diff := cmp.Diff(c.want, strings.Join(got, "|")); diff != "" {
				t.Error(diff)
			}
			syncsSlots := slices.ContainsFunc(pgconf.HBAFor(cluster, state.TLSOff), func(line string) bool { return strings.HasPrefix(line, "host postgres ram_replication ") })
			if syncsSlots != (c.version >= 17) {
				t.Errorf("standbys synchronize slots from the primary: %v", syncsSlots)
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
