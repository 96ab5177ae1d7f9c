package faults

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

var siteNodes = map[string][]string{"east": {"a", "b", "c"}, "west": {"d", "e", "f"}}

// TestFaultsSites runs two sites with 40 ms between them, and a repository that both can always reach.
func TestFaultsSites(t *testing.T) {
	testenv.Nightly(t)
	s := cluster.Spec{Nodes: slices.Concat(siteNodes["east"], siteNodes["west"]), Node: map[string]string{}}
	for site, nodes := range siteNodes {
		for _, name := range nodes {
			s.Node[name] = fmt.Sprintf("    site = %q", site)
		}
	}
	_, url := cluster.EmptyRepository(t)
	c := New(t, s.WithBackups(cluster.RepositoryAt(url)), Relaxed) // not in parallel: six hosts keep two cores busy
	c.Form()
	c.Net.AddWAN(siteNodes["east"], siteNodes["west"], 40*time.Millisecond)
	c.Part("WAN cut: the active site fails over and takes backups", func(*testing.T) { wanIsCut(c) })
	c.Part("two swaps", func(*testing.T) { sitesSwapTwice(c) })
	c.Part("poolers follow a swap", func(*testing.T) { poolersFollowSwaps(c) })
	c.Part("takeover while the old site keeps running", func(*testing.T) { takeoverFromRunningSite(c) })
	c.Part("takeover after a power failure", func(*testing.T) { takeoverFromStoppedSite(c) })
}

// ctlIn runs ramctrl, which must succeed, with the addresses of one site.
func (c *Cluster) ctlIn(site string, args ...string) string {
	c.T().Helper()
	r := c.CtlAt(siteNodes[site], args...)
	if r.Code != 0 {
		c.T().Fatalf("%s\n%s", r, c.Dump())
	}
	return r.Stdout + r.Stderr
}

// checkActiveSite waits for the cluster to recover, and checks that a site has the primary and all votes.
func (c *Cluster) checkActiveSite(site string) status.Status {
	c.T().Helper()
	s := c.CheckRecovered()
	if !slices.Contains(siteNodes[site], s.Primary) || !slices.Equal(s.Raft.Voters, siteNodes[site]) {
		c.T().Fatalf("site %s should be active, but the primary is %s, and the voters are %v", site, s.Primary, s.Raft.Voters)
	}
	return s
}

func (c *Cluster) checkBackupFrom(site string) {
	c.T().Helper()
	if node := c.RunJob("create").Node; !slices.Contains(siteNodes[site], node) {
		c.T().Errorf("the backup was taken from node %s, which is not in site %s", node, site)
	}
}

// timesLogged returns how often the nodes have logged a text.
func (c *Cluster) timesLogged(text string, nodes []string) (n int) {
	for _, name := range nodes {
		n += strings.Count(c.Log(name), text)
	}
	return n
}

func (c *Cluster) clonesReceived() int { return c.timesLogged("received a clone", c.names) }

// writerIn starts a writer that can reach only one site.
func (c *Cluster) writerIn(site string) *Writer {
	c.T().Helper()
	config := c.Superuser().Copy()
	fallback := *config.Fallbacks[0]
	config.Host, config.Fallbacks = c.HostOf(siteNodes[site][0]).Addr.String(), nil
	for _, name := range siteNodes[site][1:] {
		fallback.Host = c.HostOf(name).Addr.String()
		config.Fallbacks = append(config.Fallbacks, new(fallback))
	}
	return c.startWriter(sitePace, c.newTable(site), config, false)
}

var sitePace = Pace{Every: 20 * time.Millisecond}

func wanIsCut(c *Cluster) {
	c.T().Helper()
	w, old := c.StartWriter(sitePace), c.Primary()
	c.AwaitAcknowledged(w, 20)
	c.Net.Split(siteNodes["east"], siteNodes["west"])
	c.AwaitAcknowledged(w, 20)
	c.checkBackupFrom("east")
	c.checkCutOff("west")
	c.KillPostmaster(old)
	c.AwaitNewPrimary(old)
	c.AwaitAcknowledged(w, 20)
	c.Net.Heal()
	ledger := w.Stop()
	c.CheckLedger(c.checkActiveSite("east").Primary, ledger)
}

func sitesSwapTwice(c *Cluster) {
	c.T().Helper()
	watch, clones := c.Watch(sitePace), c.clonesReceived()
	for _, site := range []string{"west", "east"} {
		c.AwaitAcknowledged(watch.Writer, 20)
		c.T().Log(c.CtlOK("switchover", "--site", site, "--auto-approve"))
		c.AwaitAcknowledged(watch.Writer, 20)
		c.checkActiveSite(site)
		c.checkBackupFrom(site)
	}
	watch.Check()
	if n := c.clonesReceived() - clones; n != 0 {
		c.T().Errorf("%d nodes were cloned", n)
	}
}

func poolersFollowSwaps(c *Cluster) {
	c.T().Helper()
	pooled := c.base
	pooled.Cluster += "  pooler {\n    hold_timeout = \"30s\"\n  }\n"
	c.UseSpec(pooled)
	c.Apply("")
	defer c.usePoolers(false)
	c.ExecPrimary("CREATE ROLE clerk LOGIN PASSWORD 'secret'; CREATE TABLE sales (client int, row int); GRANT INSERT ON sales TO clerk")
	clients := c.startPooledClients("b", "e")
	for _, site := range []string{"west", "east"} {
		c.CtlOK("switchover", "--site", site, "--auto-approve")
		clients.awaitWrites()
	}
	clients.stop()
	clients.clients.Wait()
	for _, a := range clients.attempts {
		if a.err != nil {
			c.T().Fatalf("a client of the pooler on node %s has noticed a swap: %v", a.node, a.err)
		}
	}
}

