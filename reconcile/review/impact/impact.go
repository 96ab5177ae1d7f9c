// Package impact names the effects of a change of the spec that its list of changed attributes does not show: which
// clients it interrupts or locks out, which rights result, and what a revert does not undo.
//
// The effects are not complete, and their absence does not make a change harmless; package routine decides that. They
// cover the new state, and not the way there: the planner determines restarts and deletions.
//
// A block with ensure = "absent" drops its SQL object, whereas removing the block leaves the object unmanaged. A block
// that only creates an object normally has no effect, because it takes nothing away.
package impact

import (
	"fmt"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Effect is one harmful consequence of a change.
type Effect struct {
	Kind   state.EffectKind
	Impact spec.Impact
	// Object is the changed object as named in plans, such as "endpoint" or "role app".
	Object string
	// Text completes the sentence "The spec ...". It contains no value that can be sensitive.
	Text string
}

// Of returns the effects of changing the spec from before to after, without duplicates and in a fixed order. Both specs
// must be valid.
func Of(before, after *spec.Cluster) []Effect { return compare(before, after).effects }

// comparison collects the effects of one change of the spec.
type comparison struct {
	before, after *spec.Cluster
	effects       []Effect
	seen          map[Effect]bool
}

func compare(before, after *spec.Cluster) *comparison {
	c := &comparison{before: before, after: after, seen: map[Effect]bool{}}
	c.postgres()
	c.serverParameters()
	c.sessionParameters()
	c.nodes()
	c.endpoint()
	c.pooler()
	c.encryption()
	c.roles()
	c.rights(declaredRights(before, after))
	c.databases()
	c.grants()
	return c
}

// These are the kinds of effect, which add completes.
var (
	interrupts = Effect{Kind: state.EffectInterruption, Impact: spec.ImpactInterrupt}
	locksOut   = Effect{Kind: state.EffectRestriction, Impact: spec.ImpactLockout}
	atLogin    = Effect{Kind: state.EffectPossibleLockout, Impact: spec.ImpactLockout}
	weakens    = Effect{Kind: state.EffectWeakening, Impact: spec.ImpactWeaken}
	destroys   = Effect{Kind: state.EffectDestruction, Impact: spec.ImpactDestroy}
)

func (c *comparison) add(e Effect, object, format string, args ...any) {
	e.Object = object
	e.Text = fmt.Sprintf(format, args...)
	if !c.seen[e] {
		c.seen[e] = true
		c.effects = append(c.effects, e)
	}
}

// addList adds an effect whose text ends with the items, unless there are none.
func (c *comparison) addList(e Effect, object, text string, items []string) {
	if len(items) > 0 {
		c.add(e, object, "%s %s", text, strings.Join(items, ", "))
	}
}

// pair is one block in two specs.
type pair[T any] struct {
	// Object is Effect.Object.
	Object  string
	Was, Is T
	// Removed is set if the new spec drops the SQL object. Is has its zero value then.
	Removed bool
}

// replaced reports whether a value that was set is changed or removed.
func replaced[T comparable](was, is T) bool {
	var unset T
	return was != unset && was != is
}

// missing returns the items of was that is lacks.
func missing[T comparable](was, is []T) (items []T) {
	kept := make(map[T]bool, len(is))
	for _, item := range is {
		kept[item] = true
	}
	for _, item := range was {
		if !kept[item] {
			items = append(items, item)
		}
	}
	return items
}
