package testscripts

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

func TestRestoreReachesTheLastWrite(t *testing.T) {
	t.Parallel()
	_, url := emptyRepository(t)
	c := newHealthyCluster(t, backedUp(threeNodes, repositoryAt(url)))
	fill(c, primaryOf(c), 2)
	backUpOverREST(t, c, "before-migration", others(threeNodes.Nodes, primaryOf(c))[0])
	c.Part("requests for an unknown node are rejected", func(t *testing.T) { noSuchNode(t, c) })
	c.Part("to the end of the archive, on a node other than the archiving one", func(t *testing.T) {
		primary := primaryOf(c)
		for range 8 {
			c.Exec(primary, "UPDATE accounts SET balance = balance + 1")
			c.Query(primary, "SELECT pg_switch_wal()::text")
		}
		mark(t, c, primary, "last")
		want := c.Contents(primary)
		to := others(threeNodes.Nodes, primary)[0]
		restoreOverREST(t, c, "before-migration", slices.Index(threeNodes.Nodes, to)+1)
		checkContents(t, c, want)
	})
	c.Part("to the end of the archive, on another node, while a client commits", func(t *testing.T) {
		primary := primaryOf(c)
		c.Exec(primary, "CREATE TABLE late (id int)")
		want, acknowledged := c.Contents(primary), commitUntilShutdown(t, c.Connect(primary))
		c.Until("the client commits", func() bool { return len(c.Query(primary, "SELECT id::text FROM late LIMIT 2")) == 2 })
		restore(t, c, "--node", others(threeNodes.Nodes, primary)[0])
		n := <-acknowledged
		if got := c.Query(primaryOf(c), "SELECT count(*)::text FROM late WHERE id < $1", n)[0]; got != strconv.Itoa(n) {
			t.Errorf("%s of %d acknowledged commits were restored", got, n)
		}
		c.Exec(primaryOf(c), "TRUNCATE late")
		checkContents(t, c, want)
	})
	c.Part("to a time after the last write", func(t *testing.T) {
		primary := primaryOf(c)
		mark(t, c, primary, "very last")
		want := c.Contents(primary)
		restore(t, c, "--to-time", time.Now().UTC().Format(time.RFC3339Nano))
		checkContents(t, c, want)
	})
	c.Part("to the abandoned timeline, after a restore that went back too far", func(t *testing.T) {
		early, target := betweenMarks(t, c)
		late, then := c.Contents(primaryOf(c)), time.Now().UTC().Format(time.RFC3339Nano)
		restore(t, c, "--to-time", target)
		checkContents(t, c, early)
		restore(t, c, "--to-time", then)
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
