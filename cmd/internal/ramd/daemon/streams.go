package daemon

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/localpg"
	"github.com/ramhq/ram/cmd/internal/node/witness"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

var errWitness = api.Errorf(http.StatusConflict, "this node is a witness and has no data")

// streamServer serves the streams that other members open.
type streamServer struct {
	host    *localpg.Manager // nil on a witness
	witness *witness.Service // nil on a data node
}

func (s streamServer) register(server *peer.Server) {
	peer.HandleStream(server, peer.PathStagedWAL, s.acceptStagedWAL)
	peer.HandleStream(server, peer.PathClone, rejectClone)
	peer.HandleStream(server, peer.PathStoredWAL, s.acceptFetchWAL)
	peer.HandleStream(server, peer.PathUpgradeBundle, s.acceptBundle)
}

// cloneRequest is the request with which ram 0.2 and earlier begin a clone.
type cloneRequest struct {
	SystemID pg.SystemID `json:"system_id"`
	Slot     string      `json:"slot,omitempty"`
	MaxRate  pg.Bytes    `json:"max_rate,omitempty"`
}

// rejectClone handles PathClone. The caller reports the error as its problem, and keeps its data directory.
func rejectClone(ctx context.Context, _ cloneRequest) (peer.StreamFunc, error) {
	return nil, api.Errorf(http.StatusConflict, "this version of ram no longer sends clones to older ones: "+
		"upgrade ram on node %s, or run ramctrl nodes reinit %[1]s --from backup", peer.CallerOf(ctx).Node)
}

// fetchBundle opens the stream on which another node sends the bundle of a major upgrade.
func (p peers) fetchBundle(ctx context.Context, node string, attempt uint64) (io.ReadCloser, error) {
	stream, err := p.client.OpenStream(ctx, ramdOf(p.record().Members[node]), peer.PathUpgradeBundle, attempt)
	if err != nil {
		return nil, fmt.Errorf("ramd on node %s: %w", node, err)
	}
	return stream, nil
}

// acceptBundle handles PathUpgradeBundle.
func (s streamServer) acceptBundle(_ context.Context, attempt uint64) (peer.StreamFunc, error) {
	if s.host == nil {
		return nil, errWitness
	}
	return func(ctx context.Context, stream io.ReadWriteCloser) {
		s.host.Upgrades.ServeBundle(ctx, stream, attempt)
	}, nil
}

// fetchStagedWAL opens the stream on which another node sends the WAL of its staged copy.
func (p peers) fetchStagedWAL(ctx context.Context, node string, b state.StagedBranch) (io.ReadCloser, error) {
	stream, err := p.client.OpenStream(ctx, ramdOf(p.record().Members[node]), peer.PathStagedWAL, b)
	if err != nil {
		return nil, fmt.Errorf("ramd on node %s: %w", node, err)
	}
	return stream, nil
}

// acceptStagedWAL handles PathStagedWAL.
func (s streamServer) acceptStagedWAL(_ context.Context, b state.StagedBranch) (peer.StreamFunc, error) {
	if s.host == nil {
		return nil, errWitness
	}
	return func(ctx context.Context, stream io.ReadWriteCloser) { s.host.Stager.ServeWAL(ctx, stream, b) }, nil
}

// fetchWAL opens the stream on which a witness serves its WAL.
func (p peers) fetchWAL(ctx context.Context, node string) (io.ReadWriteCloser, error) {
	return p.client.OpenStream(ctx, ramdOf(p.record().Members[node]), peer.PathStoredWAL, struct{}{})
}

// acceptFetchWAL handles PathStoredWAL.
func (s streamServer) acceptFetchWAL(context.Context, struct{}) (peer.StreamFunc, error) {
	if s.witness == nil {
		return nil, api.Errorf(http.StatusConflict, "this node is not a witness")
	}
	return s.witness.Serve, nil
}
