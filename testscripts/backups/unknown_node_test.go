package backups

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/openapi"
)

// noSuchNode sends every request in the OpenAPI document that takes a node name, with an unknown name.
func noSuchNode(t *testing.T, c *cluster.Cluster) {
	const nobody = "nobody"
	document, err := os.ReadFile("../../cmd/internal/server/httpapi/openapi.json")
	if err != nil {
		t.Fatal(err)
	}
	requests, err := openapi.Requests(document)
	if err != nil {
		t.Fatal(err)
	}
	nodeFields := []string{"node", "node_id", "nodes", "target_node", "from", "to"}
	revision, requested := c.AwaitConverged().Revision, 0
	rejects := func(described openapi.Request, query string, in any) {
		requested++
		path := strings.TrimPrefix(strings.ReplaceAll(described.Path, "{cause}", "switchover"), "/api/v1") + query
		err := c.RequestAs(c.Token(), c.Leader(), described.Method, path, in, nil)
		if err == nil || !strings.HasPrefix(err.Error(), "404 ") || !strings.Contains(err.Error(), nobody) {
			t.Errorf("%s %s with %v: %v", described.Method, path, in, err)
		}
	}
	for _, described := range requests {
		for _, p := range described.Parameters {
			if p.Value.In == "query" && slices.Contains(nodeFields, p.Value.Name) &&
				p.Value.Schema.Value.Type.Includes("string") {
				rejects(described, "?"+p.Value.Name+"="+nobody, nil)
			}
		}
		if described.RequestBody == nil || described.Path == "/api/v1/cluster/add-node" {
			continue
		}
		fields := described.RequestBody.Value.Content["application/json"].Schema.Value.Properties
		for name, field := range fields {
			if !slices.Contains(nodeFields, name) {
				continue
			}
			body := map[string]any{name: nobody}
			if field.Value.Type.Includes("array") {
				body[name] = []string{nobody}
			}
			if fields["level"] != nil {
				body["level"] = "info"
			}
			if fields["for_ns"] != nil {
				body["for_ns"] = time.Minute
			}
			rejects(described, "", body)
		}
	}
	if s, _ := c.Status(); s.Revision != revision || requested < 15 {
		t.Errorf("revision %d became %d after %d requests", revision, s.Revision, requested)
	}
}
