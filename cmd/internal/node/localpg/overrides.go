package localpg

import (
	"context"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// roleSettings returns the role settings from the latest check, or nil. The result must not be modified.
func (dg *diagnoser) roleSettings() []pg.RoleSetting {
	if found := dg.server.Latest().Value.found; found != nil {
		return found.RoleSettings
	}
	return nil
}

// overrides returns the role settings from the latest check that are relevant to the spec c.
func (dg *diagnoser) overrides(c *spec.Cluster) []pgconf.Override {
	if c == nil {
		return nil
	}
	return pgconf.Overrides(c, dg.roleSettings())
}

// addOverrideDrift adds the role settings that are drift to the observation of a primary. An override is a value from
// ALTER ROLE or ALTER DATABASE that replaces a parameter of the spec. The drift policy determines whether it is
// reverted, or kept and reported.
func (dg *diagnoser) addOverrideDrift(c *spec.Cluster, a state.Assignment, observed *nodeplan.HostState) {
	if a.Role() != state.RolePrimary {
		return // a standby receives the role settings by replication
	}
	if observed.Server.State != pg.ServerRunning || observed.Server.Recovery {
		return // the server cannot reset them yet
	}
	for _, o := range dg.overrides(c) {
		switch {
		case o.Revert:
			observed.Drift = append(observed.Drift, o.Drift())
		case o.Kept:
			observed.KeptDrift = append(observed.KeptDrift, o.Drift())
		}
	}
}

// resetOverrides resets the role settings that are to be reverted, and makes the next observation check the server.
func (dg *diagnoser) resetOverrides(ctx context.Context, inst *instance.Instance, c *spec.Cluster) error {
	for _, o := range dg.overrides(c) {
		if !o.Revert {
			continue
		}
		dg.server.Expire()
		if err := inst.Monitor.ResetRoleSetting(ctx, o.RoleSetting); err != nil {
			return err
		}
	}
	return nil
}
