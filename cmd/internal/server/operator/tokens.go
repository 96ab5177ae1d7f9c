package operator

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/cluster/statestore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/access"
)

// TokenService manages API tokens.
type TokenService struct {
	store statestore.Store
}

// Tokens implements api.TokenService.
func (s *TokenService) Tokens(context.Context) ([]api.TokenInfo, error) {
	list := []api.TokenInfo{{Name: access.AdminToken, Role: access.Admin}}
	for _, t := range s.store.Record().Tokens {
		if !t.Revoked() {
			list = append(list, infoOf(t, time.Now()))
		}
	}
	return list, nil
}

func infoOf(t access.Token, now time.Time) api.TokenInfo {
	info := api.TokenInfo{
		Name: t.Name, Role: t.Role, CreatedAt: t.CreatedAt, CreatedBy: t.CreatedBy,
		Expires: t.Expires, Expired: t.Expired(now),
	}
	if now.Before(t.PreviousUntil) {
		info.OldUntil = t.PreviousUntil
	}
	return info
}

// CreateToken implements api.TokenService.
func (s *TokenService) CreateToken(ctx context.Context, r api.CreateTokenRequest) (api.TokenResponse, error) {
	return s.issueToken(ctx, r.Name, r.By, func(secret access.Secret) access.Change {
		return access.Change{Create: &access.Create{
			Name: r.Name, Role: r.Role, Secret: secret, ValidFor: r.ValidFor.Std(),
		}}
	})
}

// RotateToken implements api.TokenService.
func (s *TokenService) RotateToken(ctx context.Context, r api.RotateTokenRequest) (api.TokenResponse, error) {
	return s.issueToken(ctx, r.Name, r.By, func(secret access.Secret) access.Change {
		return access.Change{Rotate: &access.Rotate{Name: r.Name, Secret: secret, KeepOld: r.KeepOld.Std()}}
	})
}

// RevokeToken implements api.TokenService.
func (s *TokenService) RevokeToken(ctx context.Context, r api.RevokeTokenRequest) error {
	_, err := s.changeTokens(ctx, r.Name, r.By, access.Change{Revoke: r.Name})
	return err
}

// issueToken generates a secret and commits the change that assigns it to a token.
func (s *TokenService) issueToken(
	ctx context.Context, name, by string, change func(access.Secret) access.Change,
) (api.TokenResponse, error) {
	secret := peer.NewSecret()
	hash := access.HashOf(secret)
	// Each token has its own CA, derived from the stored hash. The token includes its ID, with which the client
	// authenticates ramd before it sends the secret.
	ca, err := transport.CAIDOf(hash)
	if err != nil {
		return api.TokenResponse{}, err
	}
	after, err := s.changeTokens(ctx, name, by, change(access.Secret{Hash: hash, CAID: ca}))
	if err != nil {
		return api.TokenResponse{}, err
	}
	resp := api.TokenResponse{Token: transport.JoinToken(secret, ca)}
	if i := after.Find(name); i >= 0 {
		resp.TokenInfo = infoOf(after[i], time.Now())
	}
	return resp, nil
}

// changeTokens commits a change and waits until the reachable nodes have it, because the next request may go to any of
// them.
func (s *TokenService) changeTokens(ctx context.Context, name, by string, change access.Change) (access.Tokens, error) {
	now := time.Now().UTC()
	if name == access.AdminToken {
		return nil, api.Errorf(http.StatusConflict,
			"%s is the built-in token that every ramd needs: use ramctrl secrets rotate to replace it", name)
	}
	after, err := s.store.ProposeRecord(ctx, state.Command{At: now, By: by, ChangeTokens: &change})
	switch {
	case errors.Is(err, access.ErrNoToken):
		return nil, api.Errorf(http.StatusNotFound, "%s: see ramctrl secrets token list", err)
	case errors.Is(err, access.ErrNameTaken):
		return nil, conflict(err)
	case errors.Is(err, access.ErrInvalid):
		return nil, badRequest(err)
	case err != nil:
		return nil, err
	}
	_ = s.store.Announce(ctx) // on failure, the nodes receive the change a moment later
	return after.Tokens, nil
}