// awaitReplicated waits until a node has the writes that were acknowledged to w so far, and returns the node's rows.
func (c *Cluster) awaitReplicated(w *Writer, node string) (rows []int64) {
	c.T().Helper()
	c.AwaitAcknowledged(w, 20)
	want := w.Acknowledged()
	c.Until("node "+node+" has the acknowledged writes", func() bool {
		rows, _ = cluster.Column[int64](c.Cluster, node, "SELECT number FROM "+w.table+" ORDER BY number")
		return int64(len(rows)) >= want
	})
	return rows
}

// checkAfterTakeover checks that every node has the writes of the new site, and that those of the old site end
// somewhere after the replicated ones. oldPrimary must have kept the rest.
func (c *Cluster) checkAfterTakeover(site, oldPrimary string, old, current *Ledger, replicated []int64) {
	c.T().Helper()
	primary := c.checkActiveSite(site).Primary
	c.CheckLedger(primary, current)
	present := c.numbers(primary, old.Table)
	if len(present) < len(replicated) || old.Check(present) == nil {
		c.T().Fatalf("%d rows remain of the old site's %s; %d had been replicated", len(present), old, len(replicated))
	}
	old.Writes = slices.DeleteFunc(old.Writes, func(w Write) bool { return w.Number > slices.Max(present) })
	c.CheckLedger(primary, old)
	c.Await("the old primary has kept its WAL", func(s status.Status) error {
		n := s.Nodes[slices.Index(c.names, oldPrimary)]
		if !slices.ContainsFunc(n.Kept, func(k pg.KeptFiles) bool { return k.WAL != nil && k.WAL.Transactions > 0 }) {
			return fmt.Errorf("node %s keeps %+v", n.Name, n.Kept)
		}
		return nil
	})
}

// The operator's confirmation is wrong. The old site archives a timeline of its own, and writes until it finds
// the takeover in the repository.
func takeoverFromRunningSite(c *Cluster) {
	c.T().Helper()
	current, old, clones := c.writerIn("west"), c.writerIn("east"), c.clonesReceived()
	replicated := c.awaitReplicated(old, "d")
	backup, oldPrimary := c.BackUp(), cluster.Except(siteNodes["east"], c.Primary())[0]
	c.Net.Split(siteNodes["east"], siteNodes["west"])
	c.ctlIn("east", "switchover", "--to", oldPrimary, "--auto-approve")
	c.ArchiveWAL()
	const diverged = "kept WAL that only this node has"
	before := c.timesLogged(diverged, siteNodes["west"])
	c.T().Log(c.ctlIn("west", "takeover", "--site", "west", "--old-site-stopped", "--auto-approve"))
	c.AwaitAcknowledged(current, 20)
	for _, name := range siteNodes["east"] {
		c.AwaitLog(name, "has left its superseded Raft group")
	}
	fenced := time.Now()
	c.Net.Heal()
	if s := c.checkActiveSite("west"); s.Timeline <= state.TimelineGap {
		c.T().Errorf("the cluster is on timeline %d, which the old site might have used", s.Timeline)
	}
	if slices.ContainsFunc(old.Stop().Writes, func(w Write) bool { return w.Outcome == Acknowledged && w.Sent.After(fenced) }) {
		c.T().Error("the old site has accepted a write after it detected the takeover")
	}
	c.checkAfterTakeover("west", oldPrimary, old.Stop(), current.Stop(), replicated)
	// The standbys of the old site have replayed abandoned WAL, and only its primary can be rewound (S11).
	if n, want := c.clonesReceived()-clones, len(siteNodes["east"])-1; n != want {
		c.T().Errorf("%d nodes were cloned, want %d\n%s", n, want, c.Dump())
	}
	if c.timesLogged(diverged, siteNodes["west"]) != before {
		c.T().Errorf("a node of the new site has replayed abandoned WAL from the archive\n%s", c.Dump())
	}

	c.ArchiveWAL()
	for _, name := range c.names {
		c.Until("node "+name+" has no WAL left to archive", func() bool {
			ready, err := filepath.Glob(filepath.Join(c.DataDir(name), "pg_wal/archive_status/*.ready"))
			return err == nil && len(ready) == 0
		})
	}
	c.Restore("--backup", backup) // recovers across the takeover, to the end of the archive
	primary := c.checkActiveSite("west").Primary
	c.CheckLedger(primary, old.Stop())
	c.CheckLedger(primary, current.Stop())
}

// The old site returns with its own Raft majority, and must not accept a single write.
func takeoverFromStoppedSite(c *Cluster) {
	c.T().Helper()
	oldPrimary, from, to := c.Primary(), "west", "east"
	if slices.Contains(siteNodes[to], oldPrimary) {
		from, to = to, from
	}
	current, old := c.writerIn(to), c.writerIn(from)
	replicated := c.awaitReplicated(old, siteNodes[to][0])
	c.Net.Split(siteNodes[from], siteNodes[to])
	c.AwaitAcknowledged(old, 20)
	c.KillTree(siteNodes[from]...)
	c.ctlIn(to, "takeover", "--site", to, "--old-site-stopped", "--auto-approve")
	c.AwaitAcknowledged(current, 20)
	c.Repair()
	c.checkActiveSite(to)
	if err := CheckOnePrimary(old.Stop(), current.Stop()); err != nil {
		c.T().Error(err)
	}
	c.checkAfterTakeover(to, oldPrimary, old.Stop(), current.Stop(), replicated)
}
