package operator

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/state"
)

// RotateSecrets implements api.Backend. A node that is being removed would be given the new secrets, so it has
// to leave first.
func (b *Backend) RotateSecrets(ctx context.Context, r api.RotateSecretsRequest) (api.RotationStarted, error) {
	rec := b.Store.Record()
	switch {
	case rec.Spec == nil:
		return api.RotationStarted{}, errNoSpec
	case rec.Pause != nil:
		return api.RotationStarted{}, errPaused(rec)
	case rec.Rotation.InProgress():
		return api.RotationStarted{}, api.Errorf(http.StatusConflict, "the tokens and passwords are being replaced already: ramctrl plan shows what that waits for")
	}
	if leaving := reconcile.RemovedNodes(rec, b.Leader.Observed()); len(leaving) > 0 {
		return api.RotationStarted{}, api.Errorf(http.StatusConflict, "%s has yet to leave the cluster, and would learn the new tokens and passwords: try again when ramctrl nodes no longer lists it", strings.Join(leaving, ", "))
	}
	for _, node := range slices.Sorted(maps.Keys(rec.StoppedReplication)) {
		return api.RotationStarted{}, api.Errorf(http.StatusConflict, "the tokens and passwords cannot be replaced without %s", rec.AwaitedReplication(node))
	}
	next := state.Secrets{AdminToken: peer.NewSecret(), PeerToken: peer.NewSecret(), Superuser: peer.NewSecret(), Replication: peer.NewSecret()}
	authority, err := transport.AuthorityOf(next.PeerToken)
	if err != nil {
		return api.RotationStarted{}, err
	}
	after, err := b.Store.ProposeRecord(ctx, state.Command{At: time.Now().UTC(), By: r.By, RotateSecrets: &state.RotateSecrets{Next: next}})
	if err != nil {
		return api.RotationStarted{}, err
	}
	return api.RotationStarted{Run: after.LastRun, AdminToken: transport.JoinToken(next.AdminToken, authority)}, nil
}
