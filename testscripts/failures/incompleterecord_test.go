package failures

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// The remaining standby has many segments of a record that the new primary has discarded, and commits wait for it.
func TestPrimaryIsLostWithinALargeRecord(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, withArchive(t, cluster.ThreeNodes).WithFailover())
	primary := c.Primary()
	begin := c.Query(primary, "SELECT pg_current_wal_lsn()::text")[0]
	session := c.Connect(primary)
	written := make(chan error, 1)
	go func() {
		const write = "SELECT pg_logical_emit_message(false, 'filler', repeat('x', 200000000))::text"
		_, err := cluster.Column[string](c, primary, write)
		written <- err
	}()
	// The harness polls too rarely to end the server within the record.
	received := fmt.Sprintf("SELECT min(flush_lsn) - '%s' > 20000000 FROM pg_stat_replication", begin)
	for hasSegments := false; !hasSegments; {
		if err := session.QueryRow(t.Context(), received).Scan(&hasSegments); err != nil {
			t.Fatal(err)
		}
	}
	c.KillTree(primary)
	<-written

	c.AwaitNewPrimary(primary)
	c.Write()
	c.Start(primary)
	c.CheckHealthy()
}
