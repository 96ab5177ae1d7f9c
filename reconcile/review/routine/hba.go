package routine

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/spec"
)

// changesOnlyPasswordRules reports whether the change of hba is routine. The plan has an effect if it can lock out
// recent clients, or makes TLS optional.
func (r *review) changesOnlyPasswordRules() bool {
	wasOrdered, wasRest := r.splitHBA(r.before)
	isOrdered, isRest := r.splitHBA(r.after)
	isRoutine := func(line string) bool {
		if slices.Contains(wasRest, line) && slices.Contains(isRest, line) {
			return true
		}
		rule, _ := hba.ParsePasswordRule(line, r.after.Postgres.Version)
		if rule.Roles == nil {
			return false
		}
		// PUBLIC may connect to a database by default, so the rule of a new role can expose existing ones too.
		hasRoutineRoles := all(rule.Roles, r.createsRole) || all(rule.Roles, r.isOrdinaryRole)
		return !rule.Worldwide && hasRoutineRoles
	}
	return slices.Equal(wasOrdered, isOrdered) && all(slices.Concat(wasRest, isRest), isRoutine)
}

// splitHBA divides the rules after the last one that is not a password rule. The first match applies, so a change up to
// there can bypass a rejection or uncover a weaker method, whereas the order of the rest does not matter. The rules of a
// new service are omitted, because they match no existing client, unless they admit every address without TLS.
func (r *review) splitHBA(c *spec.Cluster) (ordered, rest []string) {
	for _, line := range c.Postgres.HBA {
		line = strings.TrimSpace(hba.WithoutComment(line))
		rule, isPasswordRule := hba.ParsePasswordRule(line, c.Postgres.Version)
		hasNames := rule.Roles != nil && rule.Databases != nil
		isForNewService := hasNames && all(rule.Roles, r.createsRole) && all(rule.Databases, r.createsDatabase)
		isExposed := rule.Worldwide && !strings.HasPrefix(line, "hostssl")
		isOmitted := isForNewService && !isExposed
		if line == "" || isOmitted {
			continue
		}
		rest = append(rest, line)
		if !isPasswordRule {
			ordered = append(ordered, rest...)
			rest = nil
		}
	}
	return ordered, rest
}

func (r *review) isOrdinaryRole(name string) bool {
	return !spec.ReservedRole(name) && !impact.HasPowers(r.existing().Before.Roles, name)
}
