package hclspec

import (
	"fmt"

	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/zclconf/go-cty/cty"
)

// forEach is the attribute that repeats a block for each element of a collection. Unlike in Terraform, the key is the
// whole name of the instance, so the block has no label.
//
// See https://developer.hashicorp.com/terraform/language/meta-arguments/for_each.
const forEach = "for_each"

// maxInstances limits the elements of one for_each.
const maxInstances = 1000

// instance is one object that a named block declares.
type instance struct {
	name string
	each cty.Value // the object with key and value; cty.NilVal without for_each
}

// instancesOf returns the objects that a named block declares, sorted by name. After an error, ok is false.
func (r *reader) instancesOf(b *hclsyntax.Block) (instances []instance, ok bool) {
	attr := b.Body.Attributes[forEach]
	switch {
	case attr == nil && len(b.Labels) == 1:
		// An ordinary block inherits "each" from an enclosing block with for_each, if there is one.
		return []instance{{name: b.Labels[0], each: r.each}}, true
	case attr == nil:
		r.errorAt(headerOf(b), fmt.Sprintf("write %s \"name\" { }", b.Type), "a %s block must have a name", b.Type)
		return nil, false
	case len(b.Labels) > 0:
		r.errorAt(b.LabelRanges[0], fmt.Sprintf("write %s { for_each = ... }; each.key is the name", b.Type),
			"a %s block with for_each has no name", b.Type)
		return nil, false
	}
	v, ok := r.eval(attr.Expr)
	if !ok {
		return nil, false
	}
	collection, marks := v.Unmark()
	if summary, detail := checkForEach(collection, v.HasMark(sensitive)); summary != "" {
		r.errorAt(attr.Expr.Range(), detail, "%s", summary)
		return nil, false
	}
	for key, value := range collection.Elements() {
		// The marks show that the collection may contain secrets, and apply to its elements too.
		each := cty.ObjectVal(map[string]cty.Value{"key": key, "value": value}).WithMarks(marks)
		instances = append(instances, instance{name: key.AsString(), each: each})
	}
	return instances, true
}

// checkForEach returns why a value cannot be used for for_each, or empty strings if it can.
func checkForEach(v cty.Value, isSensitive bool) (summary, detail string) {
	kind := v.Type()
	isSet := kind.IsSetType() && !v.IsNull()
	isStringSet := isSet && (kind.ElementType() == cty.String || v.LengthInt() == 0)
	isMap := kind.IsMapType() || kind.IsObjectType()
	switch {
	case isSensitive:
		return "for_each cannot be sensitive, because ram reports the names", "use a variable that is not sensitive"
	case v.IsNull() || (!isStringSet && !isMap):
		return "for_each must be a map or a set of strings", `write { a = "10.0.0.11" }, or convert a list with toset(...)`
	case isStringSet && v.LengthInt() > 0 && v.HasElement(cty.NullVal(cty.String)).True():
		return "for_each contains null", "remove it with compact(...)"
	case v.LengthInt() > maxInstances:
		return fmt.Sprintf("for_each has more than %d elements", maxInstances), "remove some of them"
	}
	return "", ""
}
