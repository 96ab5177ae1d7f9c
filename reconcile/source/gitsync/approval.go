package gitsync

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/state"
)

// rewriteEffects returns the effect for which a force-pushed commit needs approval, or nil. Once that commit is
// applied, it needs no further one.
func (u *update) rewriteEffects(c Candidate) state.Effects {
	if !c.Rewritten || c.Commit.ID == u.rec.Source.Applied.ID {
		return nil
	}
	text := fmt.Sprintf("is not a descendant of the applied commit %s (force-push)", u.rec.Source.Applied.Short())
	return state.Effects{{Kind: state.EffectForcePush, Text: text}}
}

func (u *update) awaitsApproval() bool {
	return len(u.Source.Unapproved) > 0 && u.Source.Approval == nil
}

// permits reports whether an operator has approved all effects of the commit, if it has any.
func (u *update) permits(c Candidate, effects state.Effects) bool {
	if len(effects) == 0 {
		return true
	}
	// An approval is bound to one commit, and to the texts that the operator has reviewed.
	given := u.Source.Approval
	if given == nil || given.Commit != c.Commit.ID {
		return false
	}
	return isSubset(effects.Texts(), given.Effects)
}

// approved is like permits, and marks a commit that is not permitted as awaiting approval.
func (u *update) approved(c Candidate, effects state.Effects) bool {
	s := &u.Source
	if u.permits(c, effects) {
		return true
	}
	// The event is recorded once, unless the effects change. A new head clears Unapproved.
	if !slices.Equal(s.Unapproved, effects.Texts()) {
		u.commitEvent(s.Head, state.CommitPending, state.Warning, "awaits approval: ramctrl source approve "+c.Commit.Short(),
			"it "+approval.Join(effects.Texts()))
	}
	s.Rejection = ""
	s.SetUnapproved(effects)
	*s, _ = state.InFormat(*s, u.rec.Format) // a member with an older ramd would reject the kinds
	s.Approval = nil
	return false
}

func isSubset(some, all []string) bool {
	return !slices.ContainsFunc(some, func(e string) bool { return !slices.Contains(all, e) })
}

// Approve returns the update that approves the pending commit, given by its ID or a prefix. The argument effects lists
// the effects that the operator has reviewed; nil stands for the recorded ones. If the commit has further effects when
// it is planned again, it awaits another approval.
//
// Approve returns an error if the commit does not await approval, or has effects that the operator has not reviewed.
func Approve(rec *state.Record, commit string, effects []string, by string) (*state.UpdateSource, error) {
	u := newUpdate(rec)
	s := &u.Source
	switch {
	case len(s.Unapproved) == 0:
		return nil, fmt.Errorf("commit %s does not await approval, and neither does any other; see ramctrl source status", commit)
	case !HasPrefix(s.Head.ID, commit):
		return nil, fmt.Errorf("commit %s awaits approval, not %s; review it with ramctrl source status", s.Head.Short(), commit)
	case effects != nil && !isSubset(s.Unapproved, effects):
		return nil, fmt.Errorf("the effects of commit %s have changed; review them with ramctrl source status", s.Head.Short())
	}
	s.Approval = &state.Approval{Commit: s.Head.ID, Effects: s.Unapproved, By: by}
	s.SetUnapproved(nil)
	u.event(state.Info, fmt.Sprintf("commit %s was approved by %s", s.Head.Short(), by), "it "+approval.Join(s.Approval.Effects))
	return u.command(), nil
}

// minPrefix is the length of the shortest abbreviation of a commit ID, which is Git's default.
const minPrefix = 7

// ValidID reports whether text is a commit ID or an abbreviation of at least seven digits, in lower case.
func ValidID(text string) bool {
	return len(text) >= minPrefix && len(text) <= 64 && strings.Trim(text, "0123456789abcdef") == ""
}

// HasPrefix reports whether prefix is a valid abbreviation of a commit ID.
func HasPrefix(id, prefix string) bool { return ValidID(prefix) && strings.HasPrefix(id, prefix) }
