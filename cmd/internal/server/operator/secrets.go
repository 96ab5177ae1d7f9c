package operator

import (
	"context"
	"net/http"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/operation/secrets"
	"github.com/ramhq/ram/reconcile/state"
)

// RotateSecrets implements api.Backend. It is rejected while a node is being removed, because that node would receive
// the new secrets.
func (b *Backend) RotateSecrets(ctx context.Context, r api.RotateSecretsRequest) (api.RotationStarted, error) {
	rec := b.Store.Record()
	if rec.Spec == nil {
		return api.RotationStarted{}, errNoSpec
	}
	if leaving := reconcile.RemovedNodes(rec, b.Leader.Observed()); len(leaving) > 0 {
		return api.RotationStarted{}, api.Errorf(http.StatusConflict, "%s has not left the cluster yet, and would "+
			"receive the new tokens and passwords: retry when ramctrl nodes no longer lists it",
			strings.Join(leaving, ", "))
	}
	next := state.Secrets{
		AdminToken: peer.NewSecret(), PeerToken: peer.NewSecret(), Superuser: peer.NewSecret(),
		Replication: peer.NewSecret(), CA: b.DeriveCA(),
	}
	next.PasswordKey = b.Store.Record().Secrets.PasswordKey
	ca, err := transport.CAIDOf(next.PeerToken)
	if err != nil {
		return api.RotationStarted{}, err
	}
	change, err := secrets.Start(rec, next)
	if err != nil {
		return api.RotationStarted{}, conflict(err)
	}
	after, err := b.operate(ctx, r.By, change)
	if err != nil {
		return api.RotationStarted{}, err
	}
	return api.RotationStarted{Operation: after.LastOperation, AdminToken: transport.JoinToken(next.AdminToken, ca)}, nil
}
