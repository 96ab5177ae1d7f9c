package hclspec

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/hcl/v2/hclwrite"

	"github.com/ramhq/ram/spec"
)

// ErrGenerated is wrapped by the error of [Edit] for a block that a module or for_each declares.
var ErrGenerated = errors.New("it comes from a module or from for_each")

// Edit changes sources, which evaluate to the spec have, so that they evaluate to want. It compares the encodings of
// both specs, and changes only the attributes, elements and blocks that differ; comments and other expressions are
// kept. Sensitive values are neither compared nor written.
//
// Edit returns an error if the sources cannot be parsed or have no cluster block, if want has a new sensitive value, or
// if a changed block is generated (ErrGenerated).
//
// The caller must evaluate the result, which can differ from want in two cases. A default may depend on a changed
// value; a second Edit then completes the change. Or a changed value may be set outside of the sources.
func Edit(sources []Source, have, want *spec.Cluster) ([]Source, error) {
	e := editor{files: map[string]*file{}, edits: map[string][]edit{}, expanded: map[*hclsyntax.Block]bool{}}
	var cluster []*hclsyntax.Block
	for _, source := range sources {
		f := newFile(source)
		if diags := f.parse(); diags.HasErrors() {
			return nil, diags
		}
		e.files[source.Name] = f
		cluster = append(cluster, blocksOfType(f.body.Blocks, "cluster")...)
	}
	if len(cluster) == 0 {
		return nil, errors.New("there is no cluster block")
	}
	// Default IDs are positions, so want must be encoded with its nodes in the order that the sources will have.
	ordered := *want
	ordered.Nodes = slices.Clone(want.Nodes)
	position := func(n spec.Node) int {
		if i := slices.IndexFunc(have.Nodes, func(old spec.Node) bool { return old.Name == n.Name }); i >= 0 {
			return i
		}
		return len(have.Nodes)
	}
	slices.SortStableFunc(ordered.Nodes, func(a, b spec.Node) int { return position(a) - position(b) })
	if err := e.body(cluster, "", e.encode("<have>", have), e.encode("<want>", &ordered)); err != nil {
		return nil, err
	}
	edited := slices.Clone(sources)
	for i, source := range edited {
		if edits := e.edits[source.Name]; len(edits) > 0 {
			edited[i].Text = applyEdits(source.Text, edits)
		}
	}
	return edited, nil
}

// editor collects the edits of one call of Edit.
type editor struct {
	files    map[string]*file // the sources and both encodings, by name
	edits    map[string][]edit
	expanded map[*hclsyntax.Block]bool
}

// edit replaces the bytes between two offsets.
type edit struct {
	from, to int
	text     string
}

// applyEdits returns the edited text. If text was in the canonical layout, the whole result is formatted; otherwise
// only the edited lines are.
func applyEdits(text []byte, edits []edit) []byte {
	slices.SortStableFunc(edits, func(a, b edit) int { return a.from - b.from })
	var out []byte
	written := map[int]bool{} // by line of out, from 0
	done := 0                 // the offset in text up to which out is complete
	for _, e := range edits {
		out = append(out, text[done:max(done, e.from)]...)
		first := bytes.Count(out, []byte("\n"))
		lines := strings.Count(e.text, "\n")
		if e.text != "" && (e.text == "\n" || !strings.HasSuffix(e.text, "\n")) {
			lines++ // the rest of the last line follows it
		}
		for i := range lines {
			written[first+i] = true
		}
		out = append(out, e.text...)
		done = max(done, e.to)
	}
	out = append(out, text[done:]...)
	if bytes.Equal(hclwrite.Format(text), text) {
		return hclwrite.Format(out)
	}
	lines := slices.Collect(bytes.Lines(out))
	for i, line := range slices.Collect(bytes.Lines(hclwrite.Format(out))) { // Format changes only spaces within lines
		if written[i] && i < len(lines) {
			lines[i] = line
		}
	}
	return bytes.Join(lines, nil)
}

// encode returns the body of the cluster block that Encode writes.
func (e *editor) encode(name string, c *spec.Cluster) *hclsyntax.Body {
	f := newFile(Source{Name: name, Text: Encode(c.Redacted())})
	if diags := f.parse(); diags.HasErrors() {
		panic("hclspec: the encoded spec has a syntax error: " + diags.Error())
	}
	e.files[name] = f
	return blocksOfType(f.body.Blocks, "cluster")[0].Body
}

func (e *editor) text(n hclsyntax.Node) string { return e.textAt(n.Range()) }

func (e *editor) textAt(at hcl.Range) string { return string(at.SliceBytes(e.files[at.Filename].Text)) }

// implicitBlocks exist even if they are not written. Encode omits them while all their attributes have their defaults.
var implicitBlocks = []string{"replication", "failover", "ports", "keep"}

