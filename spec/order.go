package spec

import (
	"cmp"
	"slices"
	"strings"
)

// NodesByID returns a copy of nodes sorted by ID, which is the order used by every plan.
func NodesByID(nodes []Node) []Node {
	nodes = slices.Clone(nodes)
	slices.SortFunc(nodes, func(a, b Node) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), strings.Compare(a.Name, b.Name))
	})
	return nodes
}
