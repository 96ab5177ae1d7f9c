package pgconf_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/spec"
)

func TestSettingsOfSpecsThatPreloadPgraft(t *testing.T) {
	c := spec.NewCluster("shop")
	n := spec.NewNode("b", 2)
	n.Host = "10.0.0.2"
	c.Nodes = []spec.Node{spec.NewNode("a", 1), n}
	for _, test := range []struct{ given, want map[string]string }{
		{map[string]string{"work_mem": "8MB"}, map[string]string{"work_mem": "8MB"}},
		{map[string]string{"shared_preload_libraries": "auto_explain"}, map[string]string{"shared_preload_libraries": "auto_explain"}},
		{map[string]string{"shared_preload_libraries": "pgraft", "pgraft.port": "7001"}, map[string]string{
			"pgraft.node_id": "2", "pgraft.address": "10.0.0.2", "pgraft.port": "5432", "pgraft.cluster_name": "shop", "pgraft.cluster_size": "2",
			"pgraft.heartbeat_interval": "50", "pgraft.election_timeout": "500",
		}},
	} {
		got := test.given
		pgconf.SetForPgraft(got, c, n)
		if diff := cmp.Diff(test.want, got); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
	both := map[string]string{"shared_preload_libraries": "pgraft, auto_explain"}
	if pgconf.SetForPgraft(both, c, n); both["shared_preload_libraries"] != "auto_explain" || both["pgraft.node_id"] != "2" {
		t.Errorf("with another library: %v", both)
	}
}
