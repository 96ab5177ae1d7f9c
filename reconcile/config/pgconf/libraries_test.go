package pgconf_test

import (
	"testing"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/spec"
)

func TestAddedLibrariesHaveWorkingDefaults(t *testing.T) {
	const workers = "cron.use_background_workers"
	type settings = map[string]string
	for _, test := range []struct {
		rule, extension  string
		parameters, want settings
	}{
		{"pg_cron uses workers in its database", "pg_cron", nil, settings{workers: "on", "cron.database_name": "shop"}},
		{"parameters take precedence", "pg_cron", settings{workers: "off"}, settings{workers: "off"}},
		{"cron.host selects connections", "pg_cron", settings{"cron.host": "/tmp"}, settings{workers: ""}},
		{
			"a listed library has no defaults", "pg_cron",
			settings{spec.LibrariesParameter: "pg_cron"},
			settings{spec.LibrariesParameter: "pg_cron", workers: "", "cron.database_name": ""},
		},
		{"pglogical decodes WAL", "pglogical", nil, settings{"wal_level": "logical", spec.LibrariesParameter: "pglogical"}},
		{"citus comes first", "citus", settings{spec.LibrariesParameter: "a"}, settings{spec.LibrariesParameter: "citus,a"}},
	} {
		t.Run(test.rule, func(t *testing.T) {
			c := &spec.Cluster{Databases: []spec.Database{{Name: "shop", Extensions: []spec.Extension{{Name: test.extension}}}}}
			c.Postgres.Version, c.Postgres.Parameters = 15, test.parameters
			got := pgconf.SettingsFor(c, spec.Node{})
			for name, want := range test.want {
				if got[name] != want {
					t.Errorf("%s = %q, want %q", name, got[name], want)
				}
			}
		})
	}
}
