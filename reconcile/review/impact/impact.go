// Package impact declares what a change of each attribute of the spec can do, and finds the effects of a change.
//
// The result of [Of] depends only on the two specs, and [OfCatalog] adds what only the primary's catalogs show. Both
// cover the new state, and not the way there: the planner determines restarts and deletions, for which this package has
// only the declarations.
//
// Rules have a direction. Adding a grant, a rule of pg_hba.conf or encryption has no effect, and removing it has one.
//
// A pair has the same block in the previous spec (Was) and in the new one (Is). A block with ensure = "absent" drops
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

// anyTable is a Table for any kind of block.
type anyTable interface {
	effects(before, after *spec.Cluster) []Effect
	declare(all map[string][]Declaration)
}

// tables has all rules, in the order of their effects.
var tables = []anyTable{
	clusterRules, postgresRules, serverParameterRules, sessionParameterRules, nodeRules, replicationRules,
	endpointRules, poolerRules, apiRules, sourceRules, notifyRules, archiveRules, repositoryRules, backupRules,
	roleRules, rightsRules, databaseRules, schemaRules, extensionRules, grantRules, publicationRules,
}

// Table has the rules for one kind of block, whose values have the type T.
type Table[T any] struct {
	// Pairs returns the blocks of before, each with its counterpart in after.
	Pairs func(before, after *spec.Cluster) []Pair[T]
	Rules []Rule[T]
	// Harmless has the paths of the attributes whose change does nothing, separated by white space. That includes those
	// whose change is rejected.
	Harmless string
}

// Pair is one block in two specs.
type Pair[T any] struct {
	// Object is Effect.Object.
	Object  string
	Was, Is T
	// Removed is set if the new spec lacks the block, or drops its SQL object. Is has its zero value then.
	Removed bool
}

// Change is the input of a rule.
type Change[T any] struct {
	Pair[T]
	Before, After *spec.Cluster
}

// Rule declares one impact of some attributes.
type Rule[T any] struct {
	// Paths are those of the attributes or blocks, separated by white space.
	Paths  string
	Impact spec.Impact
	// When is Declaration.When. It also determines whether the rule applies to removed blocks, or to the others.
	When string
	// AtLogin is Effect.AtLogin.
	AtLogin bool
	// Effect returns Effect.Text, or "" if the change does not have the effect. It is nil if the planner finds it.
	Effect func(c Change[T]) string
}

// The values of Rule.When that select pairs with Pair.Removed.
const (
	BlockRemoved = "the block is removed"
	SetAbsent    = `set to "absent"`
)

func (t Table[T]) effects(before, after *spec.Cluster) []Effect {
	return t.effectsOf(t.Pairs(before, after), before, after)
}

func (t Table[T]) effectsOf(pairs []Pair[T], before, after *spec.Cluster) (effects []Effect) {
	for _, p := range pairs {
		for _, r := range t.Rules {
			isForRemoval := r.When == BlockRemoved || r.When == SetAbsent
			// A rule that has no effect function is left to the planner. A removed block has no new values, so only
			// the rules for a removal apply to it.
			if r.Effect == nil || p.Removed != isForRemoval {
				continue
			}
			if text := r.Effect(Change[T]{p, before, after}); text != "" {
				effects = append(effects, Effect{Impact: r.Impact, Object: p.Object, Text: text, AtLogin: r.AtLogin})
			}
		}
	}
	return effects
}

func (t Table[T]) declare(all map[string][]Declaration) {
	for _, path := range strings.Fields(t.Harmless) {
		all[path] = append(all[path], Declaration{Impact: spec.ImpactNone})
	}
	for _, r := range t.Rules {
		d := Declaration{Impact: r.Impact, When: r.When, ByPlanner: r.Effect == nil}
		for _, path := range strings.Fields(r.Paths) {
			if !slices.Contains(all[path], d) {
				all[path] = append(all[path], d)
			}
		}
	}
}

// single returns Table.Pairs for a block that every spec has. block returns the defaults if it is omitted.
func single[T any](object string, block func(*spec.Cluster) T) func(before, after *spec.Cluster) []Pair[T] {
	return func(before, after *spec.Cluster) []Pair[T] {
		return []Pair[T]{{Object: object, Was: block(before), Is: block(after)}}
	}
}

// byName pairs the blocks that have the same label. prefix turns a label into Effect.Object.
func byName[T any](prefix string, before, after []T, name func(T) string) (pairs []Pair[T]) {
	next := make(map[string]T, len(after))
	for _, block := range after {
		next[name(block)] = block
	}
	for _, was := range before {
		is, stays := next[name(was)]
		pairs = append(pairs, Pair[T]{Object: prefix + name(was), Was: was, Is: is, Removed: !stays})
	}
	return pairs
}

// TextIf returns the formatted text if the condition is true, and otherwise "".
func TextIf(condition bool, format string, args ...any) string {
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
	return TextIf(len(items) > 0, format, append(args, strings.Join(items, ", "))...)
}

// OrZero returns the block, or its zero value if it is omitted.
func OrZero[T any](block *T) (value T) {
	if block != nil {
		value = *block
	}
	return value
}
