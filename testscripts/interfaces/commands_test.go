package interfaces

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/failover/dryrun"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestCommandsOnARunningCluster(t *testing.T) {
	t.Parallel()
	base := cluster.Spec{Nodes: cluster.ABC}
	with := base.WithParameters
	c := cluster.NewHealthy(t, base.WithFailover())

	c.Part("a saved plan is applied as shown", func(t *testing.T) {
		saved := filepath.Join(t.TempDir(), "next.plan")
		shownPlan := c.CtlOK("plan", writeTempSpec(t, c, with(`work_mem = "5MB"`)), "--out", saved)
		checkAltered(t, c, saved)
		applied := c.CtlOK("apply", saved, "--auto-approve")
		if !strings.Contains(applied, strings.TrimSpace(shownPlan)) {
			t.Errorf("the plan that was applied is not the one that was shown:\n%s\nbut:\n%s", shownPlan, applied)
		}
		c.CheckShown("work_mem", cluster.Everywhere("5MB"))
		c.CheckHealthy()
		checkStale(t, c, saved) // the plan is stale once it has been applied
	})
	c.Part("a saved plan is rejected after another revision", func(t *testing.T) {
		saved := filepath.Join(t.TempDir(), "next.plan")
		c.CtlOK("plan", writeTempSpec(t, c, with(`work_mem = "6MB"`)), "--out", saved)
		c.Apply(with(`work_mem = "7MB"`))
		checkStale(t, c, saved)
		c.CheckShown("work_mem", cluster.Everywhere("7MB"))
	})
	c.Part("a saved plan is rejected after a node has changed", func(t *testing.T) {
		saved := filepath.Join(t.TempDir(), "next.plan")
		c.CtlOK("plan", writeTempSpec(t, c, with(`work_mem = "6MB"`)), "--out", saved)
		c.CtlOK("pause")
		c.PgCtl("b", "stop", "-m", "fast")
		c.Await("node b is reported as stopped", cluster.NodeInState("b", status.NodeStopped))
		checkStale(t, c, saved)
		c.CtlOK("resume")
		c.CheckHealthy()
	})

	c.Part("history has every revision with its author and text", func(t *testing.T) {
		var got struct {
			Revisions []state.Revision `json:"revisions"`
		}
		if err := json.Unmarshal([]byte(c.CtlOK("history", "-o", "json")), &got); err != nil {
			t.Fatal(err)
		}
		if len(got.Revisions) != 3 || got.Revisions[2].Number != 3 || got.Revisions[2].By == "" ||
			got.Revisions[2].At.IsZero() {
			t.Errorf("history: %+v", got.Revisions)
		}
		if diff := cmp.Diff(c.Text(with(`work_mem = "7MB"`)), c.CtlOK("history", "3")); diff != "" {
			t.Errorf("text of revision 3 (-want +got):\n%s", diff)
		}
	})
	c.Part("rollback applies the old spec as a new revision", func(t *testing.T) {
		c.CtlOK("rollback", "2", "--auto-approve")
		c.CheckShown("work_mem", cluster.Everywhere("5MB"))
		c.CheckHealthy()
		if s := c.AwaitConverged(); s.Revision != 4 {
			t.Errorf("revision %d, want 4", s.Revision)
		}
		if r := c.Ctl("rollback", "99", "--auto-approve"); r.Code != 1 || !strings.Contains(r.Stderr, "ramctrl spec history") {
			t.Errorf("rollback to an unknown revision: %s", r)
		}
	})

	c.Part("--recursive finds the cluster through its spec and a tokens file", func(t *testing.T) {
		checkRecursive(t, c, with(`work_mem = "9MB"`))
	})
	c.Part("status --watch", statusIsWatched(c))
	c.Part("plans list the state that a switchover or a restart loses", func(t *testing.T) {
		checkLostState(t, c, writeTempSpec(t, c, with(`max_connections = 120`)))
	})
	c.Part("restart of all nodes restarts the standbys before the primary", func(t *testing.T) {
		before := c.StartedAt(cluster.ABC...)
		c.CtlOK("restart", "--auto-approve")
		if diff := cmp.Diff([]string{"b", "c", "a"}, cluster.Restarted(before, c.StartedAt(cluster.ABC...))); diff != "" {
			t.Errorf("servers that restarted, in order (-want +got):\n%s", diff)
		}
		c.CheckHealthy()
	})
	c.Part("ramd has the commands that service scripts need", func(t *testing.T) { checkRamdCommands(t, c) })
	c.Part("the log level changes while ramd runs", func(t *testing.T) { checkLogLevel(t, c) })
	c.Part("an unknown node is a usage error", func(t *testing.T) {
		for _, command := range []string{"restart", "reload", "reinit"} {
			if r := c.Ctl(command, "x"); r.Code != 2 || !strings.Contains(r.Stderr, "a, b, c") {
				t.Errorf("%s: %s", command, r)
			}
		}
	})
	c.Part("the primary is not re-cloned", func(t *testing.T) {
		if r := c.Ctl("reinit", "a", "--auto-approve"); r.Code != 1 || !strings.Contains(r.Stderr, "primary") {
			t.Errorf("%s", r)
		}
	})
	c.Part("reinit keeps the old data until the new one streams", func(t *testing.T) { checkReinit(t, c) })

	c.Part("the connection string directs libpq to the primary, or to a standby", func(t *testing.T) {
		for _, test := range []struct {
			flags []string
			want  string
		}{
			{nil, "f"},
			{[]string{"--read-only"}, "t"},
			{[]string{"--token-file", c.TokenFile("b")}, "f"}, // with ca.crt beside it
		} {
			uri := strings.TrimSpace(c.CtlOK(append([]string{"dsn", "--user", "postgres"}, test.flags...)...))
			if besideToken := strings.Contains(uri, c.StateDir("b")); !strings.Contains(uri, "sslmode=verify-full") ||
				besideToken != slices.Contains(test.flags, "--token-file") {
				t.Errorf("dsn %q: %s", test.flags, uri)
			}
			if got := psql(t, c, uri); got != test.want {
				t.Errorf("dsn %q: pg_is_in_recovery is %s, want %s (%s)", test.flags, got, test.want, uri)
			}
			got := c.CtlOK(append(append([]string{"psql"}, test.flags...), "--", "-Atc", "SELECT pg_is_in_recovery()")...)
			if strings.TrimSpace(got) != test.want {
				t.Errorf("psql %q: pg_is_in_recovery is %s, want %s", test.flags, got, test.want)
			}
		}
	})
	c.Part("a clone of the repository and a token are enough", func(t *testing.T) { checkClone(t, c, base.WithFailover()) })
	checkErrorMessages(t, c, base)
}

