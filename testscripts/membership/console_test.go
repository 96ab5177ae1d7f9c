package membership

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// changesNodesInSQL adds a node in the console and removes it with a function, both on a standby.
func changesNodesInSQL(t *testing.T, c *cluster.Cluster) {
	more := cluster.ThreeNodes.With("node4")
	add := fmt.Sprintf("'%s'", c.Host("node4"))
	c.Exec("a", "CREATE EXTENSION pgraft")
	if os.Geteuid() == 0 { // otherwise PostgreSQL runs as ramd's user and can read the admin token
		_, err := c.Connect("a").Exec(t.Context(), "SELECT pgraft_add_node(4, "+add+", 5432)")
		if err == nil || !strings.Contains(err.Error(), "only when every host has the cluster's key") {
			t.Errorf("a superuser added an unauthenticated host in SQL: %v", err)
		}
	}
	console, err := pgx.Connect(t.Context(), "host="+filepath.Join(c.StateDir("b"), "sql")+
		" port=5432 user=me dbname=ram default_query_exec_mode=simple_protocol")
	if err != nil {
		t.Fatal(err)
	}
	defer console.Close(context.Background())
	if _, err := console.Exec(t.Context(), "ADD NODE 4 "+add+" 5432"); err != nil {
		t.Fatal(err)
	}
	c.SetSpec(more.String())
	c.Start("node4")
	c.CheckHealthy()
	if s := c.AwaitConverged(); len(s.Nodes) != 4 {
		t.Errorf("%d nodes after ADD NODE, want 4", len(s.Nodes))
	}
	if plan := c.Plan(more.String()); !plan.Empty() {
		t.Errorf("the spec file with the node differs from the result of ADD NODE: %+v", plan.Steps)
	}
	standby := c.Connect("b")
	var done bool
	for query, want := range map[string]string{
		"SELECT pgraft_init(2, '" + c.Host("b") + "', 5432)": "",
		"SELECT pgraft_start()":                              "",
		"SELECT pgraft_init(3, '" + c.Host("b") + "', 5432)": `the spec has node "b" { id = 2, host = "` + c.Host("b") + `"`,
		"SELECT pgraft_stop()":                               "ramd is not stopped in SQL",
		"SELECT pgraft_remove_node(1)":                       "node a is the primary and cannot be removed",
	} {
		if err := standby.QueryRow(t.Context(), query).Scan(&done); want == "" && (err != nil || !done) ||
			want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: %t, %v, want %q", query, done, err, want)
		}
	}
	if err := standby.QueryRow(t.Context(), "SELECT pgraft_remove_node(4)").Scan(&done); err != nil || !done {
		t.Fatal(done, err)
	}
	c.CheckRemoved("node4")
	c.SetSpec(cluster.ThreeNodes.String())
	c.CheckHealthy()
	c.Stop("node4")
}
