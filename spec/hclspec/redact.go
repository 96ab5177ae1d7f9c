package hclspec

import (
	"bytes"
	"slices"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/convert"

	"github.com/ramhq/ram/spec"
)

// redactor removes the values of sensitive variables from diagnostics.
type redactor struct{ spec.Redactor }

// hide adds all strings and numbers inside a value to the values that Redact removes.
func (r *redactor) hide(v cty.Value) {
	v, _ = v.UnmarkDeep()
	_ = cty.Walk(v, func(_ cty.Path, v cty.Value) (bool, error) {
		if !v.IsKnown() || v.IsNull() {
			return true, nil
		}
		if isStringOrNumber := v.Type().IsPrimitiveType() && v.Type() != cty.Bool; !isStringOrNumber {
			return true, nil
		}
		if text, err := convert.Convert(v, cty.String); err == nil {
			r.Add(text.AsString())
		}
		return true, nil
	})
}

// omittedDefault replaces the default of a sensitive variable.
const omittedDefault = "/* default = " + spec.Mask + " */"

// WithoutSensitiveDefaults returns the text of a spec file with a comment in place of the default of each sensitive
// variable. A default that only calls env or file contains no value, and is kept. The text may be untrusted. The result
// is nil if the text cannot be parsed and might declare a sensitive variable.
func WithoutSensitiveDefaults(text []byte) []byte {
	if !bytes.Contains(text, []byte("sensitive")) {
		return text
	}
	f := newFile(Source{Text: text})
	if f.parse().HasErrors() {
		return nil
	}
	for _, b := range slices.Backward(f.body.Blocks) { // backward, so that the earlier offsets stay valid
		flag, defaultAttr := b.Body.Attributes["sensitive"], b.Body.Attributes["default"]
		if b.Type != "variable" || flag == nil || defaultAttr == nil {
			continue
		}
		// Nothing is evaluated here, so any expression other than a literal false counts as true.
		if literal, ok := flag.Expr.(*hclsyntax.LiteralValueExpr); ok && literal.Val.RawEquals(cty.False) {
			continue
		}
		call, isCall := defaultAttr.Expr.(*hclsyntax.FunctionCallExpr)
		readsElsewhere := isCall && (call.Name == "env" || call.Name == "file")
		// A second argument of env is a default, which may be the secret itself.
		if readsElsewhere && len(call.Args) == 1 {
			continue
		}
		at := defaultAttr.SrcRange
		text = slices.Concat(text[:at.Start.Byte], []byte(omittedDefault), text[at.End.Byte:])
	}
	return text
}

// WithSensitiveDefaults reverses WithoutSensitiveDefaults. It takes each omitted default from the variable of the same
// name in from, which is the text of another spec file. It returns text unchanged if either text cannot be parsed.
func WithSensitiveDefaults(text, from []byte) []byte {
	stored, local := newFile(Source{Text: text}), newFile(Source{Text: from})
	if stored.parse().HasErrors() || local.parse().HasErrors() {
		return text
	}
	for _, b := range slices.Backward(stored.body.Blocks) {
		offset := bytes.Index(b.Range().SliceBytes(text), []byte(omittedDefault))
		i := slices.IndexFunc(local.body.Blocks, func(other *hclsyntax.Block) bool {
			return other.Type == "variable" && slices.Equal(other.Labels, b.Labels) && other.Body.Attributes["default"] != nil
		})
		if b.Type != "variable" || offset < 0 || i < 0 {
			continue
		}
		at, defaultAttr := b.Range().Start.Byte+offset, local.body.Blocks[i].Body.Attributes["default"]
		text = slices.Concat(text[:at], defaultAttr.SrcRange.SliceBytes(from), text[at+len(omittedDefault):])
	}
	return text
}
