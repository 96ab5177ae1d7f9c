package backups

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// backUpOverREST takes a named backup from a node, and waits for it.
func backUpOverREST(t *testing.T, c *cluster.Cluster, name, from string) {
	t.Helper()
	var begun, now struct{ Operation state.Operation }
	err := c.RequestAs(c.Token(), c.Leader(), http.MethodPost, "/backup/create",
		map[string]any{"backup_name": name, "node_id": from}, &begun)
	if err != nil {
		t.Fatal(err)
	}
	c.Until("the backup is done", func() bool {
		return c.Get(c.Leader(), fmt.Sprintf("/operations/%d", begun.Operation.ID), &now) == nil &&
			!now.Operation.InProgress()
	})
	if op := now.Operation; op.Outcome != state.OutcomeDone || op.Job.Node != from || !strings.HasSuffix(op.Job.Result.Backup, "-"+name) {
		t.Fatalf("the backup: %+v", op.Job)
	}
}

// restoreOverREST restores the cluster from the named backup, on the node with the given ID.
func restoreOverREST(t *testing.T, c *cluster.Cluster, name string, node int) {
	t.Helper()
	before := c.AwaitConverged()
	for rejected, want := range map[string]any{
		"404 Not Found: there is no node 9": map[string]any{"backup_name": name, "target_node": 9},
		`there is no backup "other"`:        map[string]any{"backup_name": "other"},
	} {
		err := c.RequestAs(c.Token(), c.Leader(), http.MethodPost, "/backup/restore", want, nil)
		if err == nil || !strings.Contains(err.Error(), rejected) {
			t.Errorf("a restore of %v: %v, want %s", want, err, rejected)
		}
	}
	var begun struct {
		Node   string
		Backup state.CatalogBackup
	}
	if err := c.RequestAs(c.Token(), c.Leader(), http.MethodPost, "/backup/restore",
		map[string]any{"backup_name": name, "target_node": node}, &begun); err != nil {
		t.Fatal(err)
	}
	if begun.Node != cluster.ThreeNodes.Nodes[node-1] || begun.Backup.Name != name {
		t.Errorf("unexpected restore: %+v", begun)
	}
	c.CheckRestored(before)
	if s, _ := c.Status(); s.Primary != begun.Node || !slices.Contains(cluster.ThreeNodes.Nodes, s.Primary) {
		t.Errorf("the primary is %s, and %s was restored", s.Primary, begun.Node)
	}
}
