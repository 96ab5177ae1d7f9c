package testscripts

import (
	"slices"
	"testing"
	"time"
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
