package state

import (
	"slices"

	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/spec"
)

// WithPreviousNames returns the spec from which the rules for logins are derived: c, which is the current spec or one
// that would replace it, extended to the previous names of the roles and databases that may still have them. A line of
// hba or ident thus applies to its objects before and after their rename, which no reload could coincide with. The
// result is c itself if no rename is unfinished. Otherwise it must not be stored or validated.
//
// Sensitive lines are not extended, because they are masked by their exact text.
func (r *Record) WithPreviousNames(c *spec.Cluster) *spec.Cluster {
	aliases := r.unfinishedRenames(c)
	if len(aliases.Roles)+len(aliases.Databases) == 0 {
		return c
	}
	var ident []string
	extended := *c.MapValues(func(v spec.Value) spec.Value {
		switch {
		case v.Sensitive(): // left unchanged
		case v.Name == spec.HBAValue:
			v.Text = aliases.ExtendLine(v.Text)
		case v.Name == spec.IdentValue:
			// An hba line can list both names, but an ident line has one role, so the previous name needs another line.
			if line := aliases.IdentLine(v.Text); line != "" {
				ident = append(ident, line)
			}
		}
		return v
	})
	extended.Postgres.Ident = slices.Concat(c.Postgres.Ident, ident)
	// The rules of poolers list the declared members of a group, so each renamed role is declared under its previous
	// name too.
	extended.Roles = slices.Clone(c.Roles)
	for _, role := range c.Roles {
		if previous := aliases.Roles[role.Name]; previous != "" {
			role.Name = previous
			extended.Roles = append(extended.Roles, role)
		}
	}
	return &extended
}

// unfinishedRenames returns the previous names of the objects whose block has renamed_from, and has yet to be applied.
func (r *Record) unfinishedRenames(c *spec.Cluster) hba.Aliases {
	renamesRole := slices.ContainsFunc(c.Roles, func(role spec.Role) bool { return role.RenamedFrom != "" })
	renamesDatabase := slices.ContainsFunc(c.Databases, func(db spec.Database) bool { return db.RenamedFrom != "" })
	if !renamesRole && !renamesDatabase {
		return hba.Aliases{}
	}
	// PendingObjects are the changed declarations that the primary has yet to apply. A rename that reverts a manual
	// change or a restore is not among those, but is in WaitingObjects while the primary holds it back.
	unfinished := slices.Concat(r.PendingObjects, r.WaitingObjects)
	if c != r.Spec {
		// c is a proposed spec, so the objects that it would change are unfinished too.
		unfinished = spec.PendingObjects(r.Spec, c, unfinished)
	}
	aliases := hba.Aliases{Databases: map[string]string{}, Roles: map[string]string{}}
	for _, role := range c.Roles {
		if role.RenamedFrom != "" && slices.Contains(unfinished, spec.RolePath(role.Name)) {
			aliases.Roles[role.Name] = role.RenamedFrom
		}
	}
	for _, db := range c.Databases {
		if db.RenamedFrom != "" && slices.Contains(unfinished, spec.DatabasePath(db.Name)) {
			aliases.Databases[db.Name] = db.RenamedFrom
		}
	}
	return aliases
}
