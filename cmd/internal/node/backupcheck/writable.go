package backupcheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	cannotWrite       = "this standby cannot write to a repository"
	cannotWriteRemedy = "check its mount, space and credentials; restart ramd if the warning outlasts the repair"
)

const (
	// writeGrace is how long test writes must fail before that is reported. A retry resolves most failures sooner.
	writeGrace = 10 * time.Second
	// writeLogInterval is the least time between two log entries for failed writes.
	writeLogInterval = 5 * time.Minute
)

// The subject of a write check is the URL of the repository.
type writeResult = local.Result[string, struct{}]

// writtenByStandby returns the names of the repositories that this node must be able to write to as a standby, in order
// to take a backup, or to archive after a failover.
func writtenByStandby(env local.Environment, latest *local.Latest) (names []string) {
	if latest.Assignment().Role() != state.RoleStandby {
		return nil
	}
	for _, name := range repositoryNames(env) {
		if env.Record().Spec.WritesTo(name) {
			names = append(names, name)
		}
	}
	return names
}

// writeCheck returns the check that this node can write to a repository. Only a write shows that, so the check stores
// and deletes a small object.
func writeCheck(env local.Environment, name string) local.CheckConfig[string, struct{}] {
	log := env.Log.Sample(&zerolog.BurstSampler{Burst: 1, Period: writeLogInterval})
	return local.CheckConfig[string, struct{}]{
		Name: "a write to repository " + name, Log: env.Log, Timeout: accessTimeout, Grace: writeGrace,
		Subject: func() (string, bool) {
			r, inSpec := repositoryIn(env.Record(), name)
			return r.URL, inSpec
		},
		Measure: func(ctx context.Context, _ string, _ struct{}) (struct{}, error) {
			err := env.Repositories.TestWrite(ctx, name, env.Node)
			if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
				log.Warn().Err(err).Msg(cannotWrite + "; " + cannotWriteRemedy)
			}
			return struct{}{}, err
		},
		IntervalAfter: func(latest writeResult) time.Duration {
			interval := repositories.ListInterval(spec.Repository{URL: latest.Subject})
			// Retry sooner, so that a repair is noticed soon.
			if latest.Failures > 0 {
				return interval / 10
			}
			return interval
		},
		Report: reportWriteFailure,
	}
}

func reportWriteFailure(r *state.Report, latest writeResult) {
	if latest.Err == nil {
		return
	}
	if slices.ContainsFunc(r.Conditions, func(c state.Condition) bool { return c.Subject == cannotWrite }) {
		return // the subject identifies a condition, so only the first repository is reported
	}
	r.Conditions = append(r.Conditions, state.Condition{
		Code: state.RamdWarning, Subject: cannotWrite, Severity: state.Warning,
		Message: fmt.Sprintf("%s: %v", cannotWrite, latest.Err), Remedy: cannotWriteRemedy,
	})
}
