package hclspec

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
)

// element is an element of a literal list or map.
type element struct {
	key   string // in a map, in lower case; PostgreSQL ignores the case of parameters
	at    hcl.Range
	value hclsyntax.Expression
}

// elementsOf returns the elements of a literal list or map. Ok is false for other expressions.
func elementsOf(expr hclsyntax.Expression) (list []element, isMap, ok bool) {
	switch expr := expr.(type) {
	case *hclsyntax.TupleConsExpr:
		for _, value := range expr.Exprs {
			list = append(list, element{at: value.Range(), value: value})
		}
		return list, false, true
	case *hclsyntax.ObjectConsExpr:
		for _, item := range expr.Items {
			key, diags := item.KeyExpr.Value(nil)
			if diags.HasErrors() {
				return nil, false, false
			}
			at := hcl.RangeBetween(item.KeyExpr.Range(), item.ValueExpr.Range())
			list = append(list, element{key: strings.ToLower(textOf(key)), at: at, value: item.ValueExpr})
		}
		return list, true, true
	}
	return nil, false, false
}

// equal compares two encoded values. All sensitive values are equal.
func (e *editor) equal(a, b hclsyntax.Expression) bool {
	as, _, isCollection := elementsOf(a)
	if bs, _, ok := elementsOf(b); ok && isCollection {
		return slices.EqualFunc(as, bs, func(a, b element) bool { return a.key == b.key && e.equal(a.value, b.value) })
	}
	bothSensitive := len(a.Variables()) > 0 && len(b.Variables()) > 0 // Encode writes such a value as a variable
	return bothSensitive || e.text(a) == e.text(b)
}

// piece is an element of an edited list or map.
type piece struct {
	written *element // nil for a new element
	wanted  *element // nil if the written element stays as it is
}

// expression returns the new text of a value. The argument written is nil if the source lacks the attribute, and have
// is nil if the old encoding lacks it. A literal list or map is edited element by element, as is a literal list that
// ends a call of concat(). A computed map is wrapped in merge(), and a computed list that only grows at its end in
// concat(). Any other value is replaced as a whole. It returns errSensitive if a sensitive value would have to be
// written; the encoding has a variable in its place.
func (e *editor) expression(written, have, want *hclsyntax.Attribute) (string, error) {
	wanted, isMap, isCollection := elementsOf(want.Expr)
	if isCollection && written != nil && have == nil && !isMap {
		// The written list is empty, but may be computed or have comments.
		literal, _, isLiteral := elementsOf(written.Expr)
		if !isLiteral && len(written.Expr.Variables()) > 0 {
			return e.concatenated(written.Expr, wanted)
		}
		if at := written.Expr.Range(); isLiteral && len(literal) == 0 && at.Start.Line < at.End.Line {
			return e.rewrite(written.Expr, nil, e.listPieces(nil, nil, wanted), isMap)
		}
	}
	if isCollection && written != nil && have != nil {
		old, _, _ := elementsOf(have.Expr)
		literal, _, isLiteral := elementsOf(written.Expr)
		switch {
		case isMap && isLiteral:
			return e.rewrite(written.Expr, literal, e.mapPieces(literal, old, wanted), isMap)
		case isMap:
			return e.merged(written.Expr, old, wanted)
		case isLiteral && len(literal) == len(old):
			// The written elements correspond to the old values by position.
			return e.rewrite(written.Expr, literal, e.listPieces(literal, old, wanted), isMap)
		}
		if last, elements := lastConcatenated(written.Expr); last != nil && len(elements) <= len(old) {
			if computed := len(old) - len(elements); e.beginsWith(wanted, old[:computed]) {
				text, err := e.rewrite(last, elements, e.listPieces(elements, old[computed:], wanted[computed:]), isMap)
				return e.replacedIn(written.Expr, last.Range(), text), err
			}
		}
		if e.beginsWith(wanted, old) {
			return e.concatenated(written.Expr, wanted[len(old):])
		}
	}
	if len(want.Expr.Variables()) > 0 {
		return "", errSensitive
	}
	return e.text(want.Expr), nil
}

