package roles

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// needs is the last observed state of the roles and the database that ram requires. Any superuser can change them.
type needs struct {
	drift []state.Drift
	// operatorRole is the superuser role for operators' sessions.
	operatorRole string
}

// needsInterval is how often a primary checks the required roles and database.
const needsInterval = 2 * time.Second

// EnsureNeeds creates or repairs the required roles and database on the primary. The standbys receive them by
// replication.
func EnsureNeeds(ctx context.Context, inst *instance.Instance, rec *state.Record) error {
	if previous := rec.Rotation.Previous; previous != nil {
		// Change all passwords in the required order first. Otherwise the changes below would make the standbys treat
		// the rotation as complete.
		if err := replacePasswords(ctx, inst, *previous, rec.Secrets); err != nil {
			return err
		}
	}
	for _, role := range neededRoles(inst, rec.Secrets) {
		if err := inst.Roles.EnsureRole(ctx, role); err != nil {
			return err
		}
	}
	if rec.Spec != nil && rec.Spec.ReleaseTo != "" {
		// The servers are being released from ram, after which the standbys replicate with this role.
		if err := inst.Roles.EnsureRole(ctx, session.Role{Name: state.StandbyRole, Password: rec.Secrets.Replication}); err != nil {
			return err
		}
	}
	// After the restore of an older backup, the role postgres may have a password that a rotation has since replaced.
	if err := replaceRetiredPassword(ctx, inst, rec); err != nil {
		return err
	}
	return inst.Roles.EnsureDatabase(ctx)
}

func neededRoles(inst *instance.Instance, secrets state.Secrets) []session.Role {
	return []session.Role{inst.Roles.OwnSuperuser(), {Name: state.ReplicationRole, Password: secrets.Replication}}
}

// NeedsChecker detects drift of the roles and the database that ram requires. It is safe for concurrent use.
type NeedsChecker struct {
	// The subject of check is whether the node is assigned to be the primary.
	check *local.Check[bool, needs]
}

// NewNeedsChecker returns a NeedsChecker whose first check is due immediately.
func NewNeedsChecker(log zerolog.Logger) *NeedsChecker {
	return &NeedsChecker{local.NewCheck(local.CheckConfig[bool, needs]{
		Name: "the roles and the database that ram needs", Log: log, IntervalAfter: needsIntervalAfter,
	})}
}

func needsIntervalAfter(latest local.Result[bool, needs]) time.Duration {
	if isPrimary := latest.Subject; !isPrimary {
		return local.Never
	}
	if latest.Err != nil {
		return 0 // the next observation retries
	}
	return needsInterval
}

// Drift returns the required objects that were dropped or changed on the primary after the assignment was applied. The
// agent repairs them in its next action, so it calls Drift as a part of its observation.
func (nc *NeedsChecker) Drift(
	ctx context.Context, inst *instance.Instance, secrets state.Secrets, a state.Assignment, observed nodeplan.HostState,
) []state.Drift {
	if a.Role() != state.RolePrimary {
		// A standby receives the objects by replication, so it has no result.
		nc.check.Update(ctx, false, func(context.Context, bool, needs) (needs, error) { return needs{}, nil })
		return nil
	}
	if observed.Server.State != pg.ServerRunning || observed.Server.Recovery {
		nc.Expire() // operators keep their role, because the server may only have missed a probe
		return nil
	}
	if observed.AppliedSerial < a.Serial {
		// The agent has yet to apply the assignment, which creates or repairs the objects.
		return nil
	}
	latest := nc.check.Update(ctx, true, func(ctx context.Context, _ bool, _ needs) (needs, error) {
		return checkNeeds(ctx, inst, secrets)
	})
	if latest.Err != nil {
		return nil // the earlier drift may have been repaired
	}
	return latest.Value.drift
}

// checkNeeds queries the primary for the roles and the database that ram requires, and returns each one that is missing
// or changed as drift. It also determines the superuser role for operators' sessions.
func checkNeeds(ctx context.Context, inst *instance.Instance, secrets state.Secrets) (needs, error) {
	seen := needs{operatorRole: pg.Superuser}
	for _, role := range neededRoles(inst, secrets) {
		have, err := inst.Roles.RoleState(ctx, role)
		if err != nil {
			return needs{}, err
		}
		if have != session.RoleValid {
			seen.drift = append(seen.drift, state.Drift{
				Where: "role", Name: role.Name, Have: string(have),
				Want: string(session.RoleValid),
			})
		}
	}
	database, err := inst.Roles.DatabaseState(ctx)
	if err != nil {
		return needs{}, err
	}
	if database != instance.DatabaseValid {
		seen.drift = append(seen.drift, state.Drift{
			Where: "database", Name: pg.Database, Have: string(database),
			Want: string(instance.DatabaseValid),
		})
	}
	// An operator may change that role, so a difference is no drift. Operators' sessions then use ram's own superuser.
	superuser, err := inst.Roles.RoleState(ctx, session.Role{Name: pg.Superuser, Password: secrets.Superuser, Superuser: true})
	if err != nil {
		return seen, err
	}
	if superuser != session.RoleValid {
		seen.operatorRole = pg.OwnSuperuser
	}
	return seen, nil
}

// Expire makes the next observation check again.
func (nc *NeedsChecker) Expire() { nc.check.Expire() }

// SuperuserRole returns Report.SuperuserRole.
func (nc *NeedsChecker) SuperuserRole() string { return nc.check.Latest().Value.operatorRole }
