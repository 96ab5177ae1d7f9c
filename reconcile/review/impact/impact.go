// Package impact declares what a change of each attribute of the spec can do, and finds the effects of a change.
//
// The result of [Of] depends only on the two specs, and [OfCatalog] adds what only the primary's catalogs show. Both
// cover the new state, and not the way there: the planner determines restarts and deletions, for which this package has
// only the declarations.
//
// Rules have a direction. Adding a grant, a rule of pg_hba.conf or encryption has no effect, and removing it has one.
//
// A pair has the same block in the previous spec (was) and in the new one (is). A block with ensure = "absent" drops
// its SQL object, whereas removing the block leaves the object unmanaged. A block that only creates an object normally
// has no pair, because it takes nothing away.
package impact

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/spec"
)

// Effect is one harmful consequence of a change.
type Effect struct {
	Impact spec.Impact
	// Object is the changed object as named in plans, such as "endpoint" or "role app".
	Object string
	// Text completes the sentence "The spec ...". It contains no value that can be sensitive.
	Text string
	// AtLogin is set for a possible lockout that a comparison with the cluster's recent logins can rule out.
	AtLogin bool
}

// Of returns the effects of changing the spec from before to after, without duplicates and in a fixed order. Both specs
// must be valid.
func Of(before, after *spec.Cluster) []Effect {
	var effects []Effect
	for _, t := range tables {
		effects = append(effects, t.effects(before, after)...)
	}
	return withoutDuplicates(effects)
}

func withoutDuplicates(effects []Effect) []Effect {
	seen := map[Effect]bool{}
	return slices.DeleteFunc(effects, func(e Effect) bool {
		isDuplicate := seen[e]
		seen[e] = true
		return isDuplicate
	})
}

// Declaration is one thing that a change of an attribute or block can do.
type Declaration struct {
	Impact spec.Impact
	// When describes the changes that can have the impact, such as "lowered". It is empty for spec.ImpactNone.
	When string
	// ByPlanner is set if the planner finds the effect, and Of does not.
	ByPlanner bool
}

// Declarations returns the declarations by the path of their attribute or block, such as "node.ports.api". Every
// attribute has at least one, which a test of package hclspec enforces.
func Declarations() map[string][]Declaration {
	all := map[string][]Declaration{}
	for _, t := range tables {
		t.declare(all)
	}
	return all
}

// tables has all rules, in the order of their effects.
var tables = []interface {
	effects(before, after *spec.Cluster) []Effect
	declare(all map[string][]Declaration)
}{
	clusterRules, postgresRules, serverParameterRules, sessionParameterRules, nodeRules, replicationRules,
	endpointRules, poolerRules, apiRules, sourceRules, notifyRules, archiveRules, repositoryRules, backupRules,
	roleRules, rightsRules, databaseRules, schemaRules, extensionRules, grantRules, publicationRules, originRules,
}

// table has the rules for one kind of block, whose values have the type T.
type table[T any] struct {
	// pairs returns the blocks of before, each with its counterpart in after.
	pairs func(before, after *spec.Cluster) []pair[T]
	rules []rule[T]
	// harmless has the paths of the attributes whose change does nothing, separated by white space. That includes those
	// whose change is rejected.
	harmless string
}

// pair is one block in two specs.
type pair[T any] struct {
	// object is Effect.Object.
	object  string
	was, is T
	// removed is set if the new spec lacks the block, or drops its SQL object. is has its zero value then.
	removed bool
}

// change is the input of a rule.
type change[T any] struct {
	pair[T]
	before, after *spec.Cluster
}

// rule declares one impact of some attributes.
type rule[T any] struct {
	// paths are those of the attributes or blocks, separated by white space.
	paths  string
	impact spec.Impact
	// when is Declaration.When. It also determines whether the rule applies to removed blocks, or to the others.
	when string
	// atLogin is Effect.AtLogin.
	atLogin bool
	// effect returns Effect.Text, or "" if the change does not have the effect. It is nil if the planner finds it.
	effect func(c change[T]) string
}

// The values of rule.when that select pairs with pair.removed.
const (
	blockRemoved = "the block is removed"
	setAbsent    = `set to "absent"`
)

func (t table[T]) effects(before, after *spec.Cluster) []Effect {
	return t.effectsOf(t.pairs(before, after), before, after)
}

func (t table[T]) effectsOf(pairs []pair[T], before, after *spec.Cluster) (effects []Effect) {
	for _, p := range pairs {
		for _, r := range t.rules {
			isForRemoval := r.when == blockRemoved || r.when == setAbsent
			// A rule that has no effect function is left to the planner. A removed block has no new values, so only
			// the rules for a removal apply to it.
			if r.effect == nil || p.removed != isForRemoval {
				continue
			}
			if text := r.effect(change[T]{p, before, after}); text != "" {
				effects = append(effects, Effect{Impact: r.impact, Object: p.object, Text: text, AtLogin: r.atLogin})
			}
		}
	}
	return effects
}

func (t table[T]) declare(all map[string][]Declaration) {
	for _, path := range strings.Fields(t.harmless) {
		all[path] = append(all[path], Declaration{Impact: spec.ImpactNone})
	}
	for _, r := range t.rules {
		d := Declaration{Impact: r.impact, When: r.when, ByPlanner: r.effect == nil}
		for _, path := range strings.Fields(r.paths) {
			if !slices.Contains(all[path], d) {
				all[path] = append(all[path], d)
			}
		}
	}
}

// single returns table.pairs for a block that every spec has. block returns the defaults if it is omitted.
func single[T any](object string, block func(*spec.Cluster) T) func(before, after *spec.Cluster) []pair[T] {
	return func(before, after *spec.Cluster) []pair[T] {
		return []pair[T]{{object: object, was: block(before), is: block(after)}}
	}
}

// byName pairs the blocks that have the same label. prefix turns a label into Effect.Object.
func byName[T any](prefix string, before, after []T, name func(T) string) (pairs []pair[T]) {
	next := make(map[string]T, len(after))
	for _, block := range after {
		next[name(block)] = block
	}
	for _, was := range before {
		is, stays := next[name(was)]
		pairs = append(pairs, pair[T]{object: prefix + name(was), was: was, is: is, removed: !stays})
	}
	return pairs
}

// textIf returns the formatted text if the condition is true, and otherwise "".
func textIf(condition bool, format string, args ...any) string {
	if !condition {
		return ""
	}
	return fmt.Sprintf(format, args...)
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

// listIf formats the items as the last argument of a text. It returns "" if there are none.
func listIf(items []string, format string, args ...any) string {
	return textIf(len(items) > 0, format, append(args, strings.Join(items, ", "))...)
}

// orZero returns the block, or its zero value if it is omitted.
func orZero[T any](block *T) (value T) {
	if block != nil {
		value = *block
	}
	return value
}
