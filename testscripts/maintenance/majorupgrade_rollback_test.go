package maintenance

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// checkServerVersion checks the major version that nodes run.
func checkServerVersion(t *testing.T, c *cluster.Cluster, want string, nodes ...string) {
	t.Helper()
	for _, node := range nodes {
		if got := c.Query(node, "SHOW server_version_num")[0]; !strings.HasPrefix(got, want) {
			t.Errorf("node %s runs PostgreSQL %s, want %s", node, got, want)
		}
	}
}

// replicaCheck returns the HTTP status of a node's health check for standbys, or zero if the request fails.
func replicaCheck(c *cluster.Cluster, node string) int {
	resp, err := (&http.Client{Timeout: cluster.Timeout}).Get("http://" + c.Addr(node) + "/replica")
	if err != nil {
		return 0
	}
	resp.Body.Close()
	return resp.StatusCode
}

// createArticles creates a table with three ways to search for the word "added", whose stem PostgreSQL 18 has
// changed.
func createArticles(c *cluster.Cluster) {
	c.Exec(c.Primary(), `DO $$ BEGIN
		CREATE TABLE public.articles (body text, manual tsvector,
			words tsvector GENERATED ALWAYS AS (to_tsvector('english', body)) STORED);
		CREATE INDEX stems ON public.articles USING gin (to_tsvector('english', body));
		INSERT INTO public.articles (body) VALUES ('added'), ('kept');
		CREATE FUNCTION public.search(word text) RETURNS text LANGUAGE sql SET enable_seqscan = off AS
			'SELECT count(*)::text FROM public.articles WHERE to_tsvector(''english'', body) @@ to_tsquery(''english'', word)';
		END $$`)
}

// awaitRepairs waits until the status names exactly the given ones of the objects of createArticles.
func awaitRepairs(c *cluster.Cluster, want ...string) {
	c.Await(fmt.Sprintf("the objects %q need a repair", want), func(s status.Status) error {
		var message string
		for _, condition := range s.Conditions {
			if condition.Code == "repair_needed" {
				message = condition.Message
			}
		}
		isAbsent := func(name string) bool { return !strings.Contains(message, "postgres.public."+name) }
		if !slices.Equal(want, slices.DeleteFunc([]string{"stems", "articles.words", "articles.manual"}, isAbsent)) {
			return fmt.Errorf("the condition is %q", message)
		}
		return nil
	})
}

// repairArticles checks that ram rebuilds the index of createArticles, and reports the columns until they are repaired
// or acknowledged.
func repairArticles(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	awaitRepairs(c, "articles.words", "articles.manual")
	c.CheckValue("SELECT public.search('added')", "1")
	c.Exec(c.Primary(), "UPDATE ONLY public.articles SET body = body")
	awaitRepairs(c, "articles.manual")
	c.CtlFails([]string{"no object that awaits a repair"}, "upgrade", "acknowledge", "postgres.public.stems", "--auto-approve")
	cluster.CheckContains(t, c.CtlOK("upgrade", "acknowledge", "--auto-approve"), "postgres.public.articles.manual")
	awaitRepairs(c)
}

