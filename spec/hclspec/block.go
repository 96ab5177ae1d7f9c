package hclspec

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"

	"github.com/ramhq/ram/spec"
)

// block reads one block of a spec. The calls that read its attributes and inner blocks define its schema: close reports
// everything that was not read.
type block struct {
	r      *reader
	path   string // as in spec.Problem; empty for the cluster
	title  string // the block as part of a sentence, such as `node "a"`
	header hcl.Range
	attrs  hclsyntax.Attributes
	blocks []*hclsyntax.Block

	// The names read so far, in order.
	knownAttrs, knownBlocks []string
	required                []requirement

	// grammarOnly is set for a block without source text; see clusterGrammar.
	grammarOnly bool
	inner       []*block
}

// requirement is an attribute that the block must have.
type requirement struct{ name, example string }

func (r *reader) open(b *hclsyntax.Block, path, title string) *block {
	r.sourceMap.ranges[path] = headerOf(b)
	return &block{
		r: r, path: path, title: title,
		header: headerOf(b),
		attrs:  b.Body.Attributes,
		blocks: b.Body.Blocks,
	}
}

// at returns the path of an attribute or block inside this one.
func (b *block) at(name string) string {
	if b.path == "" {
		return name
	}
	return b.path + "." + name
}

// take returns the named attribute, or nil if it is absent.
func (b *block) take(name string) *hclsyntax.Attribute {
	b.knownAttrs = append(b.knownAttrs, name)
	attr := b.attrs[name]
	if attr != nil {
		b.r.sourceMap.ranges[b.at(name)] = attr.Expr.Range()
	}
	return attr
}

// require makes close report the attribute if it is missing, with example as the suggested fix.
func (b *block) require(name, example string) {
	b.required = append(b.required, requirement{name, example})
}

// declare adds a kind of inner block to the grammar, and returns the blocks of that kind. In a grammarOnly block it
// calls read with an empty block instead.
func (b *block) declare(kind, article string, read func(*block)) []*hclsyntax.Block {
	b.knownBlocks = append(b.knownBlocks, kind)
	if b.grammarOnly {
		b.describe(kind, article+" "+kind+" block", read)
	}
	return blocksOfType(b.blocks, kind)
}

func (b *block) rejectLabels(inner *hclsyntax.Block) {
	if len(inner.Labels) > 0 {
		b.r.errorAt(inner.LabelRanges[0], fmt.Sprintf("write %s { }", inner.Type), "a %s block has no label", inner.Type)
	}
}

// readInner calls read with an inner block that has no label, and closes it.
func (b *block) readInner(inner *hclsyntax.Block, path string, read func(*block)) {
	child := b.r.open(inner, path, "the "+inner.Type+" block")
	read(child)
	child.close()
}

// one reads an inner block that has no label and may exist only once.
func (b *block) one(kind string, read func(*block)) {
	blocks := b.declare(kind, "the", read)
	for i, inner := range blocks {
		b.rejectLabels(inner)
		if i == 0 {
			b.readInner(inner, b.at(kind), read)
			continue
		}
		b.r.errorAt(headerOf(inner), "move its content into the first one, at "+formatPosition(headerOf(blocks[0])),
			"%s has a second %s block", b.title, kind)
	}
}

// repeated reads the inner blocks of a kind that has no label. Their paths are kind[0], kind[1] and so on.
func (b *block) repeated(kind string, read func(*block)) {
	for i, inner := range b.declare(kind, "a", read) {
		b.rejectLabels(inner)
		b.readInner(inner, fmt.Sprintf("%s[%d]", b.at(kind), i), read)
	}
}

// named reads the inner blocks of a kind that are labeled with a name or repeated by for_each.
func (b *block) named(kind string, read func(name string, inner *block)) {
	seen := map[string]int{}
	for _, inner := range b.declare(kind, "a", func(inner *block) { read("", inner) }) {
		instances, ok := b.r.instancesOf(inner)
		if !ok {
			b.r.sourceMap.misnamed[b.at(kind)] = true
		}
		// r.each is the value of "each" in expressions. It is restored for the enclosing block afterwards.
		outer := b.r.each
		for _, instance := range instances {
			name := instance.name
			seen[name]++
			b.r.each = instance.each
			child := b.r.open(inner, b.at(spec.BlockPath(kind, name, seen[name])), fmt.Sprintf("%s %q", kind, name))
			// An instance without a label comes from for_each, which close must not report as unknown.
			if len(inner.Labels) == 0 {
				child.take(forEach)
			}
			read(name, child)
			child.close()
		}
		b.r.each = outer
	}
}

