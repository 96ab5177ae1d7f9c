package recovery_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/instance/recovery"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestRestoreDisablesJobsAndSubscriptionsOnlyInACopy(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	w := pgtest.NewArchivedPrimary(t)
	for _, statement := range []string{
		"CREATE SUBSCRIPTION orders CONNECTION '' PUBLICATION p WITH (connect = false)",
		// The state of a database between the first record of DROP DATABASE and its commit.
		"CREATE DATABASE dropped", "UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'dropped'",
		// The catalog entry and the job table of pg_cron, whose library the temporary server would not load.
		"INSERT INTO pg_extension VALUES (99999, 'pg_cron', 10, 11, false, '1.4')",
		"CREATE SCHEMA cron", "CREATE TABLE cron.job (jobid, active) AS VALUES (7, true), (8, false)",
		// A table that only has the name of an extension's table.
		"CREATE SCHEMA pglogical", "CREATE TABLE pglogical.subscription (sub_name, sub_enabled) AS VALUES ('own', true)",
	} {
		w.SQL(t, statement)
	}
	w.BackUp(t)
	for _, test := range []struct {
		name     string
		isCopy   bool
		state    string // the slot, the number of active jobs, and sub_enabled
		warnings []string
	}{
		{"own backup", false, "'orders' 1 t", []string{"invalid: dropped;", "after the target: orders;"}},
		{"copy", true, "NULL 0 t", []string{"invalid: dropped;", "(slot orders, was disabled)", "deactivated: 7;"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			b := pgtest.New(t, "b")
			o := w.RestoreOptions(recovery.Target{Kind: recovery.TargetImmediate})
			o.Copy, o.MinTimeline = test.isCopy, 4 // the second promotion must not lose the warnings
			if _, err := b.Recovery.Restore(t.Context(), o); err != nil {
				t.Fatal(err)
			}
			got := strings.Split(pgtest.Inspect(t, b).RestoreWarnings, "\n")
			if len(got) != len(test.warnings) {
				t.Fatalf("got warnings %q, want %q", got, test.warnings)
			}
			for i, want := range test.warnings {
				if !strings.Contains(got[i], want) {
					t.Errorf("got warning %q, want %q", got[i], want)
				}
			}
			b.MustStart(t)
			state := b.SQL(t, "SELECT format('%L %s %s', subslotname, (SELECT count(*) FROM cron.job WHERE active), sub_enabled) "+
				"FROM pg_subscription, pglogical.subscription")
			if state != test.state {
				t.Errorf("got %q, want %q", state, test.state)
			}
		})
	}
}
