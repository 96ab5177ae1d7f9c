package spec_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/spec"
)

func TestPgraftIsRemovedFromTheLibraries(t *testing.T) {
	for given, want := range map[string]string{
		"": "", "pgraft": "", `"pgraft"`: "", "pg_stat_statements": "pg_stat_statements", "auto_explain , x": "auto_explain , x",
		"pgraft, pg_stat_statements": "pg_stat_statements", "a,pgraft,b": "a,b", "pgraft2": "pgraft2", "/x/pgraft": "/x/pgraft",
	} {
		if got := spec.WithoutPgraft(given); got != want {
			t.Errorf("%q becomes %q, want %q", given, got, want)
		}
	}
}

func TestLegacyPgraftSettingsWarn(t *testing.T) {
	c := build("a", "b", "c")
	c.Postgres.Parameters = map[string]string{"shared_preload_libraries": "pgraft", "pgraft.node_id": "7", "pgraft.other": "x"}
	var found []string
	for _, p := range c.Validate() {
		if strings.Contains(p.Path, "parameters") {
			found = append(found, string(p.Severity)+" "+p.Summary)
		}
	}
	want := "warning pgraft.node_id has no effect: ramd derives it from other attributes of the spec\nwarning the extension pgraft needs no preloading"
	if got := strings.Join(found, "\n"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestNodesAreAddedAndRemoved(t *testing.T) {
	c := spec.NewCluster("shop")
	describe := func(c *spec.Cluster) string {
		names := ""
		for _, n := range c.Nodes {
			names += n.Name + " "
		}
		return names + strings.Repeat("*", c.Replication.SyncStandbys)
	}
	step := func(next *spec.Cluster, err error, want string) {
		t.Helper()
		if err != nil || describe(next) != want {
			t.Fatalf("got %v, %v, want %s", next, err, want)
		}
		c = next
	}
	add := func(id int, host string) (*spec.Cluster, error) { return c.AddNode("", id, host, 5432) }
	next, err := add(1, "h1")
	step(next, err, "node1 ")
	c.Nodes[0].Ports.API = 8088
	next, err = add(2, "h2")
	step(next, err, "node1 node2 *") // the default for two nodes
	if c.Nodes[1].Ports.API != 8088 {
		t.Errorf("the new node has ports %+v, want those of the first node, %+v", c.Nodes[1].Ports, c.Nodes[0].Ports)
	}
	next, err = add(3, "h3")
	step(next, err, "node1 node2 node3 *")
	c.Replication.SyncStandbys = 2
	next, err = add(4, "h4")
	step(next, err, "node1 node2 node3 node4 **") // 2 was set explicitly
	for _, want := range []string{"node1 node3 node4 **", "node3 node4 *", "node4 "} {
		next, _, err := c.RemoveNode(map[int]int{4: 2, 3: 1, 2: 3}[len(c.Nodes)])
		step(next, err, want)
	}
	if next, err := add(4, "h4"); err != nil || next != c {
		t.Errorf("adding an existing node: %v, %v", next, err)
	}
	if next, err := c.AddNode("node4", 0, "h4", 0); err != nil || next != c {
		t.Errorf("adding an existing node by name: %v, %v", next, err)
	}
	if _, err := add(4, "h5"); err == nil {
		t.Error("a duplicate ID was accepted")
	}
	if _, err := c.AddNode("node4", 5, "h4", 5432); err == nil {
		t.Error("a duplicate name was accepted")
	}
	if next, err := c.AddNode("db", 0, "h5", 0); err != nil || next.Nodes[1].Name != "db" || next.Nodes[1].ID != 5 ||
		next.Nodes[1].Ports != c.Nodes[0].Ports {
		t.Errorf("adding a node without an ID: %+v, %v", next, err)
	}
	if _, _, err := c.RemoveNode(5); err == nil {
		t.Error("an unknown node was removed")
	}
}
