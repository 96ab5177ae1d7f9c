package operator

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/server/nodechange"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/state"
)

// changeTimeout bounds the retries of adding or removing a node while the cluster is changing.
const changeTimeout = 10 * time.Second

// AddNode implements api.Backend.
func (b *Backend) AddNode(ctx context.Context, r api.AddNodeRequest) (api.NodesChanged, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	r.By = requestedBy(ctx, r.By)
	return nodechange.Add(ctx, b, r)
}

// RemoveNode implements api.Backend.
func (b *Backend) RemoveNode(ctx context.Context, r api.RemoveNodeRequest) (api.NodesChanged, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	r.By = requestedBy(ctx, r.By)
	return nodechange.Remove(ctx, b, r)
}

// requestedBy returns by, or else the name of the request's token.
func requestedBy(ctx context.Context, by string) string {
	return cmp.Or(by, "token "+api.HolderIn(ctx).Token)
}

// nodeNamed resolves ref to a node name; it returns "" for an empty ref.
func nodeNamed(rec *state.Record, ref api.NodeRef) (string, error) {
	if ref == "" {
		return "", nil
	}
	if rec.Spec != nil {
		if n, ok := rec.Spec.FindNode(string(ref)); ok {
			return n.Name, nil
		}
	}
	return "", api.Errorf(http.StatusNotFound, "there is no node %s: see ramctrl nodes", ref)
}

// SetReplication implements api.Backend.
func (b *Backend) SetReplication(ctx context.Context, stopped bool, r api.ReplicationRequest) error {
	// Concurrent requests could each rely on the standby that the other one stops.
	b.replication.Lock()
	defer b.replication.Unlock()
	rec := b.Store.Record()
	if rec.Spec == nil {
		return errNoSpec
	}
	if r.Node == "" {
		return api.Errorf(http.StatusBadRequest, "specify the standby with node_id")
	}
	node, err := nodeNamed(rec, r.Node)
	if err != nil {
		return err
	}
	if stopped {
		if reason := reconcile.StopReplicationBlocker(rec, b.Leader.Observed(), node); reason != "" {
			return api.Errorf(http.StatusConflict, "%s", reason)
		}
	}
	return b.Store.Propose(ctx, state.Command{
		At: time.Now().UTC(), By: requestedBy(ctx, r.By), SetReplication: &state.SetReplication{Node: node, Stopped: stopped},
	})
}
