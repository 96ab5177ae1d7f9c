package nodechange_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/nodechange"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// cluster has the nodes a and b in revision 4.
type cluster struct {
	applied *api.ApplyRequest
	steps   []planner.Step
	effects []planner.Effect
	stale   int // how many plans are stale
	empty   bool
}

func (c *cluster) Spec(context.Context) (api.SpecResponse, error) {
	if c.empty {
		return api.SpecResponse{Spec: spec.NewCluster("shop")}, nil
	}
	current, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "x", Text: []byte(`cluster "shop" {
  postgres {
    version = 15
  }
  node "a" {
    host = "10.0.0.1"
  }
  node "b" {
    host = "10.0.0.2"
  }
}`)}}, hclspec.Options{})
	if diagnostics.HasErrors() {
		return api.SpecResponse{}, diagnostics
	}
	return api.SpecResponse{Revision: 4, Spec: current}, nil
}

func (c *cluster) Plan(context.Context, api.PlanRequest) (api.PlanResponse, error) {
	return api.PlanResponse{Plan: planner.Plan{Base: planner.Base{Revision: 4}, Steps: c.steps, Effects: c.effects}}, nil
}

func (c *cluster) Apply(_ context.Context, r api.ApplyRequest) (api.ApplyResponse, error) {
	if c.stale > 0 {
		c.stale--
		return api.ApplyResponse{}, api.Errorf(http.StatusPreconditionFailed, "the plan is stale")
	}
	c.applied = &r
	return api.ApplyResponse{Revision: 5, Run: 9}, nil
}

func TestDefaultsOfANewNode(t *testing.T) {
	for name, c := range map[string]struct {
		request api.AddNodeRequest
		want    string // the new node: its number, name, host and port; or an error
	}{
		"a number and an address":             {api.AddNodeRequest{Node: "4", Address: "10.0.0.4"}, "4 node4 10.0.0.4 5432"},
		"a number, a hostname and an address": {api.AddNodeRequest{Node: "4", Hostname: "db4.example.com", Address: "10.0.0.4", Port: 5433}, "4 db4 10.0.0.4 5433"},
		"a hostname that is not a valid name": {api.AddNodeRequest{Node: "4", Hostname: "10.0.0.4"}, "4 node4 10.0.0.4 5432"},
		"a name":                              {api.AddNodeRequest{Node: "c", Address: "10.0.0.3"}, "3 c 10.0.0.3 5432"},
		"an existing node":                    {api.AddNodeRequest{Node: "2", Address: "10.0.0.2"}, "unchanged"},
		"the number of another node":          {api.AddNodeRequest{Node: "2", Address: "10.0.0.3"}, "409 the spec has another node 2: b"},
		"the name of another node":            {api.AddNodeRequest{Node: "b", Address: "10.0.0.3"}, "409 the spec has another node b"},
		"a hostname with the name of a node":  {api.AddNodeRequest{Node: "3", Hostname: "b", Address: "10.0.0.3"}, "409 the spec has another node b"},
		"no address":                          {api.AddNodeRequest{Node: "4"}, "400 a new node needs"},
		"an empty request":                    {api.AddNodeRequest{}, "400 a new node needs"},
		"a negative number":                   {api.AddNodeRequest{Node: "-1", Address: "10.0.0.4"}, "400 "},
	} {
		t.Run(name, func(t *testing.T) {
			shop := &cluster{stale: 2}
			got, err := nodechange.Add(t.Context(), shop, c.request)
			output := describe(err)
			switch {
			case err == nil && shop.applied == nil:
				output = "unchanged"
			case err == nil:
				n := shop.applied.Spec.Nodes[2]
				output = fmt.Sprintf("%d %s %s %d", n.ID, n.Name, n.Host, n.Ports.Postgres)
				if got.Node != n.Name || got.Revision != 5 || got.Run != 9 || shop.applied.AllowDestroy || shop.applied.Base == nil {
					t.Errorf("the response is %+v, and the request to apply was %+v", got, shop.applied)
				}
			}
			if !strings.HasPrefix(output, c.want) {
				t.Errorf("%s, want %s", output, c.want)
			}
		})
	}
}

func TestARemovalDestroysOnlyTheNamedNode(t *testing.T) {
	dataOfB := planner.Step{Node: "b", Destroys: "the data directory of b"}
	for name, c := range map[string]struct {
		node  api.NodeRef
		steps []planner.Step
		want  string
	}{
		"by number":                  {"2", []planner.Step{dataOfB}, ""},
		"by name":                    {"b", []planner.Step{dataOfB}, ""},
		"another destructive change": {"b", []planner.Step{dataOfB, {Node: "a", Destroys: "all backups"}}, "409 this would also destroy all backups"},
		"a node that is unknown":     {"7", nil, "404 the spec has no node 7"},
	} {
		t.Run(name, func(t *testing.T) {
			shop := &cluster{steps: c.steps}
			_, err := nodechange.Remove(t.Context(), shop, api.RemoveNodeRequest{Node: c.node})
			if output := describe(err); !strings.HasPrefix(output, c.want) || (err == nil) != (c.want == "") {
				t.Fatalf("%s, want %s", output, c.want)
			}
			if err == nil && (len(shop.applied.Spec.Nodes) != 1 || !shop.applied.AllowDestroy) {
				t.Errorf("applied %+v", shop.applied)
			}
		})
	}
	if _, err := nodechange.Remove(t.Context(), &cluster{empty: true}, api.RemoveNodeRequest{Node: "1"}); !strings.HasPrefix(describe(err), "409 no spec") {
		t.Errorf("before the first spec: %v", err)
	}
}

func TestANodeChangeDoesNotMakeThePoolersLockOutClients(t *testing.T) {
	const enforces = "can lock out clients that hba does not admit"
	for name, c := range map[string]struct {
		effect planner.Effect
		want   string
	}{
		"a client may be affected": {
			planner.Effect{Impact: spec.ImpactLockout, Object: "pooler", Text: enforces},
			"409 the new spec " + enforces + ": use ramctrl plan and ramctrl apply",
		},
		"no recent client is affected": {planner.Effect{Impact: spec.ImpactLockout, Object: "pooler", Text: enforces, Cleared: true}, ""},
		"an effect of the request":     {planner.Effect{Impact: spec.ImpactLockout, Object: "node b"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			adding := &cluster{effects: []planner.Effect{c.effect}}
			_, err := nodechange.Add(t.Context(), adding, api.AddNodeRequest{Node: "c", Address: "10.0.0.3"})
			if describe(err) != c.want || (adding.applied == nil) != (err != nil) {
				t.Errorf("Add returned %v, and applied %+v", err, adding.applied)
			}
			removing := &cluster{effects: []planner.Effect{c.effect}}
			_, err = nodechange.Remove(t.Context(), removing, api.RemoveNodeRequest{Node: "b"})
			if describe(err) != c.want || (removing.applied == nil) != (err != nil) {
				t.Errorf("Remove returned %v, and applied %+v", err, removing.applied)
			}
		})
	}
}

func describe(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprintf("%d %s", api.HTTPStatus(err), err)
}
