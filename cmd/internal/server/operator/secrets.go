package operator

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/operation/secrets"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// SecretService returns and rotates the cluster's own credentials.
type SecretService struct {
	store      statestore.Store
	leader     Observer
	keyFile    func() (ca state.DerivedCA, passwordKeys []string)
	operations *OperationService
}

// keyReportWait is how long a rotation waits for the nodes to report a key file that has just been copied to them.
const keyReportWait = 5 * time.Second

// newSecrets returns the secrets that a rotation gives the cluster, or the error of secrets.WithPasswordKeys.
func (s *SecretService) newSecrets(ctx context.Context, rec *state.Record) (next state.Secrets, err error) {
	derivedCA, passwordKeys := s.keyFile()
	fresh := state.Secrets{
		AdminToken: peer.NewSecret(), PeerToken: peer.NewSecret(), Superuser: peer.NewSecret(),
		Replication: peer.NewSecret(), CA: derivedCA,
	}
	clock.PollFor(ctx, keyReportWait, 100*time.Millisecond, func() bool {
		next, err = secrets.WithPasswordKeys(rec, s.leader.Observed(), fresh, passwordKeys)
		return !errors.Is(err, secrets.ErrKeyFilesDiffer)
	})
	return next, err
}

// RotateSecrets implements api.SecretService. It is rejected while a node is being removed, because that node would
// receive the new secrets.
func (s *SecretService) RotateSecrets(ctx context.Context, r api.RotateSecretsRequest) (api.RotationStarted, error) {
	rec := s.store.Record()
	if rec.Spec == nil {
		return api.RotationStarted{}, errNoSpec
	}
	if leaving := planner.RemovedNodes(rec, s.leader.Observed()); len(leaving) > 0 {
		return api.RotationStarted{}, api.Errorf(http.StatusConflict, "%s has not left the cluster yet, and would "+
			"receive the new tokens and passwords: retry when ramctrl nodes no longer lists it",
			strings.Join(leaving, ", "))
	}
	next, err := s.newSecrets(ctx, rec)
	if err != nil {
		return api.RotationStarted{}, conflict(err)
	}
	// The admin token includes the ID of the members' CA, which is derived from the peer token.
	ca, err := transport.CAIDOf(next.PeerToken)
	if err != nil {
		return api.RotationStarted{}, err
	}
	change, err := secrets.Start(rec, next)
	if err != nil {
		return api.RotationStarted{}, conflict(err)
	}
	after, err := s.operations.operate(ctx, r.By, change)
	if err != nil {
		return api.RotationStarted{}, err
	}
	return api.RotationStarted{Operation: after.LastOperation, AdminToken: transport.JoinToken(next.AdminToken, ca)}, nil
}

// Credentials implements api.SecretService. The role is the one created by initdb, or ramd's own if that role's
// password or privileges were changed.
func (s *SecretService) Credentials(context.Context) (api.Credentials, error) {
	rec := s.store.Record()
	unreported := pg.Superuser // a new primary reports the role only after a check
	if c := rec.Spec; c != nil && c.Bootstrap != nil && c.Bootstrap.Existing != nil {
		unreported = pg.OwnSuperuser // an adopted superuser keeps its password
	}
	role := cmp.Or(s.leader.Observed().Nodes[rec.Primary].Report.SuperuserRole, unreported)
	return api.Credentials{User: role, Password: rec.Secrets.Superuser}, nil
}