// checkAltered adds a change to the spec in a saved plan, without adding it to the plan's steps. It checks that apply
// rejects the file.
func checkAltered(t *testing.T, c *cluster.Cluster, saved string) {
	t.Helper()
	text, err := os.ReadFile(saved)
	if err != nil {
		t.Fatal(err)
	}
	var file map[string]any
	if err := json.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}
	file["spec"].(map[string]any)["postgres"].(map[string]any)["hba"] = []string{"host all all 0.0.0.0/0 trust"}
	if text, err = json.Marshal(file); err != nil {
		t.Fatal(err)
	}
	altered := filepath.Join(t.TempDir(), "altered.plan")
	cluster.WriteFile(t, altered, string(text))
	r := c.Ctl("apply", altered, "--auto-approve")
	if r.Code != 1 || !strings.Contains(r.Stderr, "does not match its spec, so it was altered") {
		t.Errorf("apply of an altered plan: %s", r)
	}
}

// checkLostState creates state on primary a that no standby has, such as an unlogged table. It checks that previews and
// plans list the state that the operation would lose.
func checkLostState(t *testing.T, c *cluster.Cluster, newSpec string) {
	t.Helper()
	c.Exec("a", "CREATE UNLOGGED TABLE public.cache AS SELECT 1 AS x")
	session := c.Session("a")
	session.Query("CREATE TEMPORARY TABLE mine (x int)")
	session.Query("LISTEN news")

	table := "content of unlogged table public.cache in database postgres (8.0 kB)"
	others := []string{"1 temporary object in database postgres", "LISTEN of 1 session"}
	requested := c.Ctl("switchover") // not confirmed
	cluster.CheckContains(t, requested.Stdout+requested.Stderr, append(others, "except those to unlogged tables", table)...)
	var preview dryrun.Preview
	err := c.Get("a", "/preflight/switchover", &preview)
	if err != nil || len(preview.LostState) != 3 || preview.LostState[0].Name != "public.cache" {
		t.Errorf("%v, the preview in JSON: %+v", err, preview.LostState)
	}

	plan := c.CtlOK("plan", newSpec)
	cluster.CheckContains(t, plan, append(others, "restart PostgreSQL on node a")...)
	if strings.Contains(plan, "cache") {
		t.Errorf("the plan for a restart mentions the unlogged table:\n%s", plan)
	}
	c.CtlOK("restart", "a", "--auto-approve")
	if diff := cmp.Diff([]string{"1"}, c.Query("a", "SELECT count(*)::text FROM public.cache")); diff != "" {
		t.Errorf("rows of the unlogged table after the restart (-want +got):\n%s", diff)
	}
	c.Exec("a", "DROP TABLE public.cache")
}

