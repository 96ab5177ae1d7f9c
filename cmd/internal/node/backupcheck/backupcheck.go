package backupcheck

import (
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

const (
	// accessTimeout limits one test read or write.
	accessTimeout = time.Minute
	// retryInterval is the delay before a check is repeated if the repository was unavailable.
	retryInterval = time.Minute
)

// Workers returns the checks of the repositories, which the caller must run.
func Workers(env local.Environment, latest *local.Latest) []local.Worker {
	all := func() []string { return repositoryNames(env) }
	return []local.Worker{
		local.NewCheckSet(all, func(name string) local.CheckConfig[newestBackup, state.UnusableBackup] {
			return readCheck(env, name)
		}),
		local.NewCheckSet(
			func() []string { return writtenByStandby(env, latest) },
			func(name string) local.CheckConfig[string, struct{}] { return writeCheck(env, name) },
		),
		local.NewCheckSet(
			func() []string { return surveyedByPrimary(env, latest) },
			func(name string) local.CheckConfig[string, surveyed] { return surveyCheck(env, latest, name) },
		),
	}
}

// repositoryNames returns the names of the spec's repositories. It returns none just after ramd has started, because the
// cluster state may then be outdated.
func repositoryNames(env local.Environment) (names []string) {
	c := env.Record().Spec
	if c == nil || !env.CatchUp.Done() {
		return nil
	}
	for _, r := range c.Repositories {
		names = append(names, r.Name)
	}
	return names
}

// repositoryIn returns the block of a repository, and false if the spec has none.
func repositoryIn(rec *state.Record, name string) (spec.Repository, bool) {
	if rec.Spec == nil {
		return spec.Repository{}, false
	}
	for _, r := range rec.Spec.Repositories {
		if r.Name == name {
			return r, true
		}
	}
	return spec.Repository{}, false
}

// with adds an entry to a map of a report, which may be nil.
func with[V any](m map[string]V, name string, value V) map[string]V {
	if m == nil {
		m = map[string]V{}
	}
	m[name] = value
	return m
}
