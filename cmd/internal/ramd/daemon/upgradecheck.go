package daemon

import (
	"context"
	"errors"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/spec"
)

// upgradeCheckRequest is the body of PathCheckUpgrade.
type upgradeCheckRequest struct {
	ID   string       `json:"id"`
	Spec spec.Cluster `json:"spec"`
}

// checkUpgradeOn starts the check for a major upgrade on a node, unless the node already has a check with this ID. The
// result arrives in the node's reports.
func (m *membership) checkUpgradeOn(ctx context.Context, node, id string, c *spec.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, hostChecksTimeout)
	defer cancel()
	_, err := callNode(ctx, m, node, peer.PathCheckUpgrade, m.checkUpgrade, upgradeCheckRequest{id, *c})
	return err
}

// checkUpgrade handles PathCheckUpgrade.
func (m *membership) checkUpgrade(_ context.Context, r upgradeCheckRequest) (struct{}, error) {
	if m.host == nil {
		return struct{}{}, errors.New("its ramd was started as a witness: restart it with the current spec")
	}
	m.host.CheckUpgrade(r.ID, &r.Spec)
	return struct{}{}, nil
}
