package hclspec

import (
	"fmt"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
)

// strings reads a list of strings. If check is not nil, it is called for each element.
func (b *block) strings(name string, into *[]string, hint string, check func(path string, at hcl.Range, text string, v cty.Value)) {
	v, attr, ok := b.value(name)
	if !ok {
		return
	}
	bare, marks := v.Unmark()
	if kind := bare.Type(); !kind.IsTupleType() && !kind.IsListType() && !kind.IsSetType() {
		b.wrong(name, attr, "write "+hint, "%s must be a list of strings, not %s", name, describeValue(kind))
		return
	}
	list := make([]string, 0, bare.LengthInt())
	for i, element := range elements(bare) {
		path := fmt.Sprintf("%s[%d]", b.at(name), i)
		at := elementRange(attr.Expr, i)
		b.r.places.ranges[path] = at
		element = element.WithMarks(marks)
		b.r.noteSensitive(path, element)
		text, _ := element.UnmarkDeep()
		if text.Type() != cty.String || text.IsNull() {
			b.r.places.failed[path] = true
			b.r.errorAt(at, "write "+hint, "%s must be a list of strings, but this is %s", name, describeValue(text.Type()))
			list = append(list, "")
			continue
		}
		list = append(list, text.AsString())
		if check != nil {
			check(path, at, text.AsString(), element)
		}
	}
	*into = list
}

func elements(v cty.Value) []cty.Value {
	var list []cty.Value
	for it := v.ElementIterator(); it.Next(); {
		_, element := it.Element()
		list = append(list, element)
	}
	return list
}

// elementRange returns the range of the ith element, or of the whole expression if it is not a literal list.
func elementRange(expr hclsyntax.Expression, i int) hcl.Range {
	if tuple, ok := expr.(*hclsyntax.TupleConsExpr); ok && i < len(tuple.Exprs) {
		return tuple.Exprs[i].Range()
	}
	return expr.Range()
}

// table reads a map of strings, numbers or booleans. It calls check for each element, and converts it with asText.
func (b *block) table(name string, into *map[string]string, hint string, asText func(cty.Value) string,
	check func(path string, at hcl.Range, key string, v cty.Value),
) {
	v, attr, ok := b.value(name)
	if !ok {
		return
	}
	bare, marks := v.Unmark()
	if kind := bare.Type(); !kind.IsObjectType() && !kind.IsMapType() {
		b.wrong(name, attr, "write "+hint, "%s must be a map, not %s", name, describeValue(kind))
		return
	}
	written := b.keyRanges(name, attr.Expr)
	table := map[string]string{}
	for it := bare.ElementIterator(); it.Next(); {
		keyValue, element := it.Element()
		key := keyValue.AsString()
		path := b.at(name) + "." + key
		at, found := written[key]
		if !found {
			at = attr.Expr.Range()
		}
		b.r.places.ranges[path] = at
		element = element.WithMarks(marks)
		b.r.noteSensitive(path, element)
		text, _ := element.UnmarkDeep()
		if text.IsNull() {
			continue
		}
		if !text.Type().IsPrimitiveType() {
			b.r.places.failed[path] = true
			b.r.errorAt(at, `write one value; where PostgreSQL takes a list, that is one string: "a, b"`,
				"%s must be one value, not %s", key, describeValue(text.Type()))
			continue
		}
		check(path, at, key, element)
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
		if key, _ = key.Unmark(); diags.HasErrors() || key.Type() != cty.String || !key.IsKnown() || key.IsNull() {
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
