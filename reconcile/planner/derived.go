package planner

import (
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/spec"
)

// parameterValue is the value of a parameter on a node. Its text is empty if the spec neither sets nor derives it.
type parameterValue struct {
	text    string
	derived bool
}

// nodeParameters are the parameters of one node in one spec. The zero value has none.
type nodeParameters struct {
	spec    *spec.Cluster
	node    spec.Node
	derived map[string]string
}

// parametersOf returns the parameters of the named node, or those of the postgres block if name is empty. c may be nil.
func parametersOf(c *spec.Cluster, name string) nodeParameters {
	if c == nil {
		return nodeParameters{}
	}
	n, exists := c.Node(name)
	if name != "" && (!exists || !n.HasData()) {
		return nodeParameters{}
	}
	return nodeParameters{spec: c, node: n, derived: c.DerivedParameters(n)}
}

func (p nodeParameters) value(name string) parameterValue {
	if text, derived := p.derived[name]; derived {
		return parameterValue{text: text, derived: true}
	}
	if p.spec == nil {
		return parameterValue{}
	}
	return parameterValue{text: p.spec.Parameter(p.node, name)}
}

// derivedChanges returns, by object, the changes of the parameters that either spec derives from its resources. A node
// has only those that the object postgres does not already show. before may be nil.
func derivedChanges(before, after *spec.Cluster) map[string][]Attribute {
	// A node may inherit a sensitive value, which the marks of its own object do not cover.
	before = before.Redacted()
	after = after.Redacted()
	wasShared := parametersOf(before, "")
	isShared := parametersOf(after, "")
	changes := map[string][]Attribute{"postgres": derivedAttributes(wasShared, isShared)}
	for _, n := range after.Nodes {
		if !n.HasData() {
			continue
		}
		was := parametersOf(before, n.Name)
		is := parametersOf(after, n.Name)
		isNew := was.spec == nil
		changes[nodeObject+n.Name] = slices.DeleteFunc(derivedAttributes(was, is), func(a Attribute) bool {
			name := strings.TrimPrefix(a.Name, parametersPrefix)
			followedCluster := isNew || was.value(name) == wasShared.value(name)
			return followedCluster && is.value(name) == isShared.value(name)
		})
	}
	return changes
}

const parametersPrefix = "parameters."

// derivedAttributes returns the differences between two sets of parameters in which a derived value takes part.
func derivedAttributes(before, after nodeParameters) []Attribute {
	names := slices.AppendSeq(slices.Collect(maps.Keys(before.derived)), maps.Keys(after.derived))
	slices.Sort(names)
	var list []Attribute
	for _, name := range slices.Compact(names) {
		was := before.value(name)
		is := after.value(name)
		if was == is {
			continue
		}
		a := Attribute{Action: ActionUpdate, Name: parametersPrefix + name, Old: was.text, New: is.text, Derived: is.derived}
		switch {
		case was.text == "":
			a.Action = ActionCreate
		case is.text == "":
			a.Action = ActionDestroy
			a.Derived = was.derived
		}
		list = append(list, a)
	}
	return list
}

// withDerived merges the changes of derived parameters into those of the written attributes. A parameter that replaces
// a derived value, or is replaced by one, thus appears once, with both values.
func withDerived(written, derived []Attribute) []Attribute {
	merged := slices.DeleteFunc(written, func(a Attribute) bool {
		return slices.ContainsFunc(derived, func(d Attribute) bool { return strings.EqualFold(a.Name, d.Name) })
	})
	merged = append(merged, derived...)
	slices.SortFunc(merged, func(a, b Attribute) int { return compareAttributes(a.Name, b.Name) })
	return merged
}
