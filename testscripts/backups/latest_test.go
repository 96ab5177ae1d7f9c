package backups

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

func TestRestoreReachesTheLastWrite(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithBackups(cluster.RepositoryAt(url)))
	workload.CreateAccounts(c, c.Primary(), 2)
	backUpOverREST(t, c, "before-migration", cluster.Except(cluster.ThreeNodes.Nodes, c.Primary())[0])
	c.Part("requests for an unknown node are rejected", func(t *testing.T) { noSuchNode(t, c) })
	c.Part("to the end of the archive, on a node other than the archiving one", func(t *testing.T) {
		primary := c.Primary()
		for range 8 {
			c.Exec(primary, "UPDATE accounts SET balance = balance + 1")
			c.Query(primary, "SELECT pg_switch_wal()::text")
		}
		mark(t, c, primary, "last")
		want := c.Contents(primary)
		to := cluster.Except(cluster.ThreeNodes.Nodes, primary)[0]
		restoreOverREST(t, c, "before-migration", slices.Index(cluster.ThreeNodes.Nodes, to)+1)
		checkContents(t, c, want)
	})
	c.Part("to the end of the archive, on another node, while a client commits", func(t *testing.T) {
		primary := c.Primary()
		c.Exec(primary, "CREATE TABLE late (id int)")
		want, acknowledged := c.Contents(primary), commitUntilShutdown(t, c.Connect(primary))
		c.Until("the client commits", func() bool { return len(c.Query(primary, "SELECT id::text FROM late LIMIT 2")) == 2 })
		c.Restore("--node", cluster.Except(cluster.ThreeNodes.Nodes, primary)[0])
		n := <-acknowledged
		if got := c.Query(c.Primary(), "SELECT count(*)::text FROM late WHERE id < $1", n)[0]; got != strconv.Itoa(n) {
			t.Errorf("%s of %d acknowledged commits were restored", got, n)
		}
		c.Exec(c.Primary(), "TRUNCATE late")
		checkContents(t, c, want)
	})
	c.Part("to a time after the last write", func(t *testing.T) {
		primary := c.Primary()
		mark(t, c, primary, "very last")
		want := c.Contents(primary)
		c.Restore("--to-time", time.Now().UTC().Format(time.RFC3339Nano))
		checkContents(t, c, want)
	})
	c.Part("to the abandoned timeline, after a restore that went back too far", func(t *testing.T) {
		early, target := betweenMarks(t, c)
		late, then := c.Contents(c.Primary()), time.Now().UTC().Format(time.RFC3339Nano)
		c.Restore("--to-time", target)
		checkContents(t, c, early)
		c.Restore("--to-time", then)
		checkContents(t, c, late)
	})
}

// commitUntilShutdown inserts 0, 1, 2 and so on into the table late, each in a WAL segment of its own, until a statement
// fails. It then sends the number of acknowledged commits.
func commitUntilShutdown(t *testing.T, conn *pgx.Conn) <-chan int {
	acknowledged := make(chan int, 1)
	go func() {
		n := 0
		defer func() { acknowledged <- n }()
		for range time.Tick(100 * time.Millisecond) {
			if _, err := conn.Exec(t.Context(), "INSERT INTO late VALUES ($1)", n); err != nil {
				return
			}
			n++
			if _, err := conn.Exec(t.Context(), "SELECT pg_switch_wal()"); err != nil {
				return
			}
		}
	}()
	return acknowledged
}
