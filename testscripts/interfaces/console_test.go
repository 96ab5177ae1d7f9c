package interfaces

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// checkConsole queries the SQL console of each node with psql and pgx. Node a is the primary.
func checkConsole(t *testing.T, c *cluster.Cluster) {
	for id, node := range cluster.ABC {
		c.Until("psql at node "+node+" shows three healthy nodes", func() bool {
			var names []string
			for row := range strings.Lines(c.Console(node, "SHOW NODES")) {
				if columns := strings.Split(row, "|"); len(columns) > 4 {
					names = append(names, strings.Join(columns[:5], " "))
				}
			}
			return slices.Equal(names, []string{"1 a primary running t", "2 b standby running t", "3 c standby running t"})
		})
		conn, err := pgx.Connect(t.Context(), "host="+filepath.Join(c.StateDir(node), "sql")+
			" port=5432 user=me dbname=ram default_query_exec_mode=simple_protocol")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close(context.Background())
		var name, primary string
		var number int
		if err := conn.QueryRow(t.Context(), "SHOW STATUS").Scan(nil, &name, &number, nil, &primary, nil, nil, nil, nil,
			nil, nil, nil, nil, nil, nil); err != nil {
			t.Fatal(err)
		}
		if name != node || number != id+1 || primary != "a" {
			t.Errorf("pgx at node %s: this is %s, number %d, and the primary is %s", node, name, number, primary)
		}
		runListedCommands(t, conn)
	}
}

// runListedCommands runs each SHOW command that HELP lists.
func runListedCommands(t *testing.T, conn *pgx.Conn) {
	t.Helper()
	rows, err := conn.Query(t.Context(), "HELP")
	if err != nil {
		t.Fatal(err)
	}
	listed, err := pgx.CollectRows(rows, pgx.RowToMap)
	if err != nil || len(listed) < 8 {
		t.Fatalf("HELP: %v, %v", listed, err)
	}
	for _, row := range listed {
		command := fmt.Sprint(row["command"])
		if !strings.HasPrefix(command, "SHOW ") {
			continue
		}
		for _, query := range []string{
			strings.NewReplacer("[LIMIT n]", "", "[AS JSON]", "").Replace(command),
			strings.NewReplacer("[LIMIT n]", "LIMIT 3", "[AS JSON]", "AS JSON").Replace(command),
		} {
			if _, err := conn.Exec(t.Context(), query); err != nil {
				t.Errorf("%s: %v", query, err)
			}
		}
	}
}

// checkExtension creates the extension on the primary, and calls its functions on each node.
func checkExtension(t *testing.T, c *cluster.Cluster) {
	if os.Geteuid() != 0 && len(c.Query("a", "SELECT name FROM pg_available_extensions WHERE name = 'pgraft'")) == 0 {
		t.Skip("only root can install the extension's files in this installation of PostgreSQL")
	}
	c.Exec("a", "CREATE EXTENSION pgraft")
	c.Exec("a", "CREATE ROLE watcher IN ROLE pg_monitor")
	c.Exec("a", "CREATE ROLE anybody")
	for id, node := range cluster.ABC {
		c.Until("node "+node+" has replayed the extension", func() bool {
			return slices.Equal(c.Query(node, "SELECT count(*)::text FROM pg_roles WHERE rolname = 'anybody'"), []string{"1"})
		})
		conn := c.Connect(node)
		request := func(query string) string {
			var response string
			if err := conn.QueryRow(t.Context(), query).Scan(&response); err != nil {
				t.Errorf("node %s: %s: %v", node, query, err)
			}
			return response
		}
		request("SELECT set_config('role', 'watcher', false)")
		isLeader := map[bool]string{true: "true", false: "false"}[node == "a"]
		for query, want := range map[string]string{
			"SELECT concat_ws(' ', node_id, leader_id, state, num_nodes, healthy) FROM pgraft_get_cluster_status()": map[string]string{
				"a": "1 1 primary 3 t", "b": "2 1 standby 3 t", "c": "3 1 standby 3 t",
			}[node],
			"SELECT string_agg(node_id || ' ' || is_leader, ', ' ORDER BY node_id) FROM pgraft_get_nodes()": "1 true, 2 false, 3 false",
			"SELECT pgraft_is_leader()::text":                                                                             isLeader,
			"SELECT pgraft_get_leader()::text":                                                                            "1",
			"SELECT pgraft_is_cluster_healthy()::text":                                                                    "true",
			"SELECT concat(healthy, reason) FROM pgraft_get_cluster_health()":                                             "t",
			"SELECT (pgraft_version() <> '')::text":                                                                       "true",
			"SELECT max(value)::text FROM pgraft_get_performance_metrics() WHERE metric = 'ramd_postgresql_running'":      "1",
			"SELECT (max(value) > 0)::text FROM pgraft_get_system_stats() WHERE metric = 'process_resident_memory_bytes'": "true",
			"SELECT string_agg(name, ' ' ORDER BY name) FROM pgraft.nodes":                                                "a b c",
			"SELECT string_agg(node || ' ' || receiver, ' ' ORDER BY node) FROM pgraft.replication":                       "b streaming c streaming",
			"SELECT (count(*) > 0)::text FROM pgraft.events WHERE at > now() - interval '1 day'":                          "true",
			"SELECT count(*)::text FROM pgraft.backups":                                                                   "0",
		} {
			// A late report makes a node unhealthy for a moment.
			c.Until(fmt.Sprintf("%s returns %q on node %s", query, want, node), func() bool {
				got := request(query)
				if got != want {
					t.Logf("node %s (%d): %s: %s", node, id+1, query, got)
				}
				return got == want || t.Failed()
			})
		}
		// A caller's settings must not affect functions that run with their owner's privileges.
		request("SELECT set_config('search_path', 'pg_temp, public', false)")
		_, _ = conn.Exec(t.Context(), "SET standard_conforming_strings = off") // PostgreSQL 19 rejects it
		if got := request("SELECT pgraft_get_leader()::text"); got != "1" {
			t.Errorf("node %s: with other settings the leader is %s", node, got)
		}
		rejected := func(role, query string) {
			t.Helper()
			request("SELECT set_config('role', '" + role + "', false)")
			var problem *pgconn.PgError
			if _, err := conn.Exec(t.Context(), query); !errors.As(err, &problem) || problem.Code != "42501" {
				t.Errorf("node %s: %s may run %s: %v", node, role, query, err)
			}
		}
		rejected("watcher", "SELECT pgraft.ask('SHOW NODES')")
		rejected("watcher", "SELECT * FROM pgraft.dblink('host=/', 'SHOW NODES') AS t(json text)")
		rejected("anybody", "SELECT pgraft_get_leader()")
		rejected("anybody", "SELECT * FROM pgraft.nodes")
	}
}
