package membership

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// nodesChanged is the response to a request that adds or removes a node.
type nodesChanged struct {
	Revision, Run uint64
	Node          string
}

// changesNodesOverREST adds a node that has no ramd yet, and removes it. Any node accepts the requests.
func changesNodesOverREST(t *testing.T, c *cluster.Cluster) {
	send := func(method, path string, in any) (nodesChanged, error) {
		var done nodesChanged
		err := c.RequestAs(c.Token(), "b", method, "/cluster/"+path, in, &done)
		return done, err
	}
	before := c.AwaitConverged().Revision
	add := map[string]any{"node_id": 7, "hostname": "db7.example.com", "address": c.Host("d"), "port": 5432}
	added, err := send(http.MethodPost, "add-node", add)
	if err != nil || added.Node != "db7" || added.Revision != before+1 || added.Run == 0 {
		t.Fatalf("add-node: %+v, %v", added, err)
	}
	if again, err := send(http.MethodPost, "add-node", add); err != nil || again.Revision != added.Revision {
		t.Errorf("repeated add-node: %+v, %v", again, err)
	}
	c.Await("the cluster waits for the new node", func(s status.Status) error {
		if n := cluster.NodeStatus(s, "db7"); n.Host != c.Host("d") ||
			!strings.Contains(n.Reason, "ramd start --node db7") {
			return fmt.Errorf("node db7: %+v", n)
		}
		return nil
	})
	for body, want := range map[any]string{
		8: "404 Not Found: the spec has no node 8", "nobody": "404",
		1: "409 Conflict: node a is the primary",
	} {
		_, err := send(http.MethodPost, "remove-node", map[string]any{"node_id": body})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("remove-node %v: %v, want %s", body, err, want)
		}
	}
	removed, err := send(http.MethodDelete, "remove-node?node_id=db7", nil)
	if err != nil || removed.Node != "db7" || removed.Revision != before+2 {
		t.Fatalf("remove-node: %+v, %v", removed, err)
	}
	c.CheckHealthy()
	if plan := c.Plan(""); !plan.Empty() {
		t.Errorf("the cluster differs from the original spec: %+v", plan.Steps)
	}
}

// stopsReplication stops replication to c while a writes and b receives. It must stay stopped after a restart of
// PostgreSQL on c.
func stopsReplication(t *testing.T, c *cluster.Cluster) {
	set := func(what, node string) error {
		return c.RequestAs(c.Token(), "b", http.MethodPost, "/replication/"+what, map[string]any{"node_id": node}, nil)
	}
	receiver := func(node string) string {
		var r status.Replication
		c.Until("the Raft leader returns the replication status", func() bool {
			return c.Get(c.Leader(), "/replication/status", &r) == nil
		})
		for _, s := range r.Standbys {
			if s.Node == node {
				return fmt.Sprintf("%s %t", s.Receiver, s.Stopped)
			}
		}
		return ""
	}
	if err := set("stop", "a"); err == nil || !strings.Contains(err.Error(), "409 Conflict: node a is the primary") {
		t.Errorf("stopping replication to the primary: %v", err)
	}
	if err := set("stop", "3"); err != nil {
		t.Fatal(err)
	}
	if r := c.Ctl("secrets", "rotate", "--auto-approve"); r.Code != 1 ||
		!strings.Contains(r.Stderr, "replication to node c, which an operator has stopped") {
		t.Errorf("secrets rotate while replication to c is stopped: %s", r)
	}
	c.Until("c has no WAL receiver", func() bool { return receiver("c") == "stopped true" })
	c.Until("commits do not wait for c", func() bool {
		return !strings.Contains(c.Query("a", "SHOW synchronous_standby_names")[0], "c")
	})
	if err := set("stop", "b"); err == nil || !strings.Contains(err.Error(), "409 Conflict: commits would wait forever") {
		t.Errorf("stopping replication to the last standby: %v", err)
	}
	if r := c.Ctl("replication", "stop", "b"); r.Code != 1 || !strings.Contains(r.Stderr, "commits would wait forever") {
		t.Errorf("ramctrl nodes replication stop of the last standby: %s", r)
	}
	c.Until("ramctrl nodes replication status shows the stop", func() bool {
		shown := c.CtlOK("replication", "status")
		return strings.Contains(shown, "commits wait for standby b.") && strings.Contains(shown, "stopped by an operator")
	})
	c.Exec("a", "CREATE TABLE while_c_waits ()")
	c.CtlOK("restart", "c", "--auto-approve")
	for range 10 {
		time.Sleep(100 * time.Millisecond)
		if got := receiver("c"); got != "stopped true" {
			t.Fatalf("after a restart of c: %s", got)
		}
	}
	if got := c.Query("c", "SELECT count(*)::text FROM pg_class WHERE relname = 'while_c_waits'")[0]; got != "0" {
		t.Error("c has received WAL while its replication was stopped")
	}
	if err := set("start", "c"); err != nil {
		t.Fatal(err)
	}
	c.CheckHealthy()
	if got := c.CtlOK("replication", "stop", "b", "-o", "json"); !strings.Contains(got, `"stopped": true`) {
		t.Errorf("ramctrl nodes replication stop b: %s", got)
	}
	c.Until("b has no WAL receiver", func() bool { return receiver("b") == "stopped true" })
	c.CtlOK("replication", "start", "b")
	c.CheckHealthy()
	c.Exec("a", "DROP TABLE while_c_waits")
}
