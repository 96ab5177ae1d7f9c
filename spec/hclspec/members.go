package hclspec

import (
	"reflect"

	"github.com/hashicorp/hcl/v2"
	"github.com/zclconf/go-cty/cty"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// member is an attribute or a kind of inner block, bound to a field of the spec. The list of a block's members is its
// grammar, both for reading and for writing; see language.go.
type member interface {
	// read sets the field from b. It leaves the field unchanged if b lacks the member.
	read(b *block)
	// write adds the field to w. The argument byDefault is the same member, bound to the field's default value.
	write(w writer, byDefault member)
}

func (b *block) readMembers(members []member) {
	for _, m := range members {
		m.read(b)
	}
}

func (w writer) writeMembers(members, defaults []member) {
	for i, m := range members {
		m.write(w, defaults[i])
	}
}

// attribute is a member with a value. It is written if it is required or differs from its default.
type attribute struct {
	name string
	// field points to a string type, or to a bool, *bool, int, *int, pg.Bytes, spec.Duration, []string or
	// map[string]string.
	field any
	// missingHint is the suggested fix if a required attribute is missing. It is empty for an optional attribute.
	missingHint string
	// example is shown for a list or map of the wrong type.
	example string
	// alwaysWritten is set for an optional attribute that is written even if it has its default value.
	alwaysWritten bool
	// checkElement is called for each element of a list or map. check is called if the attribute has a valid value that
	// is not null. Both may be nil.
	checkElement elementCheck
	check        func(b *block, name string)
}

// elementCheck reports errors in one element. The argument text is the element of a list, or the key in a map.
type elementCheck func(b *block, path string, at hcl.Range, text string, v cty.Value)

// attr returns an optional attribute that has a single value.
func attr(name string, field any) attribute { return attribute{name: name, field: field} }

// collection returns an optional attribute that is a list or a map. The example is a valid value, and checkElement may
// be nil.
func collection(name string, field any, example string, checkElement elementCheck) attribute {
	return attribute{name: name, field: field, example: name + " = " + example, checkElement: checkElement}
}

func (a attribute) required(hint string) attribute {
	a.missingHint = hint
	return a
}

func (a attribute) checkedBy(check func(b *block, name string)) attribute {
	a.check = check
	return a
}

func (a attribute) read(b *block) {
	switch field := a.field.(type) {
	case *bool:
		b.boolean(a.name, field)
	case **bool:
		// A pointer field stays nil unless the attribute is set, so that an explicit false or 0 differs from the
		// default.
		if value := false; b.boolean(a.name, &value) {
			*field = &value
		}
	case *int:
		b.integer(a.name, field)
	case **int:
		if value := 0; b.integer(a.name, &value) {
			*field = &value
		}
	case *pg.Bytes:
		b.size(a.name, field)
	case *spec.Duration:
		b.duration(a.name, field)
	case *[]string:
		b.list(a, field)
	case *map[string]string:
		b.table(a, field)
	default:
		// Reflection converts a pointer to a named string type, such as *spec.Mode, to *string.
		b.text(a.name, reflect.ValueOf(field).Convert(reflect.TypeFor[*string]()).Interface().(*string))
	}
	if a.missingHint != "" {
		b.require(a.name, a.missingHint)
	}
	if a.check != nil && b.isSet(a.name) {
		a.check(b, a.name)
	}
}

// omitted reports whether write skips the attribute. Empty and nil collections are equal.
func (a attribute) omitted(byDefault member) bool {
	if a.missingHint != "" || a.alwaysWritten {
		return false
	}
	value := reflect.ValueOf(a.field).Elem()
	defaultValue := reflect.ValueOf(byDefault.(attribute).field).Elem()
	isCollection := value.Kind() == reflect.Slice || value.Kind() == reflect.Map
	bothEmpty := isCollection && value.Len() == 0 && defaultValue.Len() == 0
	return bothEmpty || reflect.DeepEqual(value.Interface(), defaultValue.Interface())
}

func (a attribute) write(w writer, byDefault member) {
	if a.omitted(byDefault) {
		return
	}
	if len(w.body.Blocks()) > 0 {
		w.body.AppendNewline()
	}
	switch field := a.field.(type) {
	case *bool:
		w.value(a.name, cty.BoolVal(*field))
	case **bool:
		w.value(a.name, cty.BoolVal(**field))
	case *int:
		w.value(a.name, cty.NumberIntVal(int64(*field)))
	case **int:
		w.value(a.name, cty.NumberIntVal(int64(**field)))
	case *pg.Bytes:
		w.value(a.name, cty.StringVal(field.String()))
	case *spec.Duration:
		w.value(a.name, cty.StringVal(field.String()))
	case *[]string:
		w.list(a.name, *field)
	case *map[string]string:
		w.table(a.name, *field)
	default:
		w.value(a.name, cty.StringVal(reflect.ValueOf(field).Elem().String()))
	}
}

// implicitBlock is a block whose attributes have their defaults if the block is absent. The block is written only if at
// least one of its attributes must be written.
type implicitBlock struct {
	kind       string
	attributes []member
}

func implicit(kind string, attributes ...member) member { return implicitBlock{kind, attributes} }

func (m implicitBlock) read(b *block) {
	b.one(m.kind, func(inner *block) { inner.readMembers(m.attributes) })
}

// omittable is a member of an implicitBlock: an attribute, or another implicitBlock.
type omittable interface{ omitted(byDefault member) bool }

// omitted reports whether write skips the block.
func (m implicitBlock) omitted(byDefault member) bool {
	defaults := byDefault.(implicitBlock).attributes
	for i, a := range m.attributes {
		if !a.(omittable).omitted(defaults[i]) {
			return false
		}
	}
	return true
}

func (m implicitBlock) write(w writer, byDefault member) {
	if !m.omitted(byDefault) {
		w.block(m.kind).writeMembers(m.attributes, byDefault.(implicitBlock).attributes)
	}
}

// innerBlocks is a member for a kind of block that is absent by default.
type innerBlocks struct {
	readFrom func(b *block)
	writeTo  func(w writer)
}

func (m innerBlocks) read(b *block)            { m.readFrom(b) }
func (m innerBlocks) write(w writer, _ member) { m.writeTo(w) }

// readValue returns defaults, overwritten with the content of b.
func readValue[T any](b *block, defaults T, members func(*T) []member) T {
	b.readMembers(members(&defaults))
	return defaults
}

// optional returns a member for a block that has no label and exists at most once.
func optional[T any](kind string, field **T, defaults T, members func(*T) []member) member {
	return innerBlocks{
		func(b *block) { b.one(kind, func(inner *block) { *field = new(readValue(inner, defaults, members)) }) },
		func(w writer) {
			if *field != nil {
				w.block(kind).writeMembers(members(*field), members(&defaults))
			}
		},
	}
}

// repeated returns a member for any number of blocks that have no label. Their defaults are the zero value.
func repeated[T any](kind string, field *[]T, members func(*T) []member) member {
	var defaults T
	return innerBlocks{
		func(b *block) {
			b.repeated(kind, func(inner *block) { *field = append(*field, readValue(inner, defaults, members)) })
		},
		func(w writer) {
			for _, v := range *field {
				w.block(kind).writeMembers(members(&v), members(&defaults))
			}
		},
	}
}

// labeled returns a member for any number of blocks whose label is the field Name of T.
func labeled[T any](kind string, field *[]T, defaults T, members func(*T) []member) member {
	return labeledByIndex(kind, field, func(int) T { return defaults }, members)
}

// labeledByIndex is like labeled for defaults that depend on the zero-based index of the block.
func labeledByIndex[T any](kind string, field *[]T, defaults func(i int) T, members func(*T) []member) member {
	label := func(v *T) reflect.Value { return reflect.ValueOf(v).Elem().FieldByName("Name") }
	return innerBlocks{
		func(b *block) {
			b.named(kind, func(name string, inner *block) {
				v := readValue(inner, defaults(len(*field)), members)
				label(&v).SetString(name)
				*field = append(*field, v)
			})
		},
		func(w writer) {
			for i, v := range *field {
				w.block(kind, label(&v).String()).writeMembers(members(&v), members(new(defaults(i))))
			}
		},
	}
}
