package interfaces

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/openapi"
)

// responsesMatchOpenAPI sends every read request in the OpenAPI document to each node, and validates the responses.
func responsesMatchOpenAPI(t *testing.T, c *cluster.Cluster) {
	get := func(node, path string) (int, http.Header, []byte) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+c.Addr(node)+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer "+c.Token())
		response, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		if err != nil {
			t.Fatal(err)
		}
		return response.StatusCode, response.Header, text
	}
	for _, node := range c.Running() {
		_, _, document := get(node, "/api/v1/openapi.json")
		requests, err := openapi.Requests(document)
		if err != nil {
			t.Fatal(err)
		}
		for _, described := range requests {
			if described.Method != http.MethodGet {
				continue
			}
			url := strings.ReplaceAll(described.URL(), "wait=30s", "wait=1ms")
			url = strings.NewReplacer("/history/7", "/history/1", "after=7", "after=0").Replace(url)
			code, header, text := get(node, url)
			for deadline := time.Now().Add(cluster.Timeout); code == http.StatusMisdirectedRequest && time.Now().Before(deadline); {
				code, header, text = get(node, url) // clients of the API must retry
			}
			if err := described.Check(code, header, text); err != nil {
				t.Errorf("node %s, %s: %v\n%s", node, url, err, text)
			}
			isExpected := code == http.StatusOK || described.Security != nil && code == http.StatusServiceUnavailable
			if url == "/api/v1/source" {
				isExpected = code == http.StatusConflict // this cluster has no Git source
			}
			if len(described.Parameters) == 0 && !isExpected {
				t.Errorf("node %s, %s: HTTP %d\n%s", node, url, code, text)
			}
		}
	}
}

// reportsHealth waits until every node correctly reports a healthy cluster with primary a.
func reportsHealth(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	c.Await("every node reports the cluster's health", func(status.Status) error {
		for id, node := range cluster.ABC {
			for _, check := range []func(*cluster.Cluster, string) error{isHealthy, isDescribed, replicatesFromA} {
				if err := check(c, node); err != nil {
					return fmt.Errorf("node %s (%d): %w", node, id+1, err)
				}
			}
		}
		return nil
	})
}

// isHealthy queries a node's health endpoints, two of them without a token.
func isHealthy(c *cluster.Cluster, node string) error {
	var ramd, own, whole healthResponse
	err := c.RequestAs("", node, http.MethodGet, "/health", nil, &ramd)
	if err != nil || !ramd.Healthy || !slices.Contains(cluster.ABC, ramd.Leader) {
		return fmt.Errorf("its ramd is not healthy: %+v, %v", ramd, err)
	}
	if err := c.RequestAs("", node, http.MethodGet, "/node/health", nil, &own); err != nil || !own.Healthy ||
		own.Node != node {
		return fmt.Errorf("its PostgreSQL is not healthy: %+v, %v", own, err)
	}
	if err := c.Get(node, "/cluster/health", &whole); err != nil || !whole.Healthy || len(whole.Reasons) > 0 {
		return fmt.Errorf("the cluster is not healthy: %+v, %v", whole, err)
	}
	return nil
}

func isDescribed(c *cluster.Cluster, node string) error {
	var info struct {
		Node   string
		Role   state.Role
		Uptime float64 `json:"uptime_seconds"`
		Host   struct {
			CPUs   int
			Memory int64 `json:"memory_bytes"`
			Disks  []any
		}
	}
	role := map[bool]state.Role{true: state.RolePrimary, false: state.RoleStandby}[node == "a"]
	err := c.Get(node, "/node/info", &info)
	h := info.Host
	if err != nil || info.Node != node || info.Role != role || info.Uptime <= 0 || h.CPUs == 0 || h.Memory == 0 ||
		len(h.Disks) == 0 {
		return fmt.Errorf("unexpected node info: %+v, %v", info, err)
	}
	return nil
}

func replicatesFromA(c *cluster.Cluster, node string) error {
	var replication status.Replication
	err := c.Get(node, "/replication/status", &replication)
	streaming := 0
	for _, s := range replication.Standbys {
		if s.Receiver == "streaming" && s.Upstream == "a" && s.LagBytes >= 0 && s.LagSeconds >= 0 && s.ID > 1 {
			streaming++
		}
	}
	if err != nil || replication.Primary != "a" || streaming != 2 || len(replication.Slots) < 2 ||
		replication.SyncStandbys != 1 {
		return fmt.Errorf("unexpected replication status: %+v, %v", replication, err)
	}
	return nil
}

// healthResponse contains the fields common to all health responses.
type healthResponse struct {
	Healthy      bool
	Node, Leader string
	Role         state.Role
	Reasons      []string
}
