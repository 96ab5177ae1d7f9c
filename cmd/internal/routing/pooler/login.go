package pooler

import (
	"context"
	"errors"
	"time"

	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
)

const (
	// loginInterval is the time between checks for databases in which poolers cannot look up roles yet.
	loginInterval = 2 * time.Second
	// removalInterval is the time between attempts to drop the poolers' role after the pooler block was removed from
	// the spec. It is long because a failure usually needs an operator's action, and PostgreSQL logs each attempt.
	removalInterval = 10 * time.Minute
)

func loginWith(secrets state.Secrets) instance.PoolerLogin {
	return instance.PoolerLogin{
		Role:     session.Role{Name: state.PoolerRole, Password: secrets.Pooler(), OnlyLogin: true},
		Function: pooling.LoginFunction,
	}
}

// ensureLogin creates the role with which poolers look up other roles, if this node is the primary.
func (n *Node) ensureLogin(ctx context.Context, rec *state.Record, inst *instance.Instance) {
	n.removed, n.removalFailed = nil, time.Time{}
	if rec.Primary != n.cfg.Node || rec.Failover != nil || time.Since(n.loginEnsured) <= loginInterval {
		return
	}
	n.loginEnsured = time.Now()
	var err error
	n.databases, err = inst.Roles.EnsurePoolerLogin(ctx, loginWith(rec.Secrets), n.databases)
	if err != nil {
		n.cfg.Logger.Debug().Err(err).Msg("could not make sure that poolers can look up roles; retrying")
	}
}

// removeLogin drops the poolers' role if the spec no longer has a pooler. It reports whether to call it again soon.
func (n *Node) removeLogin(ctx context.Context, rec *state.Record) (again bool) {
	if rec.Spec.Pooler != nil {
		return false
	}
	n.databases = nil
	if rec.Primary != n.cfg.Node || rec.Failover != nil || rec.SystemID == 0 {
		return false
	}
	if time.Since(n.removalFailed) < removalInterval {
		return true
	}
	login, exists := loginWith(rec.Secrets), false
	inst, err := n.cfg.Instance(ctx)
	if err == nil {
		exists, err = inst.Roles.HasPoolerLogin(ctx, login)
	}
	if err != nil {
		n.cfg.Logger.Debug().Err(err).Msg("could not check for the role of the poolers; retrying")
		return true
	}
	if !exists {
		return false
	}
	before := len(n.removed)
	n.removed, err = inst.Roles.RemovePoolerLogin(ctx, login, n.removed)
	switch {
	case err == nil || errors.Is(ctx.Err(), context.Canceled):
		return false
	case ctx.Err() != nil && len(n.removed) > before:
		return true // there are many databases; the next attempt resumes here
	}
	n.removalFailed = time.Now()
	if reason := err.Error(); reason != n.removalProblem {
		n.removalProblem = reason
		n.cfg.Logger.Warn().Str("reason", reason).
			Msg("could not drop the role of the poolers, which the spec no longer has; retrying every ten minutes")
	}
	return true
}