func findKey(elements []element, key string) *element {
	if i := slices.IndexFunc(elements, func(el element) bool { return el.key == key }); i >= 0 {
		return &elements[i]
	}
	return nil
}

// mapPieces returns the items of an edited map: the written ones in their order, without those that want has removed,
// and then the new ones.
func (e *editor) mapPieces(written, have, want []element) (pieces []piece) {
	for i, el := range written {
		old := findKey(have, el.key)
		next := findKey(want, el.key)
		inNeither := old == nil && next == nil
		unchanged := old != nil && next != nil && e.equal(old.value, next.value)
		switch {
		case inNeither, unchanged:
			// An item is in neither encoding if its value is null.
			pieces = append(pieces, piece{written: &written[i]})
		case next != nil:
			pieces = append(pieces, piece{written: &written[i], wanted: next})
		}
	}
	for i, el := range want {
		if findKey(written, el.key) == nil {
			pieces = append(pieces, piece{wanted: &want[i]})
		}
	}
	return pieces
}

// listPieces returns the elements of want. If an element also occurs in have, in the same relative order, its source
// text is reused.
func (e *editor) listPieces(written, have, want []element) (pieces []piece) {
	next := 0 // the first element of want that has no piece yet
	for i, old := range have {
		skip := slices.IndexFunc(want[next:], func(el element) bool { return e.equal(old.value, el.value) })
		if skip < 0 { // it was removed
			continue
		}
		for j := range skip {
			pieces = append(pieces, piece{wanted: &want[next+j]})
		}
		pieces = append(pieces, piece{written: &written[i]})
		next += skip + 1
	}
	for ; next < len(want); next++ {
		pieces = append(pieces, piece{wanted: &want[next]})
	}
	return pieces
}

// merged returns a call of merge() that overrides elements of a computed map. A null value removes an element.
func (e *editor) merged(written hclsyntax.Expression, have, want []element) (string, error) {
	var changes []string
	for _, p := range e.mapPieces(have, have, want) {
		if p.wanted == nil {
			continue // it is unchanged
		}
		if len(p.wanted.value.Variables()) > 0 {
			return "", errSensitive
		}
		changes = append(changes, e.textAt(p.wanted.at))
	}
	for _, old := range have {
		if findKey(want, old.key) == nil {
			changes = append(changes, fmt.Sprintf("%q = null", old.key))
		}
	}
	return fmt.Sprintf("merge(%s, { %s })", e.text(written), strings.Join(changes, ", ")), nil
}

// beginsWith reports whether the first elements of an encoded list equal those of prefix.
func (e *editor) beginsWith(list, prefix []element) bool {
	isEqual := func(a, b element) bool { return e.equal(a.value, b.value) }
	return len(list) >= len(prefix) && slices.EqualFunc(list[:len(prefix)], prefix, isEqual)
}

// lastConcatenated returns the last argument of a call of concat() and its elements, if that is a literal list.
// Otherwise the expression is nil.
func lastConcatenated(expr hclsyntax.Expression) (hclsyntax.Expression, []element) {
	call, isCall := expr.(*hclsyntax.FunctionCallExpr)
	if !isCall || call.Name != "concat" || call.ExpandFinal || len(call.Args) == 0 {
		return nil, nil
	}
	last := call.Args[len(call.Args)-1]
	elements, _, isLiteral := elementsOf(last)
	if !isLiteral {
		return nil, nil
	}
	return last, elements
}

// replacedIn returns the text of an expression in which one part is replaced.
func (e *editor) replacedIn(expr hclsyntax.Expression, part hcl.Range, text string) string {
	whole := expr.Range()
	source := e.files[whole.Filename].Text
	return string(source[whole.Start.Byte:part.Start.Byte]) + text + string(source[part.End.Byte:whole.End.Byte])
}

