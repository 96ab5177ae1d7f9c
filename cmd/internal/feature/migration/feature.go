package migration

import (
	"context"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/feature"
	"github.com/ramhq/ram/cmd/internal/node/hostcheck"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Open returns the hooks of migrations. holdClients is Config.HoldClients.
func Open(n feature.Node, holdClients func(ctx context.Context, m state.Migration, nodes []string)) feature.Hooks {
	serve := func(core operator.Core, backend *api.Backend) { backend.Migrations = service{core} }
	if n.Host == nil {
		return feature.Hooks{Serve: serve}
	}
	migrator := New(n.Host.Env(), Config{
		Server: n.Host.Server, Latest: n.Host.Latest(), Password: n.Host.Objects.RolePassword,
		RecordChanged: n.Changed, ReportNow: n.ReportNow, HoldClients: holdClients,
	})
	return feature.Hooks{Workers: []local.Worker{migrator}, CheckHost: migrator.checkHost, Serve: serve}
}

// checkHost checks that this node could log in to the origins of a spec, which it does if it becomes the primary. One
// node also checks the origins themselves.
func (mv *Migrator) checkHost(ctx context.Context, c *spec.Cluster, found *hostcheck.Result) {
	if found.Programs == nil {
		return
	}
	// A node that has just joined may not have the key of encrypted passwords yet.
	hasKey := mv.env.Record().Secrets.PasswordKey != ""
	for _, db := range c.MigratedDatabases() {
		if hasKey || db.Origin.Password == "" {
			_, _, err := mv.ReadSecrets(*db.Origin)
			found.Add(err, "database "+db.Name, "origin.password", "origin.password_file", "origin.ca_file")
		}
	}
	found.Migrations = mv.Check(ctx, c, *found.Programs)
}