// body edits the source blocks of one object, whose encoding changes from have to want. Only the cluster can have
// several source blocks, and a generated object has none.
func (e *editor) body(written []*hclsyntax.Block, path string, have, want *hclsyntax.Body) error {
	removed := slices.DeleteFunc(inTextOrder(have.Attributes), func(a *hclsyntax.Attribute) bool {
		return want.Attributes[a.Name] != nil
	})
	for _, a := range append(inTextOrder(want.Attributes), removed...) {
		if err := e.attribute(written, path, a.Name, have.Attributes[a.Name], want.Attributes[a.Name]); err != nil {
			return err
		}
	}
	for _, b := range want.Blocks {
		if b.Type == grantBlock {
			continue
		}
		if err := e.block(written, path, b, findBlock(have.Blocks, b), b); err != nil {
			return err
		}
	}
	for _, b := range have.Blocks {
		if b.Type != grantBlock && findBlock(want.Blocks, b) == nil {
			if err := e.block(written, path, b, b, nil); err != nil {
				return err
			}
		}
	}
	return e.grants(written, path, blocksOfType(have.Blocks, grantBlock), blocksOfType(want.Blocks, grantBlock))
}

// grantBlock is the only type of block that can occur several times without a label.
const grantBlock = "grant"

// grants edits the grant blocks within the source blocks parents. They have no labels, so they are matched by their
// role and target. A grant keeps its comments and expressions, also if it moves.
func (e *editor) grants(parents []*hclsyntax.Block, path string, have, want []*hclsyntax.Block) error {
	path += grantBlock + "."
	same := func(a, b *hclsyntax.Block) bool { return e.text(a) == e.text(b) }
	if slices.EqualFunc(have, want, same) {
		return nil
	}
	// The block that is written at an index corresponds to the one in have, unless some come from a module.
	var written []*hclsyntax.Block
	for _, parent := range parents {
		written = append(written, blocksOfType(parent.Body.Blocks, grantBlock)...)
	}
	if len(parents) == 0 || len(written) != len(have) {
		return cannotEdit(path, ErrGenerated)
	}
	matched := make([]bool, len(have))
	inPlace := make([]bool, len(have))
	last := -1           // the index of the last block that stays in place
	var pending []string // the new and moved blocks that precede the next such block
	for _, wanted := range want {
		i := e.matchGrant(have, matched, wanted)
		switch {
		case i < 0:
			pending = append(pending, e.text(wanted)+"\n")
		case i < last:
			text, err := e.editedCopy(written[i], path, have[i], wanted)
			if err != nil {
				return err
			}
			pending = append(pending, text)
		default:
			if err := e.body(written[i:i+1], path, have[i].Body, wanted.Body); err != nil {
				return err
			}
			for _, text := range pending {
				e.insertBlock(written[i], text)
			}
			pending = nil
			inPlace[i] = true
			last = i
		}
	}
	for i, b := range written {
		if !inPlace[i] {
			e.remove(b, true)
		}
	}
	for _, text := range pending {
		e.appendBlock(parents, grantBlock, text)
	}
	return nil
}

// matchGrant returns the index of the first grant in have that has the target of wanted and is not marked in matched,
// and marks it. It returns -1 if there is none.
func (e *editor) matchGrant(have []*hclsyntax.Block, matched []bool, wanted *hclsyntax.Block) int {
	for i, b := range have {
		if !matched[i] && e.haveSameTarget(b, wanted) {
			matched[i] = true
			return i
		}
	}
	return -1
}

// editedCopy returns the lines of a source block and of the comment above it, with the changes from have to want.
func (e *editor) editedCopy(written *hclsyntax.Block, path string, have, want *hclsyntax.Block) (string, error) {
	separate := editor{files: e.files, edits: map[string][]edit{}, expanded: map[*hclsyntax.Block]bool{}}
	if err := separate.body([]*hclsyntax.Block{written}, path, have.Body, want.Body); err != nil {
		return "", err
	}
	at := written.Range()
	text, layout := e.files[at.Filename].Text, e.layout(at.Filename)
	from := commentStart(layout, lineStart(layout, at.Start.Byte))
	var edits []edit
	for _, change := range separate.edits[at.Filename] {
		edits = append(edits, edit{change.from - from, change.to - from, change.text})
	}
	return string(applyEdits(text[from:lineEnd(layout, at.End.Byte)], edits)), nil
}

// haveSameTarget reports whether two encoded grants concern the same role and the same objects.
func (e *editor) haveSameTarget(a, b *hclsyntax.Block) bool {
	value := func(grant *hclsyntax.Block, name string) string {
		if attribute := grant.Body.Attributes[name]; attribute != nil {
			return e.text(attribute.Expr)
		}
		return ""
	}
	differs := func(name string) bool { return value(a, name) != value(b, name) }
	return !slices.ContainsFunc([]string{"role", "on", "schema", "objects"}, differs)
}