// concatenated returns a call of concat() that appends elements to a computed list.
func (e *editor) concatenated(written hclsyntax.Expression, added []element) (string, error) {
	var texts []string
	for i := range added {
		text, err := e.pieceText(piece{wanted: &added[i]})
		if err != nil {
			return "", err
		}
		texts = append(texts, text)
	}
	return fmt.Sprintf("concat(%s, [%s])", e.text(written), strings.Join(texts, ", ")), nil
}

// rewrite returns the text of a literal list or map with its elements replaced by pieces. If no two elements share a
// line, it keeps the comments above each element and at the end of its line.
func (e *editor) rewrite(literal hclsyntax.Expression, written []element, pieces []piece, isMap bool) (string, error) {
	whole := literal.Range()
	text, layout := e.files[whole.Filename].Text, e.layout(whole.Filename)
	starts := map[hcl.Range]int{}             // where the lines that belong to each element begin
	head := lineEnd(layout, whole.Start.Byte) // the end of the line with the opening bracket
	tail := head                              // the end of the line of the last element so far
	ownLines := true                          // no element shares a line with another or with a bracket
	for _, el := range written {
		ownLines = ownLines && tail <= el.at.Start.Byte
		starts[el.at] = tail
		tail = lineEnd(layout, el.at.End.Byte)
	}
	ownLines = ownLines && tail < whole.End.Byte
	if !ownLines && !isMap && onlyAppends(written, pieces) {
		return e.appended(literal, written[len(written)-1], pieces[len(written):])
	}
	var parts []string
	for _, p := range pieces {
		code, err := e.pieceText(p)
		if err != nil {
			return "", err
		}
		if !ownLines {
			parts = append(parts, code)
			continue
		}
		before := ""  // the comments above the element, and its indentation
		after := "\n" // the rest of its line
		hasComma := false
		if p.written != nil {
			at := p.written.at
			end := lineEnd(layout, at.End.Byte)
			before = string(text[starts[at]:at.Start.Byte])
			after = string(text[at.End.Byte:end])
			hasComma = strings.HasPrefix(strings.TrimSpace(string(layout[at.End.Byte:end])), ",")
		}
		if !isMap && !hasComma {
			code += ","
		}
		parts = append(parts, before+code+after)
	}
	switch {
	case ownLines:
		return string(text[whole.Start.Byte:head]) + strings.Join(parts, "") + string(text[tail:whole.End.Byte]), nil
	case isMap:
		return "{ " + strings.Join(parts, ", ") + " }", nil
	}
	return "[" + strings.Join(parts, ", ") + "]", nil
}

// onlyAppends reports whether pieces begin with all the written elements of a list, of which there is at least one.
func onlyAppends(written []element, pieces []piece) bool {
	if len(written) == 0 || len(pieces) < len(written) {
		return false
	}
	return !slices.ContainsFunc(pieces[:len(written)], func(p piece) bool { return p.written == nil })
}

// appended returns the text of a literal list with further elements directly after its last one.
func (e *editor) appended(literal hclsyntax.Expression, last element, added []piece) (string, error) {
	text := e.textAt(last.at)
	for _, p := range added {
		code, err := e.pieceText(p)
		if err != nil {
			return "", err
		}
		text += ", " + code
	}
	return e.replacedIn(literal, last.at, text), nil
}

// pieceText returns the source text of an element. A changed item of a map keeps its key as it was written.
func (e *editor) pieceText(p piece) (string, error) {
	switch {
	case p.wanted == nil:
		return e.textAt(p.written.at), nil
	case len(p.wanted.value.Variables()) > 0:
		return "", errSensitive
	case p.written == nil:
		return e.textAt(p.wanted.at), nil
	}
	key := p.written.at
	key.End = p.written.value.Range().Start
	return e.textAt(key) + e.text(p.wanted.value), nil
}
