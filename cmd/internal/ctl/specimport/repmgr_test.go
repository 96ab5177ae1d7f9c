package specimport

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
)

// importFromRepmgr creates repmgr's metadata table, without installing repmgr, and imports the cluster.
func (b *unmanagedCluster) importFromRepmgr(t *testing.T) {
	b.sql(primaryHost, "CREATE DATABASE repmgr")
	conn, err := pgx.Connect(t.Context(), strings.Replace(b.conninfo(primaryHost), "dbname=postgres", "dbname=repmgr", 1))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	_, err = conn.Exec(t.Context(), fmt.Sprintf(`CREATE SCHEMA repmgr;
CREATE TABLE repmgr.nodes (node_id int, node_name text, type text, slot_name text, priority int, conninfo text);
INSERT INTO repmgr.nodes VALUES (1, 'north', 'primary', NULL, 100, 'host=%[1]s port=%[3]s user=repmgr'),
  (2, 'south', 'standby', 'repmgr_slot_2', 0, 'host=%[2]s port=%[3]s user=repmgr'),
  (3, 'east', 'standby', 'old_archive', 50, 'host=127.0.0.13 port=1 user=repmgr'),
  (4, 'judge', 'witness', NULL, 0, 'host=10.0.0.9 user=repmgr')`, primaryHost, standbyHost, b.port))
	if err != nil {
		t.Fatal(err)
	}
	draft, err := FromServers(t.Context(), b.conninfo(primaryHost), "")
	if err != nil {
		t.Fatal(err)
	}
	nodes := draft.Spec.Nodes
	if len(nodes) != 2 || nodes[0].Name != "north" || nodes[1].Name != "south" || nodes[1].Host != standbyHost || nodes[1].Priority != 0 {
		t.Errorf("nodes %+v", nodes)
	}
	if len(draft.Missing) != 1 || !strings.Contains(draft.Missing[0], `node "east" of repmgr: `) {
		t.Errorf("missing: %q", draft.Missing)
	}
	if one, err := FromServers(t.Context(), fmt.Sprintf("host=%s port=%s user=postgres", b.path("a.run"), b.port), ""); err != nil || one.Spec.Nodes[0].Name != "north" || one.Spec.Nodes[0].Host != primaryHost {
		t.Errorf("through the Unix socket: %+v %v", one.Spec, err)
	}
	if text := string(draft.Text()); !strings.Contains(text, `Left out: witness "judge" of repmgr at 10.0.0.9: `) {
		t.Errorf("the witness is not mentioned:\n%s", text)
	}
}