// block edits the inner block with the type and label of like, within the source blocks parents. The argument have is
// nil for a new block, and want is nil for a removed one. An implicit block is not removed as a whole; only the
// attributes that return to their defaults are.
func (e *editor) block(parents []*hclsyntax.Block, path string, like, have, want *hclsyntax.Block) error {
	path += strings.Join(append([]string{like.Type}, like.Labels...), ".") + "."
	var written []*hclsyntax.Block
	for _, parent := range parents {
		if b := findBlock(parent.Body.Blocks, like); b != nil {
			written = append(written, b)
		}
	}
	switch {
	case have == nil && len(written) == 0:
		if len(parents) == 0 {
			return cannotEdit(path, ErrGenerated)
		}
		if hasReferences(want.Body) {
			return cannotEdit(path, errSensitive)
		}
		e.appendBlock(parents, want.Type, e.text(want)+"\n")
		return nil
	case want == nil && len(written) == 0:
		return cannotEdit(path, ErrGenerated)
	case want == nil && !slices.Contains(implicitBlocks, like.Type):
		// The empty line that separates it from the previous part is removed too.
		e.remove(written[0], true)
		return nil
	}
	bodyOf := func(b *hclsyntax.Block) *hclsyntax.Body {
		if b == nil {
			return &hclsyntax.Body{}
		}
		return b.Body
	}
	return e.body(written, path, bodyOf(have), bodyOf(want))
}

// attribute edits one attribute. The arguments have and want are nil if the attribute has its default value in that
// spec.
func (e *editor) attribute(blocks []*hclsyntax.Block, path, name string, have, want *hclsyntax.Attribute) error {
	if have != nil && want != nil && e.equal(have.Expr, want.Expr) {
		return nil
	}
	i := slices.IndexFunc(blocks, func(b *hclsyntax.Block) bool { return b.Body.Attributes[name] != nil })
	// An attribute that has a value although no block sets it is generated, unless it has a computed default.
	hasComputedDefault := name == "id" || name == "sync_standbys"
	generated := i < 0 && have != nil && !hasComputedDefault
	if len(blocks) == 0 || generated {
		return cannotEdit(path+name, ErrGenerated)
	}
	var written *hclsyntax.Attribute
	if i >= 0 {
		written = blocks[i].Body.Attributes[name]
	}
	if want == nil {
		// The attribute returns to its default, so it is removed.
		if written != nil {
			e.expand(blocks[i])
			e.remove(written, false)
		}
		return nil
	}
	text, err := e.expression(written, have, want)
	switch {
	case err != nil:
		return cannotEdit(path+name, err)
	case written != nil:
		at := written.Expr.Range()
		e.add(at.Filename, edit{at.Start.Byte, at.End.Byte, text})
	default:
		e.appendAttribute(blocks[0], name+" = "+text)
	}
	return nil
}

var errSensitive = errors.New("it has a new sensitive value")

func cannotEdit(path string, reason error) error {
	return fmt.Errorf("%s differs, but %w", strings.TrimSuffix(path, "."), reason)
}

func (e *editor) add(file string, change edit) { e.edits[file] = append(e.edits[file], change) }

// expand converts a single-line block, which can contain only one attribute, to a multi-line block. It returns the
// offset at which lines can be appended.
func (e *editor) expand(b *hclsyntax.Block) (end int) {
	name := b.Range().Filename
	start := b.OpenBraceRange.End.Byte
	end = b.CloseBraceRange.Start.Byte
	text := e.layout(name)
	afterBrace := bytes.TrimSpace(text[start:lineEnd(text, start)])
	if isMultiLine := len(afterBrace) == 0 || isComment(afterBrace); isMultiLine {
		return end
	}
	if !e.expanded[b] {
		e.expanded[b] = true
		e.add(name, edit{start, start, "\n"})
		if len(b.Body.Attributes) > 0 {
			e.add(name, edit{end, end, "\n"})
		}
	}
	return end
}

// appendAttribute adds a line after the last attribute of a block.
func (e *editor) appendAttribute(b *hclsyntax.Block, line string) {
	name := b.Range().Filename
	at := e.expand(b)
	if !e.expanded[b] {
		at = b.OpenBraceRange.End.Byte
		for _, attr := range b.Body.Attributes {
			at = max(at, attr.Range().End.Byte)
		}
		at = lineEnd(e.layout(name), at)
	}
	e.add(name, edit{at, at, line + "\n"})
}

