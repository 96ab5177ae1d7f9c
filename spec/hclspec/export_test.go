package hclspec

import "github.com/ramhq/ram/spec"

// BlockGrammar lists the permitted contents of one kind of block, in the order in which they are read.
type BlockGrammar struct {
	Path                         string // such as "node.ports"; empty for the cluster block
	Attributes, Blocks, Required []string
}

// ClusterGrammar returns the grammar of the cluster block and of all blocks inside it.
func ClusterGrammar() []BlockGrammar {
	var all []BlockGrammar
	for _, b := range clusterGrammar() {
		g := BlockGrammar{Path: b.path, Attributes: b.knownAttrs, Blocks: b.knownBlocks}
		for _, r := range b.required {
			g.Required = append(g.Required, r.name)
		}
		all = append(all, g)
	}
	return all
}

// ReadWithoutValidation reads one source as Parse does, but does not call spec.Cluster.Validate.
func ReadWithoutValidation(source Source) (*spec.Cluster, Diagnostics) {
	sources := []Source{source}
	r := newReader(sources, Options{})
	if !r.parseSyntax(sources) {
		return nil, r.diagnostics()
	}
	return r.mergeAndRead(r.blocksOf(sources, "cluster"), sources), r.diagnostics()
}
