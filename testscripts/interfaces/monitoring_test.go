package interfaces

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// fetch requests a path from a node's API port without a token, and decodes the JSON response.
func fetch(t *testing.T, c *cluster.Cluster, node, path string, into any) {
	t.Helper()
	response, err := http.Get("http://" + c.Addr(node) + path)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if err := json.NewDecoder(response.Body).Decode(into); err != nil || response.StatusCode != http.StatusOK {
		t.Fatalf("node %s, %s: %s, %v", node, path, response.Status, err)
	}
}

// checkPatroni queries every node as a Patroni client would. Node a is the primary.
func checkPatroni(t *testing.T, c *cluster.Cluster) {
	for _, node := range cluster.ABC {
		c.Until("node "+node+" lists all members", func() bool { // a report can be late
			var all struct {
				Members []struct{ Name, Role, State string }
			}
			fetch(t, c, node, "/cluster", &all)
			var roles string
			for _, m := range all.Members {
				roles += m.Name + " " + m.Role + " " + m.State + " "
			}
			return roles == "a leader running b quorum_standby streaming c quorum_standby streaming "
		})
		var own struct {
			Patroni       struct{ Name string }
			ServerVersion int `json:"server_version"`
			DCSLastSeen   int `json:"dcs_last_seen"`
			Timeline      int
			XLog          map[string]any
		}
		fetch(t, c, node, "/patroni", &own)
		position := map[bool]string{true: "location", false: "replayed_location"}[node == "a"]
		if own.Patroni.Name != node || own.XLog[position] == nil || own.ServerVersion < 130000 || own.Timeline == 0 ||
			own.DCSLastSeen == 0 {
			t.Errorf("node %s reports %+v", node, own)
		}
	}
	var config struct {
		Revision   int
		PostgreSQL struct{ Parameters map[string]string }
	}
	if fetch(t, c, "b", "/config", &config); config.Revision == 0 || config.PostgreSQL.Parameters["wal_level"] == "" {
		t.Errorf("the configuration is %+v", config)
	}
}

// checkHistory checks the latest change of primary, which was a switchover to b.
func checkHistory(t *testing.T, c *cluster.Cluster) {
	var history [][]any
	if fetch(t, c, "c", "/history", &history); len(history) == 0 || history[len(history)-1][4] != "b" {
		t.Errorf("the history is %v", history)
	}
}

// checkStream checks that every node streams an event as it happens, whether or not it is the leader, and that a client
// can resume the stream with Last-Event-ID.
func checkStream(t *testing.T, c *cluster.Cluster) {
	ctx, cancel := context.WithTimeout(t.Context(), cluster.Timeout)
	defer cancel()
	last := fmt.Sprint(c.LastEvent())
	next := func(node, do string) (id string) {
		t.Helper()
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+c.Addr(node)+"/api/v1/events", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header = http.Header{
			"Accept": {"text/event-stream"}, "Authorization": {"Bearer " + c.Token()},
			"Last-Event-Id": {last},
		}
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		c.CtlOK(do)
		lines := bufio.NewScanner(response.Body)
		for lines.Scan() {
			if number, ok := strings.CutPrefix(lines.Text(), "id: "); ok {
				id = number
			}
			if strings.Contains(lines.Text(), `"kind":"pause"`) {
				return id
			}
		}
		t.Fatalf("node %s streams no event of ramctrl %s: %s, %v", node, do, response.Status, lines.Err())
		return ""
	}
	for _, node := range cluster.ABC {
		last = next(node, "pause")
		last = next(node, "resume")
	}
}

// inheritedNames lists the metrics whose names come from other projects and do not follow Prometheus conventions.
var inheritedNames = []string{
	"ramd_cluster_nodes_total", "ramd_cluster_healthy_nodes_total", "ramd_postgresql_connections_total",
	"pg_stat_activity_count", "pg_locks_count",
}

// metricsOf returns one value for each metric at an address. The value is 0 only if all series of the metric are 0.
func metricsOf(t *testing.T, address string) map[string]string {
	t.Helper()
	response, err := http.Get("http://" + address + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	found, kind, help := map[string]string{}, "", ""
	for lines := bufio.NewScanner(response.Body); lines.Scan(); {
		line := lines.Text()
		name, rest, _ := strings.Cut(line, " ")
		if name == "#" {
			what, rest, _ := strings.Cut(rest, " ")
			name, text, _ := strings.Cut(rest, " ")
			if what == "HELP" {
				help, kind = text, ""
				continue
			}
			kind = text
			isTotal := strings.HasSuffix(name, "_total")
			if help == "" || isTotal != (kind == "counter") && !slices.Contains(inheritedNames, name) {
				t.Errorf("%s is a %s, and its help is %q", name, kind, help)
			}
			continue
		}
		name, _, _ = strings.Cut(name, "{")
		if kind == "" {
			t.Errorf("%s has no type", name)
		}
		if value := line[strings.LastIndexByte(line, ' ')+1:]; value != "0" || found[name] == "" {
			found[name] = value
		}
	}
	return found
}

// checkMetrics reads each node's metrics on both ports. Node a is the primary.
func checkMetrics(t *testing.T, c *cluster.Cluster) {
	leader := c.Leader()
	for _, node := range cluster.ABC {
		for _, address := range []string{c.Host(node) + ":9090", c.Addr(node)} {
			var found map[string]string
			// The statistics query has a 500 ms timeout, which a busy machine can exceed.
			c.Until("node "+node+" has PostgreSQL's statistics", func() bool {
				found = metricsOf(t, address)
				return found["pg_settings_max_connections"] != "" && found["pg_database_size_bytes"] != "" &&
					found["ramd_postgresql_replication_lag_seconds"] != ""
			})
			isPrimary := map[bool]string{true: "1", false: "0"}[node == "a"]
			for name, want := range map[string]string{
				"ramd_postgresql_running": "1", "ramd_postgresql_primary": isPrimary, "patroni_primary": isPrimary,
				"patroni_postgres_running": "1", "pg_up": "1",
			} {
				if found[name] != want {
					t.Errorf("%s: %s is %q, want %s", address, name, found[name], want)
				}
			}
			for _, name := range []string{
				"ramd_api_requests_total", "ramd_certificate_expiry_timestamp_seconds",
				"ramd_postgresql_connections_total", "ramd_postgresql_queries_total",
				"ramd_postgresql_replication_lag_seconds", "pg_stat_database_xact_commit", "pg_stat_activity_count",
				"pg_stat_bgwriter_buffers_alloc_total",
				"pg_database_size_bytes", "pg_settings_max_connections", "pg_settings_shared_buffers_bytes",
				"process_resident_memory_bytes", "go_goroutines",
			} {
				if value := found[name]; value == "" || value == "0" && name != "ramd_postgresql_replication_lag_seconds" {
					t.Errorf("%s: %s is %q", address, name, value)
				}
			}
			// PostgreSQL 17 moved this counter to another view. Both names are exported.
			for _, name := range []string{
				"pg_stat_bgwriter_buffers_checkpoint_total",
				"pg_stat_checkpointer_buffers_written_total",
			} {
				if found[name] == "" {
					t.Errorf("%s: %s is missing", address, name)
				}
			}
			if _, ok := found["ramd_cluster_nodes_total"]; ok != (node == leader) && c.Leader() == leader {
				t.Errorf("%s: exports cluster-wide metrics = %t; want them on the leader (%s) only", address, ok, leader)
			}
		}
	}
}
