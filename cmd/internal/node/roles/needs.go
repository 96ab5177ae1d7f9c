package roles

import (
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// needs is the last observed state of the roles and the database that ram requires. Any superuser can change them.
type needs struct {
	checkedAt time.Time
	drift     []state.Drift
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
	log zerolog.Logger

	mu    sync.Mutex // guards the fields below
	needs needs
}

// NewNeedsChecker returns a NeedsChecker whose first check is due immediately.
func NewNeedsChecker(log zerolog.Logger) *NeedsChecker {
	return &NeedsChecker{log: log}
}

// Drift returns the required objects that were dropped or changed on the primary after the assignment was applied.
func (nc *NeedsChecker) Drift(
	ctx context.Context, inst *instance.Instance, secrets state.Secrets, a state.Assignment, observed nodeplan.HostState,
) []state.Drift {
	if a.Role() != state.RolePrimary {
		nc.setNeeds(needs{})
		return nil
	}
	if observed.Server.State != pg.ServerRunning || observed.Server.Recovery {
		nc.Invalidate() // operators keep their role, because the server may only have missed a probe
		return nil
	}
	nc.mu.Lock()
	seen := nc.needs
	nc.mu.Unlock()
	if observed.AppliedSerial < a.Serial {
		// The agent has yet to apply the assignment, which creates or repairs the objects.
		return nil
	}
	if time.Since(seen.checkedAt) < needsInterval {
		return seen.drift
	}
	seen, err := checkNeeds(ctx, inst, secrets)
	if err != nil {
		nc.log.Debug().Err(err).Msg("could not check the roles and the database that ram needs; retrying")
		return nil
	}
	nc.setNeeds(seen)
	return seen.drift
}

func checkNeeds(ctx context.Context, inst *instance.Instance, secrets state.Secrets) (needs, error) {
	seen := needs{checkedAt: time.Now(), operatorRole: pg.Superuser}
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

func (nc *NeedsChecker) setNeeds(seen needs) {
	nc.mu.Lock()
	defer nc.mu.Unlock()
	nc.needs = seen
}

// Invalidate discards the drift, and makes the next observation check again.
func (nc *NeedsChecker) Invalidate() {
	nc.mu.Lock()
	defer nc.mu.Unlock()
	nc.needs.drift, nc.needs.checkedAt = nil, time.Time{}
}

// SuperuserRole returns Report.SuperuserRole.
func (nc *NeedsChecker) SuperuserRole() string {
	nc.mu.Lock()
	defer nc.mu.Unlock()
	return nc.needs.operatorRole
}
