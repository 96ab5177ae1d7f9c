package hostcheck

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ramhq/ram/cmd/internal/node/adopt"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/outside"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// checkAdoption checks whether a running server can be adopted, and collects the facts that show what would change.
func (h *Result) checkAdoption(ctx context.Context, ck *Checker, c *spec.Cluster, as sysuser.User, dir *datadir.Dir) {
	existing := state.ExistingData(c)
	if existing == nil || h.Data.State != pg.DirCluster || h.Data.SystemID != existing.SystemID {
		return
	}
	const object, attribute = "bootstrap", "existing.system_identifier"
	server, runs := outside.Find(as, dir.Path)
	// A server with ramd's socket directory was started by ramd. A data directory has a generation only if ram has
	// created or adopted it.
	switch {
	case runs && server.SocketDir == dir.State.SocketDir(), !runs && h.Data.Generation > 0:
		return // already adopted
	case !runs && h.Data.BackupLabel && ck.env.Record().SystemID != 0:
		return // a copied directory, which the plan reports
	case !runs:
		h.Add(fmt.Errorf("PostgreSQL does not run on %s: start it as you did before, "+
			"because ram adopts only running servers", dir.Path), object, attribute)
		return
	case server.SocketDir == "":
		h.Add(errors.New("PostgreSQL has no Unix socket, through which ramd logs in: set unix_socket_directories, "+
			"and restart it"), object, attribute)
		return
	}
	found, err := adopt.ReadSettings(ctx, server, as, existing.Superuser, c.Postgres.Version)
	if err != nil {
		h.Add(fmt.Errorf("ramd cannot log in to the running PostgreSQL as role %s, through the socket in %s and as "+
			"system user %s: %w; allow the login (with a line such as local all %[1]s peer in pg_hba.conf), "+
			"or name another role as superuser",
			existing.Superuser, server.SocketDir, as.Name, err), object, "existing.superuser")
		return
	}
	for _, text := range outside.Blockers(ctx, as, server, dir.Path, found) {
		h.Add(errors.New(text), object, attribute)
	}
	found.Files, err = dir.Conf.Names()
	if err == nil && found.Archives() {
		found.Unarchived, err = dir.WAL.Unarchived()
	}
	h.Add(err, object, attribute)
	// Without the logging collector, the adoption moves the server's log to ramd's directory.
	if server.ReadCommand(dir.Path, found.Setting("config_file")) == nil && found.Setting("logging_collector") != "on" {
		found.Log, found.NextLog = server.Log, instance.LogFileIn(ck.env.StateDir)
	}
	found.Environment = server.Variables()
	if h.Data.Standby {
		found.Application = outside.ApplicationName(found.Setting("primary_conninfo"), found.Setting("cluster_name"))
	}
	if debian := outside.DebianClusterOf(found.Setting("config_file")); debian.StartsAtBoot(as) {
		found.StartConf = debian.StartConf()
	}
	found.SavedDir = dir.Adoption.OriginalConfigDir()
	found.Settings = slices.DeleteFunc(found.Settings,
		func(s pg.RunningSetting) bool { return s.Name == "primary_conninfo" }) // it may contain a password
	h.Existing = &found
}
