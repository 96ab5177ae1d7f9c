// Package nodechange adds and removes nodes by number and address, for the HTTP API and the SQL console. It edits the
// current spec and applies the result as ramctrl apply does.
package nodechange

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// Cluster is the cluster to change.
type Cluster interface {
	Spec(ctx context.Context) (api.SpecResponse, error)
	Plan(ctx context.Context, r api.PlanRequest) (api.PlanResponse, error)
	Apply(ctx context.Context, r api.ApplyRequest) (api.ApplyResponse, error)
}

// Add adds a node to the spec and applies it. It does nothing if the node is already in the spec. It returns an
// *api.Error with status 400 for an incomplete request, and 409 if the change is rejected.
func Add(ctx context.Context, c Cluster, r api.AddNodeRequest) (api.NodesChanged, error) {
	host := cmp.Or(r.Address, r.Hostname)
	if r.Node == "" || host == "" {
		return api.NodesChanged{}, api.Errorf(http.StatusBadRequest, "a new node needs a node_id, and an address or a hostname")
	}
	// r.Node is a name or a number. AddNode chooses a default for an empty name or a zero ID.
	name, id := string(r.Node), 0
	if number, err := strconv.Atoi(name); err == nil {
		if number < 1 {
			return api.NodesChanged{}, api.Errorf(http.StatusBadRequest, "invalid node number %d: numbers start at 1", number)
		}
		name, id = nameFrom(r.Hostname), number
	}
	message := cmp.Or(r.Message, "add node "+string(r.Node))
	return change{by: r.By, message: message, edit: func(current *spec.Cluster) (*spec.Cluster, string, error) {
		next, err := current.AddNode(name, id, host, r.Port)
		if err != nil {
			return nil, "", err
		}
		added, _ := next.FindNode(string(r.Node))
		return next, added.Name, nil
	}}.apply(ctx, c)
}

// nameFrom returns the first label of a hostname if it is a valid node name, and an empty string otherwise.
func nameFrom(hostname string) string {
	first, _, _ := strings.Cut(hostname, ".")
	if spec.IsName(first) {
		return first
	}
	return ""
}

// Remove removes a node from the spec and applies it. It returns an *api.Error with status 404 for an unknown node, and
// 409 if the change is rejected.
func Remove(ctx context.Context, c Cluster, r api.RemoveNodeRequest) (api.NodesChanged, error) {
	message := cmp.Or(r.Message, "remove node "+string(r.Node))
	return change{by: r.By, message: message, removes: true, edit: func(current *spec.Cluster) (*spec.Cluster, string, error) {
		n, ok := current.FindNode(string(r.Node))
		if !ok {
			return nil, "", api.Errorf(http.StatusNotFound, "the spec has no node %s", cmp.Or(string(r.Node), `""`))
		}
		return current.RemoveNode(n.ID)
	}}.apply(ctx, c)
}

type change struct {
	by, message string
	removes     bool
	// edit returns the changed spec and the name of the added or removed node.
	edit func(*spec.Cluster) (next *spec.Cluster, node string, err error)
}

// retryPause is the time between two attempts.
const retryPause = 200 * time.Millisecond

// apply applies the change. It retries if the plan becomes stale, for example because an earlier change is in progress.
func (ch change) apply(ctx context.Context, c Cluster) (api.NodesChanged, error) {
	for {
		changed, err := ch.try(ctx, c)
		if !errors.Is(err, api.ErrStalePlan) || !clock.Sleep(ctx, retryPause) {
			return changed, err
		}
	}
}

// try plans and applies the change once. The request authorizes the removal of the named node, but no other destructive
// step.
func (ch change) try(ctx context.Context, c Cluster) (api.NodesChanged, error) {
	var none api.NodesChanged
	current, err := c.Spec(ctx)
	if err != nil {
		return none, err
	}
	if current.Revision == 0 {
		return none, api.Conflictf(state.CodeNoSpec, "no spec has been applied yet: run ramctrl apply")
	}
	next, node, err := ch.edit(current.Spec)
	var known *api.Error
	switch {
	case errors.As(err, &known):
		return none, err
	case err != nil:
		return none, api.Errorf(http.StatusConflict, "%s", err)
	case next == current.Spec:
		// AddNode returns the same spec if it already has the node.
		return api.NodesChanged{Revision: current.Revision, Node: node, Note: "the node is already in the spec"}, nil
	}
	planned, err := c.Plan(ctx, api.PlanRequest{Spec: next})
	if err != nil {
		return none, err
	}
	for _, step := range planned.Plan.Steps {
		if step.Destroys != "" && !(ch.removes && step.Node == node) {
			return none, api.Conflictf(state.CodeDestructive,
				"this would also destroy %s: use ramctrl plan and ramctrl apply", step.Destroys)
		}
	}
	// The first revision after an upgrade of ram makes the poolers enforce hba, which the caller has not requested.
	for _, effect := range planned.Plan.Effects {
		if effect.Object == "pooler" && effect.Impact == spec.ImpactLockout && !effect.Cleared {
			return none, api.Conflictf(state.CodeDestructive, "the new spec %s: use ramctrl plan and ramctrl apply", effect.Text)
		}
	}
	resp, err := c.Apply(ctx, api.ApplyRequest{
		Spec: next, Source: string(hclspec.Encode(next)), Message: ch.message, By: ch.by, Base: &planned.Plan.Base,
		AllowDestroy: ch.removes,
	})
	if err != nil {
		return none, err
	}
	note := fmt.Sprintf("the spec has changed: write revision %d into your spec file as well, with ramctrl spec pull",
		resp.Revision)
	return api.NodesChanged{Revision: resp.Revision, Run: resp.Run, Node: node, Note: cmp.Or(resp.Override, note)}, nil
}