func TestMajorUpgradeCanBeRolledBack(t *testing.T) {
	t.Parallel()
	cluster.NeedPrograms(t, "pgbouncer")
	old, next := cluster.WithPoolers.OnMajor(t, 17), cluster.WithPoolers.OnMajor(t, 18)
	c := cluster.NewHealthy(t, old)
	workload.CreateShop(t, c)
	c.Exec("a", "CREATE TABLE notes AS SELECT 'before' AS note")
	createArticles(c)

	c.Part("a missing installation changes nothing", func(t *testing.T) {
		missing := next
		missing.BinDir = filepath.Join(c.Dir("a"), "nowhere")
		if r := c.TryApply(missing.String()); r.Code == 0 || !strings.Contains(r.String(), "nothing was changed") {
			t.Errorf("the spec was not rejected: %s", r)
		}
		c.CtlFails([]string{"would fail"}, "upgrade", "rehearse", "--to", "18", "--bin-dir", missing.BinDir)
		c.CtlFails([]string{"no major upgrade is in progress"}, "upgrade", "rollback", "--auto-approve")
	})
	c.Part("clients of the poolers wait, and readers continue", func(t *testing.T) {
		writers, readers := startPooledClients(t, c, 1, cluster.ABC...), startReaders(t, c, cluster.ABC...)
		cluster.CheckContains(t, c.Apply(next.String()).String(), "the rehearsal predicts a write pause of",
			"standby c stays on PostgreSQL 17", "postgres.public.stems", "UPDATE ONLY public.articles SET body = body",
			"postgres.public.articles.manual")
		readers.await("no reader stays on the old version",
			map[string][]string{"a": {"a", "b"}, "b": {"a", "b"}, "c": {"a", "b"}})
		writers.close(t, c)
		readers.close(t)
		checkServerVersion(t, c, "18", "a", "b")
		for _, node := range cluster.ABC {
			conn := workload.ConnectPooled(t, c, node)
			if announced := conn.PgConn().ParameterStatus("server_version"); !strings.HasPrefix(announced, "18") {
				t.Errorf("the pooler of node %s announces the version %s", node, announced)
			}
			conn.Close(t.Context())
		}
		checkServerVersion(t, c, "17", "c")
		cluster.CheckContains(t, c.CtlOK("status"), "reduced redundancy: standby c stays on PostgreSQL 17")
		cluster.CheckContains(t, c.CtlOK("operation", "follow"), "the cluster runs PostgreSQL 18")
		c.Until("load balancers send reads to node b, and none to node c", func() bool {
			return replicaCheck(c, "b") == http.StatusOK && replicaCheck(c, "c") == http.StatusServiceUnavailable
		})
	})
	c.Part("the old spec is rejected, because it would discard writes", func(t *testing.T) {
		c.Exec("a", "INSERT INTO notes VALUES ('after')")
		r := c.TryApply(old.String(), "--allow-destroy")
		if r.Code == 0 || !strings.Contains(r.String(), "ramctrl upgrade rollback") {
			t.Errorf("the spec was not rejected: %s", r)
		}
	})
	c.Part("a rollback keeps the upgraded data", func(t *testing.T) {
		c.CtlFails([]string{"--auto-approve"}, "upgrade", "rollback")
		out := c.CtlOK("upgrade", "rollback", "--auto-approve")
		cluster.CheckContains(t, out, "Node c becomes the primary", "DISCARDED")
		c.Await("the spec's version is not applied again", cluster.Blocked("ramctrl upgrade retry"))
		checkServerVersion(t, c, "17", cluster.ABC...)
		awaitRepairs(c)
		if got := c.Query("c", "SELECT note FROM notes"); !slices.Equal(got, []string{"before"}) {
			t.Errorf("the notes are %q, want only the row from before the upgrade", got)
		}
		c.Await("node a lists its upgraded data", func(s status.Status) error {
			for _, kept := range s.Nodes[0].Kept {
				if version, _ := os.ReadFile(filepath.Join(kept.Path, "PG_VERSION")); string(version) == "18\n" {
					return nil
				}
			}
			return os.ErrNotExist
		})
	})
	c.Part("a second attempt is finalized", func(t *testing.T) {
		if _, err := c.ConnectTo("c", "shop").Exec(t.Context(), "TRUNCATE sales"); err != nil { // the rollback undid the last TRUNCATE
			t.Fatal(err)
		}
		writers := startPooledClients(t, c, 1, cluster.ABC...)
		c.CtlOK("upgrade", "retry", "--auto-approve")
		c.CtlOK("upgrade", "finalize", "--auto-approve")
		writers.close(t, c)
		checkServerVersion(t, c, "18", cluster.ABC...)
	})
	c.Part("stems that have changed are repaired, and the output of pg_upgrade is kept", func(t *testing.T) {
		repairArticles(t, c)
		for _, node := range cluster.ABC {
			notes, _ := os.ReadFile(filepath.Join(c.DataDir(node), "pg_upgrade_notes.txt"))
			cluster.CheckContains(t, string(notes), "Upgrade Complete")
		}
		c.CheckHealthy()
	})
}