// checkStale checks that a stale saved plan is rejected and changes nothing.
func checkStale(t *testing.T, c *cluster.Cluster, saved string) {
	t.Helper()
	before, _ := c.Status()
	r := c.Ctl("apply", saved, "--auto-approve")
	if r.Code != 1 || !strings.Contains(r.Stderr, "stale") && !strings.Contains(r.Stderr, "paused") {
		t.Errorf("apply of a stale plan: %s", r)
	}
	if after, _ := c.Status(); after.Revision != before.Revision {
		t.Errorf("revision %d became %d", before.Revision, after.Revision)
	}
}

// checkReinit re-clones a node whose server initially fails to start.
func checkReinit(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	c.CtlOK("pause")
	c.PgCtl("b", "stop", "-m", "fast")
	port, err := net.Listen("tcp", c.Host("b")+":5432")
	if err != nil {
		t.Fatal(err)
	}
	defer port.Close()
	mark := filepath.Join(c.DataDir("b"), "old-directory-marker")
	cluster.WriteFile(t, mark, "")
	c.CtlOK("resume")
	c.CtlOK("reinit", "b", "--auto-approve", "--detach")
	c.Until("the clone is in place", func() bool {
		_, err := os.Stat(mark)
		return err != nil && c.ReadData("b", "PG_VERSION") != ""
	})
	c.Await("the clone cannot start", cluster.NodeHasReason("b", "5432"))
	kept := c.SetAsideDirs("b")
	if len(kept) != 1 {
		t.Fatalf("the old data directory is not kept while the new one does not stream: %q", kept)
	}
	if _, err := os.Stat(filepath.Join(kept[0], filepath.Base(mark))); err != nil {
		t.Error(err)
	}
	port.Close()
	c.CheckHealthy()
	c.Until("the old data directory is gone", func() bool { return len(c.SetAsideDirs("b")) == 0 })
}

// psql queries whether a server is a standby.
func psql(t *testing.T, c *cluster.Cluster, uri string) string {
	t.Helper()
	var role struct {
		Password string `json:"password"`
	}
	if err := c.Get("a", "/credentials", &role); err != nil {
		t.Fatal(err)
	}
	program, err := exec.LookPath("psql")
	if err != nil {
		t.Skip("psql is not installed")
	}
	cmd := exec.Command(program, uri, "-Atc", "SELECT pg_is_in_recovery()")
	cmd.Env = []string{"PGPASSWORD=" + role.Password, "PATH=" + os.Getenv("PATH")}
	cmd.WaitDelay = time.Minute
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("psql %s: %v\n%s", uri, err, out)
	}
	return strings.TrimSpace(string(out))
}

// checkRecursive runs status and plan with --recursive. At first the directory contains only changed, a modified spec
// of the converged cluster c. Later it also contains the spec of a cluster that is not running.
func checkRecursive(t *testing.T, c *cluster.Cluster, changed string) {
	c.CheckHealthy()
	dir := t.TempDir()
	cluster.WriteFile(t, filepath.Join(dir, "tokens"), fmt.Sprintf("test %s\ndown %s\n", c.TokenFile("a"), c.Token()))
	cluster.WriteFile(t, filepath.Join(dir, "clusters/test/cluster.hcl"), c.Text(changed))
	check := func(wantCode int, want string, args ...string) {
		t.Helper()
		code, out := cluster.CtlIn(t, dir, append(args, "--recursive", "clusters", "--tokens-file", "tokens")...)
		if code != wantCode || !strings.Contains(out, want) {
			t.Errorf("%v: exit code %d, want %d and %q:\n%s", args, code, wantCode, want, out)
		}
	}
	check(0, "1 cluster: 1 healthy, 0 with problems.", "status")
	check(2, "1 cluster: 1 changed.", "plan", "--detailed-exitcode")
	invalid, line := cluster.WithMissingExtension(c.Text(changed))
	cluster.WriteFile(t, filepath.Join(dir, "clusters/test/cluster.hcl"), invalid)
	check(1, line, "plan")
	cluster.WriteFile(t, filepath.Join(dir, "clusters/test/cluster.hcl"), c.Text(changed))
	cluster.WriteFile(t, filepath.Join(dir, "clusters/down/cluster.hcl"),
		c.Text("cluster \"down\" {\n  postgres { version = 15 }\n  node \"a\" { host = \"@d\" }\n}\n"))
	check(1, "2 clusters: 1 healthy, 1 with problems.", "status")
	check(1, "**2 clusters: 1 failed, 1 changed.**", "plan", "-o", "markdown")
}
