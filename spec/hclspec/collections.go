package hclspec

import (
	"fmt"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
)

// list reads a list of strings. An empty list leaves a nil field nil.
func (b *block) list(a attribute, into *[]string) {
	name, hint := a.name, a.example
	v, ok := b.value(name)
	if !ok {
		return
	}
	bare, marks := v.Unmark()
	if kind := bare.Type(); !kind.IsTupleType() && !kind.IsListType() && !kind.IsSetType() {
		b.invalid(name, "write "+hint, "%s must be a list of strings, not %s", name, describeValue(kind))
		return
	}
	list := make([]string, 0, bare.LengthInt())
	for i, element := range bare.AsValueSlice() {
		path := fmt.Sprintf("%s[%d]", b.at(name), i)
		at := elementRange(b.attrs[name].Expr, i)
		b.r.sourceMap.ranges[path] = at
		element = element.WithMarks(marks)
		b.r.noteSensitive(path, element)
		text, _ := element.UnmarkDeep()
		if text.Type() != cty.String || text.IsNull() {
			b.r.sourceMap.failed[path] = true
			b.r.errorAt(at, "write "+hint, "%s must be a list of strings, but this is %s", name, describeValue(text.Type()))
			// Keep the position, so that the paths of later elements match the source.
			list = append(list, "")
			continue
		}
		list = append(list, text.AsString())
		if a.checkElement != nil {
			a.checkElement(b, path, at, text.AsString(), element)
		}
	}
	// An empty list must still replace a default that is not empty.
	if len(list) > 0 || *into != nil {
		*into = list
	}
}

// elementRange returns the range of the ith element, or of the whole expression if it is not a literal list.
func elementRange(expr hclsyntax.Expression, i int) hcl.Range {
	if tuple, ok := expr.(*hclsyntax.TupleConsExpr); ok && i < len(tuple.Exprs) {
		return tuple.Exprs[i].Range()
	}
	return expr.Range()
}

// table reads a map of strings, numbers or booleans. Parameters are converted to PostgreSQL's notation.
func (b *block) table(a attribute, into *map[string]string) {
	name, hint := a.name, a.example
	asText := plainText
	if name == "parameters" {
		asText = parameterText
	}
	v, ok := b.value(name)
	if !ok {
		return
	}
	bare, marks := v.Unmark()
	if kind := bare.Type(); !kind.IsObjectType() && !kind.IsMapType() {
		b.invalid(name, "write "+hint, "%s must be a map, not %s", name, describeValue(kind))
		return
	}
	written := b.keyRanges(name, b.attrs[name].Expr)
	table := map[string]string{}
	for keyValue, element := range bare.Elements() {
		key := keyValue.AsString()
		path := b.at(name) + "." + key
		at, found := written[key]
		if !found {
			at = b.attrs[name].Expr.Range()
		}
		b.r.sourceMap.ranges[path] = at
		element = element.WithMarks(marks)
		b.r.noteSensitive(path, element)
		text, _ := element.UnmarkDeep()
		// Null omits an entry, which allows merge() to remove one.
		if text.IsNull() {
			continue
		}
		if !text.Type().IsPrimitiveType() {
			b.r.sourceMap.failed[path] = true
			b.r.errorAt(at, `write one value; where PostgreSQL takes a list, that is one string: "a, b"`,
				"%s must be one value, not %s", key, describeValue(text.Type()))
			continue
		}
		if a.checkElement != nil {
			a.checkElement(b, path, at, key, element)
		}
		table[key] = asText(text)
	}
	if len(table) > 0 {
		*into = table
	}
}

// keyRanges returns the source range of each item of a map, by key. It reports duplicate keys, because the HCL library
// silently ignores all but the last.
func (b *block) keyRanges(name string, expr hclsyntax.Expression) map[string]hcl.Range {
	object, ok := expr.(*hclsyntax.ObjectConsExpr)
	if !ok {
		return nil
	}
	ranges := make(map[string]hcl.Range, len(object.Items))
	for _, item := range object.Items {
		key, diags := item.KeyExpr.Value(b.r.context(expr))
		key, _ = key.Unmark()
		// Errors are reported when the whole map is evaluated.
		if diags.HasErrors() {
			continue
		}
		if isString := key.Type() == cty.String && key.IsKnown() && !key.IsNull(); !isString {
			continue
		}
		if first, twice := ranges[key.AsString()]; twice {
			b.r.errorAt(item.KeyExpr.Range(), "remove one of them; the first is at "+formatPosition(first), "%s has %q twice",
				name, key.AsString())
			continue
		}
		ranges[key.AsString()] = hcl.RangeBetween(item.KeyExpr.Range(), item.ValueExpr.Range())
	}
	return ranges
}