// appendBlock adds the lines of a block after the last one of its kind, or else at the end of the first parent.
func (e *editor) appendBlock(parents []*hclsyntax.Block, kind, lines string) {
	text := "\n" + lines
	for _, parent := range slices.Backward(parents) {
		if siblings := blocksOfType(parent.Body.Blocks, kind); len(siblings) > 0 {
			last := siblings[len(siblings)-1].Range()
			at := lineEnd(e.layout(last.Filename), last.End.Byte)
			e.add(last.Filename, edit{at, at, text})
			return
		}
	}
	at := e.expand(parents[0])
	e.add(parents[0].Range().Filename, edit{at, at, text})
}

// insertBlock adds the lines of a block before the source block next, and before the comment above that.
func (e *editor) insertBlock(next *hclsyntax.Block, lines string) {
	at := next.Range()
	text := e.layout(at.Filename)
	from := commentStart(text, lineStart(text, at.Start.Byte))
	e.add(at.Filename, edit{from, from, lines + "\n"})
}

// remove deletes the lines of an attribute or block, the comment above them, and optionally one empty line before.
func (e *editor) remove(n hclsyntax.Node, withEmptyLine bool) {
	at := n.Range()
	text := e.layout(at.Filename)
	from := lineStart(text, at.Start.Byte)
	if len(bytes.TrimSpace(text[from:at.Start.Byte])) > 0 { // inside a single-line block
		e.add(at.Filename, edit{at.Start.Byte, at.End.Byte, ""})
		return
	}
	from = commentStart(text, from)
	if withEmptyLine && from > 0 && len(lineAbove(text, from)) == 0 {
		from = lineStart(text, from-1)
	}
	e.add(at.Filename, edit{from, lineEnd(text, at.End.Byte), ""})
}

// layout returns the text of a file in which to find lines and comments, with the same offsets. A /* */ comment becomes
// spaces, so it is within one line. If no code follows it there, it also begins with #, like the other comments.
func (e *editor) layout(name string) []byte {
	text := e.files[name].Text
	if !bytes.Contains(text, []byte("/*")) {
		return text
	}
	layout := bytes.Clone(text)
	tokens, _ := hclsyntax.LexConfig(text, name, hcl.InitialPos) // the file has been parsed
	for _, token := range slices.Backward(tokens) {
		if token.Type != hclsyntax.TokenComment || !bytes.HasPrefix(token.Bytes, []byte("/*")) {
			continue
		}
		from, to := token.Range.Start.Byte, token.Range.End.Byte
		copy(layout[from:to], bytes.Repeat([]byte(" "), to-from))
		if rest := bytes.TrimSpace(layout[to:lineEnd(layout, to)]); len(rest) == 0 || isComment(rest) {
			layout[from] = '#'
		}
	}
	return layout
}

// commentStart returns the offset of the comment directly above the line that starts at line, or line if there is none.
func commentStart(text []byte, line int) int {
	for line > 0 && isComment(lineAbove(text, line)) {
		line = lineStart(text, line-1)
	}
	return line
}

// lineAbove returns the line before the one that starts at line, without surrounding spaces. line must not be zero.
func lineAbove(text []byte, line int) []byte {
	return bytes.TrimSpace(text[lineStart(text, line-1):line])
}

func isComment(line []byte) bool {
	return bytes.HasPrefix(line, []byte("#")) || bytes.HasPrefix(line, []byte("//"))
}

// lineStart returns the offset of the start of the line that contains at. lineEnd returns the start of the next line.
func lineStart(text []byte, at int) int { return bytes.LastIndexByte(text[:at], '\n') + 1 }

func lineEnd(text []byte, at int) int {
	if rest := bytes.IndexByte(text[at:], '\n'); rest >= 0 {
		return at + rest + 1
	}
	return len(text)
}

func blocksOfType(blocks []*hclsyntax.Block, kind string) []*hclsyntax.Block {
	return slices.DeleteFunc(slices.Clone(blocks), func(b *hclsyntax.Block) bool { return b.Type != kind })
}

// findBlock returns the block with the type and labels of like, or nil.
func findBlock(blocks []*hclsyntax.Block, like *hclsyntax.Block) *hclsyntax.Block {
	for _, b := range blocks {
		if b.Type == like.Type && slices.Equal(b.Labels, like.Labels) {
			return b
		}
	}
	return nil
}

// hasReferences reports whether an encoded body contains a sensitive value, which Encode writes as a variable.
func hasReferences(body *hclsyntax.Body) bool {
	for _, attr := range body.Attributes {
		if len(attr.Expr.Variables()) > 0 {
			return true
		}
	}
	return slices.ContainsFunc(body.Blocks, func(b *hclsyntax.Block) bool { return hasReferences(b.Body) })
}
