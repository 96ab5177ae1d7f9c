package hclspec

import (
	"errors"
	"fmt"
	"math/big"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// value evaluates an attribute. Ok is false if the attribute is missing, null or invalid; an invalid one is reported.
func (b *block) value(name string) (v cty.Value, ok bool) {
	attr := b.take(name)
	if attr == nil {
		return cty.NilVal, false
	}
	path := b.at(name)
	if v, ok = b.r.eval(attr.Expr); !ok {
		b.r.sourceMap.failed[path] = true
		return cty.NilVal, false
	}
	b.r.noteSensitive(path, v)
	b.r.sourceMap.set[path] = !v.IsNull()
	return v, !v.IsNull()
}

// isSet reports whether an attribute that has been read has a valid value other than null.
func (b *block) isSet(name string) bool {
	return b.r.sourceMap.set[b.at(name)] && !b.r.sourceMap.failed[b.at(name)]
}

// invalid reports an error in the value of an attribute, and suppresses further diagnostics about it.
func (b *block) invalid(name, detail, format string, args ...any) {
	b.r.sourceMap.failed[b.at(name)] = true
	b.r.errorAt(b.attrs[name].Expr.Range(), detail, format, args...)
}

// primitive evaluates an attribute that must be a string, a number or a boolean.
func (b *block) primitive(name string, kind cty.Type, hint string) (cty.Value, bool) {
	v, ok := b.value(name)
	if !ok {
		return cty.NilVal, false
	}
	if v, _ = v.UnmarkDeep(); v.Type() != kind {
		b.invalid(name, typeErrorHint(b.attrs[name].Expr, v, kind, hint),
			"%s must be %s, not %s", name, describeType(kind), describeValue(v.Type()))
		return cty.NilVal, false
	}
	return v, true
}

// typeErrorHint returns the suggested fix for a value of the wrong type. hint is an example of a valid value, or
// anyText if there is none.
func typeErrorHint(expr hclsyntax.Expression, v cty.Value, want cty.Type, hint string) string {
	got := v.Type()
	// A quoted string can be corrected in place; the value of any other expression needs a conversion function.
	_, literal := expr.(*hclsyntax.TemplateExpr)
	if literal && got == cty.String {
		if _, err := convert.Convert(v, want); err == nil {
			return "write it without quotes: " + v.AsString()
		}
	}
	switch {
	case want == cty.String && got == cty.Number && hint == anyText:
		return fmt.Sprintf("write it in quotes: %q", plainText(v))
	case want == cty.String && got.IsPrimitiveType():
		return "write it in quotes, such as " + hint
	case got == cty.String && literal:
		return "write " + hint
	case got == cty.String && want == cty.Number:
		return "convert it with tonumber(...), or write " + hint
	case got == cty.String && want == cty.Bool:
		return "convert it with tobool(...), or write true or false"
	}
	return "write " + hint
}

func describeValue(kind cty.Type) string {
	switch {
	case kind == cty.String:
		return "a string"
	case kind == cty.Number:
		return "a number"
	case kind == cty.Bool:
		return "a boolean"
	case kind.IsTupleType() || kind.IsListType() || kind.IsSetType():
		return "a list"
	case kind.IsObjectType() || kind.IsMapType():
		return "a map"
	}
	return "a value of another type"
}

const anyText = `"..."`

// text reads a string.
func (b *block) text(name string, into *string) {
	if v, ok := b.primitive(name, cty.String, anyText); ok {
		*into = v.AsString()
	}
}

// boolean reads true or false. It reports whether there was a valid value.
func (b *block) boolean(name string, into *bool) bool {
	v, ok := b.primitive(name, cty.Bool, "true or false")
	if ok {
		*into = v.True()
	}
	return ok
}

// integer reads a whole number. It reports whether there was a valid one.
func (b *block) integer(name string, into *int) bool {
	v, ok := b.primitive(name, cty.Number, "a whole number such as 5")
	if !ok {
		return false
	}
	n, accuracy := v.AsBigFloat().Int64()
	if accuracy != big.Exact || int64(int32(n)) != n {
		b.invalid(name, "write a whole number", "%s must be a whole number, at most 2147483647", name)
		return false
	}
	*into = int(n)
	return true
}

// size reads an amount of data such as "16MB".
func (b *block) size(name string, into *pg.Bytes) {
	v, ok := b.primitive(name, cty.String, `"16MB"`)
	if !ok {
		return
	}
	n, err := pg.ParseBytes(v.AsString())
	switch {
	case errors.Is(err, pg.ErrNegative):
		hint := `write a size such as "16MB"`
		if b.at(name) == "replication.max_lag" {
			hint += `; use "0" to forbid loss`
		}
		b.invalid(name, hint, "%s must not be negative", name)
	case err != nil:
		b.invalid(name, `write a size such as "16MB"`, "%s: %v", name, err)
	default:
		*into = n
	}
}

// duration reads a duration such as "1s".
func (b *block) duration(name string, into *spec.Duration) {
	v, ok := b.primitive(name, cty.String, `"1s"`)
	if !ok {
		return
	}
	d, err := spec.ParseDuration(v.AsString())
	if err != nil {
		b.invalid(name, `write a duration such as "300ms", "1s" or "5m"`, "%s: %v", name, err)
		return
	}
	*into = d
}

// parameterText returns a value in PostgreSQL's notation.
func parameterText(v cty.Value) string {
	switch v.Type() {
	case cty.Bool:
		if v.True() {
			return "on"
		}
		return "off"
	case cty.Number:
		return v.AsBigFloat().Text('f', -1)
	}
	return v.AsString()
}

// plainText returns a value as HCL writes it in a string.
func plainText(v cty.Value) string {
	if v.Type() == cty.Bool {
		return fmt.Sprint(v.True())
	}
	return parameterText(v)
}
