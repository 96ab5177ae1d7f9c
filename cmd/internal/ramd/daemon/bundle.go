package daemon

import (
	"context"
	"fmt"
	"io"
	"net/http"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
)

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
		return nil, api.Errorf(http.StatusConflict, "this node is a witness and has no data")
	}
	return func(ctx context.Context, stream io.ReadWriteCloser) {
		m.host.Upgrades.ServeBundle(ctx, stream, attempt)
	}, nil
}