// close reports unknown attributes and blocks, and required attributes that are missing.
func (b *block) close() {
	if b.grammarOnly {
		return
	}
	misnamed := map[string]bool{}
	for _, attr := range inTextOrder(b.attrs) {
		if !slices.Contains(b.knownAttrs, attr.Name) {
			misnamed[b.unknownAttribute(attr)] = true
		}
	}
	for _, inner := range b.blocks {
		if !slices.Contains(b.knownBlocks, inner.Type) {
			misnamed[b.unknownBlock(inner)] = true
		}
	}
	for name := range misnamed {
		b.r.sourceMap.misnamed[b.at(name)] = true
	}
	for _, need := range b.required {
		if b.attrs[need.name] != nil || misnamed[need.name] {
			continue
		}
		b.r.sourceMap.failed[b.at(need.name)] = true
		b.r.errorAt(b.header, "write "+need.example, "%s has no %s", b.title, need.name)
	}
}

// unknownAttribute reports an attribute that the block does not have. It returns the name that was probably intended,
// or "". If the name suggests a secret, the diagnostic omits the source line.
func (b *block) unknownAttribute(attr *hclsyntax.Attribute) (intended string) {
	if spec.IsSecretName(attr.Name) || nearest(attr.Name, []string{"password", "secret", "token"}) != "" {
		b.r.secretAt(attr.NameRange, "remove it, since a spec must not contain secrets; "+
			"ramd generates the secrets that it needs, and others are read from files (..._file) or with env()",
			"%s has no attribute %q", b.title, attr.Name)
		return ""
	}
	if slices.Contains(b.knownBlocks, attr.Name) {
		b.r.errorAt(attr.NameRange, fmt.Sprintf("write %s { ... } without =", attr.Name),
			"%q is a block, not an attribute", attr.Name)
		return attr.Name
	}
	intended = nearest(attr.Name, slices.Concat(b.knownAttrs, b.knownBlocks))
	// misplacedHint names another block that has this name, whether as an attribute or as a block.
	b.r.errorAt(attr.NameRange, b.advice(intended, misplacedHint(attr.Name, false), b.knownAttrs),
		"%s has no attribute %q", b.title, attr.Name)
	return intended
}

// unknownBlock reports an inner block that the block does not have. It returns the name of the block or attribute that
// was probably intended, or "".
func (b *block) unknownBlock(inner *hclsyntax.Block) (intended string) {
	if slices.Contains(b.knownAttrs, inner.Type) {
		b.r.errorAt(inner.TypeRange, fmt.Sprintf("write %s = ...", inner.Type), "%q is an attribute, not a block", inner.Type)
		return inner.Type
	}
	if inner.Type == "origin" && strings.HasPrefix(b.path, "database") {
		b.r.errorAt(inner.TypeRange, spec.OriginRemedy, spec.OriginRemoved)
		return ""
	}
	// Try the terms of other tools first, such as "replicas" for node, and then misspellings.
	intended = blockSynonyms[strings.TrimSuffix(inner.Type, "s")]
	if !slices.Contains(b.knownBlocks, intended) {
		intended = nearest(inner.Type, b.knownBlocks)
	}
	// A block with a label cannot be a mistaken attribute, so only blocks are suggested for it.
	advice := b.advice(intended, misplacedHint(inner.Type, len(inner.Labels) > 0), b.knownBlocks)
	if attr := nearest(inner.Type, b.knownAttrs); intended == "" && attr != "" && len(inner.Labels) == 0 {
		intended, advice = attr, fmt.Sprintf("write %s = ...", attr)
	}
	b.r.errorAt(inner.TypeRange, advice, "%s has no block %q", b.title, inner.Type)
	return intended
}

// advice returns the hint for an unknown name: the name that was probably intended, the block in which the name is
// valid, or else the names that are valid here.
func (b *block) advice(intended, location string, known []string) string {
	if intended != "" {
		return "write " + intended
	}
	if location != "" {
		return location
	}
	if len(known) == 0 {
		return "remove it"
	}
	return fmt.Sprintf("remove it; %s may have %s", b.title, strings.Join(known, ", "))
}
