package settings

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// disruptiveSettings lists settings that an operator may apply to all sessions. A session that does not override them
// fails, or reads and writes values in another format.
var disruptiveSettings = []string{
	"default_transaction_isolation = 'serializable'", "default_transaction_read_only = 'on'",
	"default_transaction_deferrable = 'on'",
	"statement_timeout = '1ms'", "lock_timeout = '1ms'", "idle_in_transaction_session_timeout = '1ms'",
	"search_path = 'nowhere'", "row_security = 'off'",
	"DateStyle = 'German'", "IntervalStyle = 'sql_standard'", "bytea_output = 'escape'", "extra_float_digits = '-15'",
	"standard_conforming_strings = 'off'", "transform_null_equals = 'on'", "quote_all_identifiers = 'on'",
	"exit_on_error = 'on'",
	"log_statement = 'all'", "log_duration = 'on'", "log_min_duration_statement = '0'",
}

func TestGlobalSettingsDoNotAffectRamd(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	spec := cluster.Spec{
		Nodes: cluster.ABC, Parameters: strings.ReplaceAll(strings.Join(disruptiveSettings, "\n"), "'", `"`),
	}
	c := cluster.NewHealthy(t, spec.WithFailover())

	c.Part("an old primary is rewound", func(t *testing.T) {
		c.CtlOK("switchover", "--to", "b", "--auto-approve")
		c.CheckHealthy()
	})
	c.Part("settings of roles and databases", func(t *testing.T) {
		spec.Parameters = ""
		c.Apply(spec.String())
		conn := c.Connect("b")
		for _, setting := range append([]string{"role = 'pg_monitor'"}, disruptiveSettings...) {
			for _, target := range []string{"ROLE ALL", "ROLE postgres", "DATABASE postgres"} {
				if target == "ROLE ALL" && strings.HasPrefix(setting, "default_transaction_read_only") {
					continue // it makes the primary unhealthy, which TestConditions checks
				}
				if _, err := conn.Exec(t.Context(), fmt.Sprintf("ALTER %s SET %s", target, setting)); err != nil {
					t.Fatal(err)
				}
			}
		}
		c.TerminateRamdSessions(cluster.ABC...)
		c.CtlOK("switchover", "--to", "a", "--auto-approve")
		c.CheckHealthy()
	})
	c.Part("a missing library fails health, moves nothing, and can be removed", func(t *testing.T) {
		spec.Parameters = "session_preload_libraries = \"nowhere\"\nlocal_preload_libraries = \"nowhere\""
		c.Apply(spec.WithFailover().String())
		c.TerminateRamdSessions(cluster.ABC...)
		c.AwaitHealthFailure(`rejects every login: could not access file "nowhere"`)
		spec.Parameters = ""
		c.Apply(spec.WithFailover().String())
		c.CheckHealthy()
		if primary := c.Primary(); primary != "a" {
			t.Errorf("node %s is the primary, want a", primary)
		}
	})
	c.Part("ramd's statements are not in the log", func(t *testing.T) {
		for _, node := range cluster.ABC {
			text, err := os.ReadFile(filepath.Join(c.StateDir(node), "postgresql.log"))
			if err != nil {
				t.Fatal(err)
			}
			for line := range strings.Lines(string(text)) {
				if strings.Contains(line, "pg_stat_wal_receiver") && strings.Contains(line, "LOG:") {
					t.Fatalf("node %s logged a statement of ramd: %s", node, line)
				}
			}
		}
	})
}
