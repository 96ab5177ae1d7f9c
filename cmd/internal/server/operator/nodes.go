package operator

import (
	"cmp"
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/cmd/internal/server/nodechange"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// NodeService adds, removes and maintains single nodes.
type NodeService struct {
	store  statestore.Store
	leader Observer
	specs  nodechange.Cluster

	callRemoveKept peer.Func[[]string, bool]
	callCheckLinks peer.Func[[]state.Link, []state.LinkResult]

	replication sync.Mutex // held by SetReplication
}

// changeTimeout bounds the retries of adding or removing a node while the cluster is changing.
const changeTimeout = 10 * time.Second

// AddNode implements api.NodeService.
func (s *NodeService) AddNode(ctx context.Context, r api.AddNodeRequest) (api.NodesChanged, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	r.By = requestedBy(ctx, r.By)
	return nodechange.Add(ctx, s.specs, r)
}

// RemoveNode implements api.NodeService.
func (s *NodeService) RemoveNode(ctx context.Context, r api.RemoveNodeRequest) (api.NodesChanged, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	r.By = requestedBy(ctx, r.By)
	return nodechange.Remove(ctx, s.specs, r)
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

// SetReplication implements api.NodeService.
func (s *NodeService) SetReplication(ctx context.Context, stopped bool, r api.ReplicationRequest) error {
	// Concurrent requests could each rely on the standby that the other one stops.
	s.replication.Lock()
	defer s.replication.Unlock()
	rec := s.store.Record()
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
		obs := s.leader.Barrier(ctx) // a standby may have fallen behind since the latest reports
		if reason := planner.StopReplicationBlocker(s.store.Record(), obs, node); reason != "" {
			return api.Errorf(http.StatusConflict, "%s", reason)
		}
	}
	return s.store.Propose(ctx, state.Command{
		At: time.Now().UTC(), By: requestedBy(ctx, r.By), SetReplication: &state.SetReplication{Node: node, Stopped: stopped},
	})
}

// ResetSlot implements api.NodeService.
func (s *NodeService) ResetSlot(ctx context.Context, r api.ResetSlotRequest) error {
	if reason := s.store.Record().ResetSlotBlocker(r.Slot); reason != "" {
		return api.Errorf(http.StatusConflict, "%s", reason)
	}
	return s.store.Propose(ctx, state.Command{At: time.Now().UTC(), By: requestedBy(ctx, r.By), ResetSlot: &state.ResetSlot{Name: r.Slot}})
}

// Clean implements api.NodeService. The node itself checks that the paths are among its retained files.
func (s *NodeService) Clean(ctx context.Context, r api.CleanRequest) (api.CleanResponse, error) {
	if _, ok := s.store.Record().Members[r.Node]; !ok {
		return api.CleanResponse{}, errNoNode(r.Node)
	}
	done, err := s.callRemoveKept(ctx, r.Node, r.Paths)
	if err != nil {
		return api.CleanResponse{}, api.Errorf(http.StatusConflict, "node %s: %s", r.Node, err)
	}
	return api.CleanResponse{InProgress: !done}, nil
}
