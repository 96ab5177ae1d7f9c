package pgconf

import (
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// ReadOnlySetting makes new transactions read-only.
const ReadOnlySetting = "default_transaction_read_only"

// GuardedSettings returns the role and database settings that can break a guarantee or stop writes, the most important
// first.
func GuardedSettings() []string {
	return []string{"synchronous_commit", "ignore_checksum_failure", "zero_damaged_pages", ReadOnlySetting}
}

// OwnRoles returns the roles that ramd creates for itself.
func OwnRoles() []string { return []string{pg.OwnSuperuser, state.ReplicationRole, state.PoolerRole} }

// ParameterNames returns the lower-case names of the parameters that a spec sets for any node, sorted.
func ParameterNames(c *spec.Cluster) []string {
	names := slices.Collect(maps.Keys(c.Postgres.Parameters))
	for _, n := range c.Nodes {
		names = slices.AppendSeq(names, maps.Keys(n.Parameters))
	}
	for i := range names {
		names[i] = strings.ToLower(names[i])
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Override is a role or database setting that makes sessions differ from the spec.
type Override struct {
	pg.RoleSetting
	// Want is the spec's value if it differs from the setting on any node; empty otherwise.
	Want string
	// Unsafe is how the setting can lose or damage data; empty if it cannot.
	Unsafe string
	// ReadOnly is set if it makes transactions read-only.
	ReadOnly bool
	// Revert is set if the setting is drift that ramd resets, and Kept if it is drift that the drift policy reports.
	// An override with neither is only a warning.
	Revert, Kept bool
}

// Overrides returns the role and database settings that are relevant to a spec, in their original order.
//
// A setting of one role or database is deliberate, so it is never reverted. ALTER ROLE ALL acts like a second
// configuration file, so it is drift if it contradicts the spec or is unsafe. If it does neither, it is kept, because
// applications may depend on it, for example in an adopted cluster. Every setting of ramd's own roles is reverted.
// Parameters that the drift policy ignores are omitted, unless they make all sessions read-only.
func Overrides(c *spec.Cluster, settings []pg.RoleSetting) []Override {
	var list []Override
	for _, s := range settings {
		if o, matters := overrideOf(c, s); matters {
			list = append(list, o)
		}
	}
	return list
}

// overrideOf classifies one setting, and reports whether Overrides includes it.
func overrideOf(c *spec.Cluster, s pg.RoleSetting) (o Override, matters bool) {
	name, major := strings.ToLower(s.Name), c.Postgres.Version
	if slices.Contains(OwnRoles(), s.Role) {
		setByRamd := s.Role == pg.OwnSuperuser && s.Database == "" && name == "role"
		return Override{RoleSetting: s, Revert: true}, !setByRamd
	}
	if s.Subscription {
		// This is an option of a subscription, which matters only if it is unsafe.
		o = Override{RoleSetting: s, Unsafe: c.UnsafeReason(name, s.Value)}
		return o, o.Unsafe != ""
	}
	if c.DeclaresSetting(s) {
		// A role or database block declares it, so package objects manages it.
		return o, false
	}
	o = Override{RoleSetting: s, ReadOnly: IsReadOnly(name, s.Value, major)}
	inSpec := false
	for _, n := range spec.NodesByID(c.Nodes) {
		want := c.Parameter(n, name)
		inSpec = inSpec || want != ""
		if want != "" && o.Want == "" && !sameValue(name, want, s.Value, major) {
			o.Want = want
		}
	}
	if slices.Contains(GuardedSettings(), name) {
		o.Unsafe = c.UnsafeReason(name, s.Value)
	}
	conflicts := o.Want != "" || o.Unsafe != ""
	action := c.Drift.Action(spec.ParametersPath+name, major)
	if action == spec.DriftIgnore {
		return o, o.ReadOnly && s.Global()
	}
	if conflicts && s.Global() {
		o.Revert = action == spec.DriftRevert
		o.Kept = action == spec.DriftReport
	}
	makesDatabaseReadOnly := o.ReadOnly && s.Role == ""
	affectsAllRoles := s.Global() || makesDatabaseReadOnly
	if conflicts {
		return o, true
	}
	// A setting without a conflict matters only if it applies to all roles and the spec lacks it. Global means ALTER
	// ROLE ALL.
	return o, !inSpec && affectsAllRoles
}

// IsReadOnly reports whether a setting, named in lower case, makes new transactions read-only.
func IsReadOnly(name, value string, major int) bool {
	return name == ReadOnlySetting && sameValue(name, value, "on", major)
}

// Drift returns the override as a manual change, with secrets masked.
func (o Override) Drift() state.Drift {
	x := state.Drift{Where: o.Scope, Name: o.Name, Have: o.Value, Want: o.Want}
	if o.Global() {
		x.Path = spec.ParametersPath + strings.ToLower(o.Name)
	}
	return masked(x)
}

// Describe returns a warning about the override, with its effect and the remedy.
func (o Override) Describe() string {
	setting, reset := o.RoleSetting.String(), "; to remove it: "+o.Scope+" RESET "+o.Name
	switch {
	case o.Revert:
		return setting + " conflicts with the spec, and will be reset"
	case o.Subscription:
		return "a subscription has synchronous_commit = " + o.Value + ", so a failover can lose rows that its publisher " +
			"does not send again; in database " + o.Database + ", run " + o.Scope + " SET (synchronous_commit = on)"
	case o.Unsafe != "" && o.Name == "synchronous_commit":
		return setting + ": a failover can lose acknowledged writes of these sessions" + reset
	case o.Unsafe != "":
		return setting + ": " + o.Unsafe + reset
	case o.ReadOnly:
		return setting + " makes these sessions read-only" + reset
	case o.Want != "":
		return setting + " overrides the spec for these sessions"
	}
	return setting + " applies to all sessions, but is not in the spec: move it to postgres.parameters"
}
