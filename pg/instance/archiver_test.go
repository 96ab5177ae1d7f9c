package instance_test

import (
	"testing"

	"github.com/ramhq/ram/pg/pgtest"
)

func TestWakeArchiver(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	n := pgtest.StartPrimary(t, "archive_mode = on", "archive_command = 'false'")
	n.SQL(t, "SELECT pg_switch_wal()")
	// Each round has three attempts. Without a signal, the fourth round would begin after three minutes.
	pgtest.WaitFor(t, "the fourth round of attempts", func() bool {
		if err := n.Replication.WakeArchiver(t.Context()); err != nil {
			t.Fatal(err)
		}
		return pgtest.Major(t) < 14 || n.SQL(t, "SELECT (failed_count > 9)::text FROM pg_stat_archiver") == "true"
	})
}
