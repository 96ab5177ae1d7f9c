package daemon

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/pg/delta"
	"github.com/ramhq/ram/reconcile/state"
)

var errWitness = api.Errorf(http.StatusConflict, "this node is a witness and has no data")

// requestClone opens the stream on which another node serves a clone of its server.
func (m *membership) requestClone(ctx context.Context, node string, r delta.Request) (io.ReadWriteCloser, error) {
	stream, err := m.client.OpenStream(ctx, ramdOf(m.store.Record().Members[node]), peer.PathClone, r)
	if err != nil {
		return nil, fmt.Errorf("request the files from ramd on node %s: %w", node, err)
	}
	return stream, nil
}

// acceptClone handles PathClone.
func (m *membership) acceptClone(ctx context.Context, r delta.Request) (peer.StreamFunc, error) {
	if m.host == nil {
		return nil, errWitness
	}
	node := peer.CallerOf(ctx).Node
	return func(ctx context.Context, stream io.ReadWriteCloser) { m.host.ServeClone(ctx, stream, node, r) }, nil
}

// fetchBundle opens the stream on which another node sends the bundle of a major upgrade.
func (m *membership) fetchBundle(ctx context.Context, node string, attempt uint64) (io.ReadCloser, error) {
	stream, err := m.client.OpenStream(ctx, ramdOf(m.store.Record().Members[node]), peer.PathUpgradeBundle, attempt)
	if err != nil {
		return nil, fmt.Errorf("ramd on node %s: %w", node, err)
	}
	return stream, nil
}

// acceptBundle handles PathUpgradeBundle.
func (m *membership) acceptBundle(_ context.Context, attempt uint64) (peer.StreamFunc, error) {
	if m.host == nil {
		return nil, errWitness
	}
	return func(ctx context.Context, stream io.ReadWriteCloser) {
		m.host.Upgrades.ServeBundle(ctx, stream, attempt)
	}, nil
}

// fetchStagedWAL opens the stream on which another node sends the WAL of its staged copy.
func (m *membership) fetchStagedWAL(ctx context.Context, node string, b state.StagedBranch) (io.ReadCloser, error) {
	stream, err := m.client.OpenStream(ctx, ramdOf(m.store.Record().Members[node]), peer.PathStagedWAL, b)
	if err != nil {
		return nil, fmt.Errorf("ramd on node %s: %w", node, err)
	}
	return stream, nil
}

// acceptStagedWAL handles PathStagedWAL.
func (m *membership) acceptStagedWAL(_ context.Context, b state.StagedBranch) (peer.StreamFunc, error) {
	if m.host == nil {
		return nil, errWitness
	}
	return func(ctx context.Context, stream io.ReadWriteCloser) { m.host.Stager.ServeWAL(ctx, stream, b) }, nil
}

// fetchWAL opens the stream on which a witness serves its WAL.
func (m *membership) fetchWAL(ctx context.Context, node string) (io.ReadWriteCloser, error) {
	return m.client.OpenStream(ctx, ramdOf(m.store.Record().Members[node]), peer.PathStoredWAL, struct{}{})
}

// acceptFetchWAL handles PathStoredWAL.
func (m *membership) acceptFetchWAL(context.Context, struct{}) (peer.StreamFunc, error) {
	if m.witness == nil {
		return nil, api.Errorf(http.StatusConflict, "this node is not a witness")
	}
	return m.witness.Serve, nil
}