// The data directory of the old version is usually deleted. This one has commits that exist nowhere else (S7).
func TestMajorUpgradeKeepsAFallbackThatHasRunWithoutRam(t *testing.T) {
	t.Parallel()
	old, next := cluster.ThreeNodes.OnMajor(t, 17), cluster.ThreeNodes.OnMajor(t, 18)
	c := cluster.NewHealthy(t, old)
	cluster.CheckContains(t, c.Apply(next.String()).String(), "standby c stays on PostgreSQL 17")
	if r := c.StopPostgres("c"); r.Code != 0 {
		t.Fatalf("ramd stop --postgres: %s", r)
	}
	if err := os.Remove(filepath.Join(c.DataDir("c"), "standby.signal")); err != nil {
		t.Fatal(err)
	}
	c.PgCtl("c", "start", "-w", "-p", filepath.Join(old.BinDir, "postgres"), "-o", "-k "+filepath.Join(c.StateDir("c"), "run"))
	c.Psql("c", "SET synchronous_commit = local; SET default_transaction_read_only = off; CREATE TABLE own AS SELECT 1")
	c.PgCtl("c", "stop", "-w")
	c.Start("c")

	finalizeUpgrade(c)
	c.CheckHealthy()
	checkServerVersion(t, c, "18", cluster.ABC...)
	kept := c.KeptData("c")
	if len(kept) != 1 {
		t.Fatalf("node c keeps the data directories %v, want one", kept)
	}
	if version, _ := os.ReadFile(kept[0]); string(version) != "17\n" {
		t.Errorf("the kept directory has the version %q, want 17", version)
	}
}

// An operator ends the write pause with pg_ctl while ramd is down. A rollback would discard the commits since then.
func TestMajorUpgradeKeepsTheCommitsOfServersThatWereStartedManually(t *testing.T) {
	t.Parallel()
	dataNodes, witnesses := []string{"a", "b"}, []string{"c", "d", "e"}
	layout := cluster.Spec{Nodes: slices.Concat(dataNodes, witnesses), Witnesses: witnesses}
	old, next := layout.OnMajor(t, 17), layout.OnMajor(t, 18)
	c := cluster.NewHealthy(t, old)
	reach := func(node string, progress pg.UpgradeProgress) {
		c.Until(fmt.Sprintf("the upgrade of node %s is %s", node, progress), func() bool {
			record, _ := os.ReadFile(c.DataDir(node) + ".ram-upgrade/upgrade.json")
			return strings.Contains(string(record), string(progress))
		})
	}
	c.Apply(next.String(), "--detach")
	// Node b waits for pg_upgrade. Without a quorum, both nodes finish, but the cluster cannot switch.
	reach("b", pg.UpgradeIncomplete)
	c.Kill9(witnesses...)
	reach("a", pg.UpgradeConverted)
	reach("b", pg.UpgradeConverted)
	c.Kill9(dataNodes...)
	for _, node := range dataNodes {
		c.PgCtl(node, "start", "-w", "-p", filepath.Join(next.BinDir, "postgres"), "-o", "-k "+filepath.Join(c.StateDir(node), "run"))
	}
	c.Psql("a", "SELECT pg_create_physical_replication_slot('ram_b', true)")
	c.Psql("a", "CREATE TABLE confirmed AS SELECT 1")

	c.Start("b", "c", "d")
	c.Until("the upgrade waits for the primary", func() bool {
		return strings.Contains(c.Ctl("plan", c.ApplyFile(next.String()), "-o", "json").Stdout, "may have accepted writes")
	})
	c.Start("a", "e")
	c.Until("the upgrade is done", func() bool { return upgradeOperation(c).Outcome == state.OutcomeDone })
	c.CheckHealthy()
	checkServerVersion(t, c, "18", dataNodes...)
	for _, node := range dataNodes {
		if rows := c.Query(node, "SELECT count(*)::text FROM confirmed"); rows[0] != "1" {
			t.Errorf("node %s has %s rows, want 1", node, rows[0])
		}
	}
}
