package state

// EffectKind classifies an effect of a new spec. Decisions read the kind, and never the text, which may be reworded.
type EffectKind string

// These effects concern clients and data. Plans list them.
const (
	// EffectInterruption ends sessions, but their clients can connect again.
	EffectInterruption EffectKind = "interruption"
	// EffectRestriction takes something away from clients that no login reveals, such as a privilege.
	EffectRestriction EffectKind = "restriction"
	// EffectPossibleLockout follows from the two specs alone. A check of the recent clients can rule it out.
	EffectPossibleLockout EffectKind = "possible_lockout"
	// EffectLockout names a recent client that can no longer log in, or may be unable to.
	EffectLockout EffectKind = "lockout"
	// EffectReadmission names a recent client that can log in again.
	EffectReadmission EffectKind = "readmission"
	// EffectWiderAccess admits further clients, which must still authenticate.
	EffectWiderAccess EffectKind = "wider_access"
	// EffectWeakening reduces the protection of the data.
	EffectWeakening EffectKind = "weakening"
	// EffectDestruction deletes data.
	EffectDestruction EffectKind = "destruction"
)

// These effects are further reasons for an approval.
const (
	// EffectOccupiedPath creates a server in a directory that has other files.
	EffectOccupiedPath EffectKind = "occupied_path"
	// EffectIncompleteRevert reverts an earlier change of the spec without restoring the earlier state.
	EffectIncompleteRevert EffectKind = "incomplete_revert"
	// EffectRename renames a role, a database or a schema, or withdraws a rename that is held.
	EffectRename EffectKind = "rename"
	// EffectNotRoutine is a change that is not among the routine ones.
	EffectNotRoutine EffectKind = "not_routine"
	// EffectUnchecked is a change that is routine only if the primary's catalogs, which are unknown, confirm it.
	EffectUnchecked EffectKind = "unchecked"
	// EffectOutsideWindow interrupts clients outside the maintenance windows.
	EffectOutsideWindow EffectKind = "outside_window"
	// EffectDisruptiveStep is a step such as a restart, if require_approval_for includes those.
	EffectDisruptiveStep EffectKind = "disruptive_step"
	// EffectAnyChange is the change itself, if require_approval_for is "all".
	EffectAnyChange EffectKind = "any_change"
	// EffectWarning is a warning that the plan of the current spec lacks.
	EffectWarning EffectKind = "warning"
	// EffectForcePush is a commit that does not descend from the applied one.
	EffectForcePush EffectKind = "force_push"
)

// ConcernsLogin reports whether an effect only determines which clients can log in. Such effects depend on the recent
// clients, which come and go.
func (k EffectKind) ConcernsLogin() bool {
	return k == EffectPossibleLockout || k == EffectLockout || k == EffectReadmission
}

// Effect is one reason for which a spec needs an approval.
type Effect struct {
	Kind EffectKind
	// Text completes the sentence "The spec ...". An approval is bound to the text that the operator has read, so the
	// text must not contain a value that changes over time, such as a size.
	Text string
}

// Effects is a list of effects, in the order in which they are shown.
type Effects []Effect

// Texts returns the text of each effect, or nil if there is none.
func (effects Effects) Texts() (texts []string) {
	for _, e := range effects {
		texts = append(texts, e.Text)
	}
	return texts
}

// Kinds returns the kind of each effect, or nil if there is none.
func (effects Effects) Kinds() (kinds []EffectKind) {
	for _, e := range effects {
		kinds = append(kinds, e.Kind)
	}
	return kinds
}
