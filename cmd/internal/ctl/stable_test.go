package ctl

import (
	"cmp"
	"encoding/json"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/ramhq/ram/cmd/internal/ctl/cli"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// This test and the next hold the JSON output to examples/guides/stability.md. They check the keys that ramctrl adds,
// and that it passes the API's objects on. make check protects the fields of those objects.
func TestStableOutputOfCommands(t *testing.T) {
	const backup = `{"id": "1", "repository": "main"}`
	for _, test := range []struct{ command, call, response, keys string }{
		{"status", "GET /status", `{"nodes": [{"name": "a"}]}`, "primary nodes.name"},
		{"health", "GET /status", `{"conditions": [{"code": "no_primary", "severity": "error", "message": "no primary"}]}`, "cluster healthy paused problems.code problems.message"},
		{"nodes", "GET /nodes", `[{"name": "a"}]`, "nodes.name nodes.voter"},
		{"nodes list", "GET /nodes", `[{"name": "a"}]`, "nodes.name nodes.voter"},
		{"events list --limit 5", "GET /events", `{"events": [{"seq": 1}]}`, "seq severity"},
		{"events", "GET /events", `{"events": [{"seq": 1}]}`, "seq severity"},
		{"audit", "GET /audit", `{"entries": [{"node": "a"}]}`, "at who"},
		{"replication status", "GET /replication/status", `{"standbys": [{}]}`, "primary standbys.node"},
		{"history", "GET /history", `[{"number": 1}]`, "revisions.number"},
		{"history 1", "GET /history/1", `{"number": 1}`, "number digest"},
		{"plan", "POST /plan", `{"plan": {"steps": [{}]}}`, "steps.kind summary.destructive"},
		{"source status", "GET /source", `{}`, "source.state"},
		{"operation list", "GET /operations", `[{"id": 1}]`, "operations.id"},
		{"operation show 1", "GET /operations/1", `{"operation": {"id": 1}}`, "operation.id progress.run"},
		{"backup list", "GET /backups", "[" + backup + "]", "backups.id backups.repository"},
		{"backup show 1", "GET /backups/1", backup, "id repository"},
		{"token list", "GET /tokens", `[{"name": "ann"}]`, "tokens.name"},
		{"token create ann --role viewer", "POST /tokens/create", `{"name": "ann", "token": "x"}`, "name token"},
		{"token rotate ann", "POST /tokens/rotate", `{"name": "ann", "token": "x"}`, "name token"},
		{"version", "GET /nodes", `[{"name": "a"}]`, "version nodes.node nodes.ramd"},
		{"validate ../../../examples/quickstart.hcl", "", "", "valid"},
		{"status", "GET /status", `"not a status"`, "error.code error.message"},
	} {
		t.Run(test.command, func(t *testing.T) {
			f := ctltest.NewCluster(t, allCommands)
			f.Always(test.call, json.RawMessage(test.response))
			got := ctltest.Operator{Cluster: f}.Run(t.Context(), strings.Fields(test.command+" -o json")...)
			checkKeys(t, cmp.Or(got.Stdout, got.Stderr), test.keys)
		})
	}
}

// allCommands returns ramctrl's commands for the root command of ctltest, which has no groups.
func allCommands(a *cli.App) []*cobra.Command {
	commands := root(a).Commands()
	for _, c := range commands {
		c.GroupID = ""
	}
	return commands
}

func TestStableOutputOfResults(t *testing.T) {
	plan := &planner.Plan{}
	for keys, result := range map[string]any{
		"outcome reason revision run steps.state plan.summary": follow.RunResult{
			Reason: "x", Revision: 1, Run: 1, Steps: []state.RunStep{{}}, Plan: plan,
		},
		"outcome reason operation.id steps.state": follow.OperationResult{
			Reason: "x", Operation: &state.Operation{}, Steps: []state.RunStep{{}},
		},
		"outcomes restarts writes_interrupted destructive clusters.path clusters.outcome clusters.plan.summary": render.PlanSet{
			Clusters: []render.ClusterPlan{{Plan: plan}},
		},
	} {
		text, err := json.Marshal(result)
		if err != nil {
			t.Fatal(err)
		}
		checkKeys(t, string(text), keys)
	}
}

// checkKeys fails the test unless a JSON document has all keys, which are separated by spaces. A dot leads into an
// object, or into the first element of a list.
func checkKeys(t *testing.T, document, keys string) {
	t.Helper()
	for path := range strings.FieldsSeq(keys) {
		var value any
		ctltest.DecodeOnly(t, document, &value)
		for key := range strings.SplitSeq(path, ".") {
			if list, _ := value.([]any); len(list) > 0 {
				value = list[0]
			}
			object, _ := value.(map[string]any)
			var found bool
			if value, found = object[key]; !found {
				t.Errorf("the output lacks the promised key %s:\n%s", path, document)
				break
			}
		}
	}
}
