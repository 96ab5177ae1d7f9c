package hclspec

import (
	"fmt"
	"slices"
)

// topLevelBlocks are the blocks that a spec file may have outside of any other block.
var topLevelBlocks = []string{"cluster", "variable", "locals", "module"}

// clusterGrammar returns the cluster block and all blocks that it may contain, in preorder. The fields knownAttrs,
// knownBlocks and required hold each block's schema. It obtains them by calling readCluster on empty blocks, which only
// record the names that are read.
func clusterGrammar() []*block {
	r := newReader(nil, Options{})
	cluster := &block{r: r, title: "the cluster block", grammarOnly: true}
	r.readCluster("", cluster)
	return cluster.withInner()
}

// describe calls read with an empty inner block.
func (b *block) describe(kind, title string, read func(*block)) {
	if b.path != "" {
		title += " of " + b.title
	}
	inner := &block{r: b.r, path: b.at(kind), title: title, grammarOnly: true}
	read(inner)
	b.inner = append(b.inner, inner)
}

func (b *block) withInner() []*block {
	all := []*block{b}
	for _, inner := range b.inner {
		all = append(all, inner.withInner()...)
	}
	return all
}

// misplacedHint returns a hint that names the block in which a misplaced name belongs, or "" if no block has the name.
//
// With onlyBlocks, attributes are ignored: a block with a label cannot be a misplaced attribute.
func misplacedHint(name string, onlyBlocks bool) string {
	if slices.Contains(topLevelBlocks, name) {
		return fmt.Sprintf("%s belongs at the top of the file", name)
	}
	for _, b := range clusterGrammar() {
		if !onlyBlocks && slices.Contains(b.knownAttrs, name) || slices.Contains(b.knownBlocks, name) {
			return fmt.Sprintf("%s belongs in %s", name, b.title)
		}
	}
	if name == "output" {
		return "output belongs at the top of a file of a module"
	}
	if name == "dynamic" {
		return "write the blocks out, or repeat a named block with for_each"
	}
	return ""
}
