package state

import (
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"

	"github.com/ramhq/ram/pg/base/strictjson"
)

// edit is the JSON-encoded difference between two values of a type. It identifies fields and map entries by their JSON
// names, so that it can be applied without the code that computed it. The zero edit changes nothing.
type edit struct {
	// Value replaces the whole value.
	Value json.RawMessage `json:"value,omitempty"`
	// Fields are the fields of a struct, or the entries of a map, that differ.
	Fields map[string]edit `json:"fields,omitempty"`
	// Removed are the keys that a map no longer has.
	Removed []string  `json:"removed,omitempty"`
	List    *listEdit `json:"list,omitempty"`
}

// listEdit is the difference between two lists. Most lists in the cluster state drop elements at the front and append
// new ones at the end.
type listEdit struct {
	// Drop is the index of an inner element that is removed first; zero for none.
	Drop int `json:"drop,omitempty"`
	// The Keep elements starting at index From are retained. Items holds their changes, indexed relative to From.
	From  int          `json:"from,omitempty"`
	Keep  int          `json:"keep,omitempty"`
	Items map[int]edit `json:"items,omitempty"`
	// Append are the elements that follow.
	Append []json.RawMessage `json:"append,omitempty"`
}

func (e edit) empty() bool {
	return e.Value == nil && len(e.Fields) == 0 && len(e.Removed) == 0 && e.List == nil
}

// difference returns the edit that transforms before into after. Both must have the same type, unless before is
// the zero Value, which stands for a missing map entry.
func difference(before, after reflect.Value) (edit, error) {
	switch kind := after.Kind(); {
	case !before.IsValid():
		// A new map entry is written whole.
	case same(before, after):
		return edit{}, nil
	case encodesItself(after.Type()):
		// Its JSON form need not correspond to its fields, so it is written whole too.
	case kind == reflect.Struct:
		return structDifference(before, after)
	case kind == reflect.Pointer && !before.IsNil() && !after.IsNil():
		return difference(before.Elem(), after.Elem())
	case kind == reflect.Map && !before.IsNil() && !after.IsNil():
		return mapDifference(before, after)
	case kind == reflect.Slice && !before.IsNil() && !after.IsNil():
		return listDifference(before, after)
	}
	value, err := json.Marshal(after.Interface())
	return edit{Value: value}, err
}

// same reports whether two values of a type are equal. It compares values of comparable types without copying them,
// because most elements of the long lists have such types.
func same(a, b reflect.Value) bool {
	if a.Type().Comparable() && a.Kind() != reflect.Pointer && a.Kind() != reflect.Interface {
		return a.Equal(b)
	}
	return reflect.DeepEqual(a.Interface(), b.Interface())
}

// encodesItself reports whether a type has a custom JSON or text marshaler.
func encodesItself(t reflect.Type) bool {
	for _, form := range []reflect.Type{reflect.TypeFor[json.Marshaler](), reflect.TypeFor[encoding.TextMarshaler]()} {
		if t.Implements(form) || reflect.PointerTo(t).Implements(form) {
			return true
		}
	}
	return false
}

func structDifference(before, after reflect.Value) (edit, error) {
	e := edit{Fields: map[string]edit{}}
	for i := range after.NumField() {
		name := jsonName(after.Type().Field(i))
		if name == "" {
			continue
		}
		field, err := difference(before.Field(i), after.Field(i))
		if err != nil {
			return e, err
		}
		if !field.empty() {
			e.Fields[name] = field
		}
	}
	return e, nil
}

// jsonName returns the name of a field in JSON; empty if it is not encoded.
func jsonName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	switch {
	case !f.IsExported(), name == "-":
		return ""
	case name == "":
		return f.Name
	}
	return name
}

func mapDifference(before, after reflect.Value) (edit, error) {
	e := edit{Fields: map[string]edit{}}
	for key, value := range after.Seq2() {
		entry, err := difference(before.MapIndex(key), value)
		if err != nil {
			return e, err
		}
		if !entry.empty() {
			e.Fields[key.String()] = entry
		}
	}
	for key := range before.Seq() {
		if !after.MapIndex(key).IsValid() {
			e.Removed = append(e.Removed, key.String())
		}
	}
	return e, nil
}

// listDifference returns a listEdit. It assumes that after lacks either some leading elements of before or a single
// inner one, and compares the remaining elements by position. Any other change is still correct, only larger.
func listDifference(before, after reflect.Value) (edit, error) {
	list := listEdit{From: firstKept(before, after), Items: map[int]edit{}}
	if list.From == 0 {
		list.Drop = droppedIndex(before, after)
		before = withoutInner(before, list.Drop)
	}
	list.Keep = min(before.Len()-list.From, after.Len())
	for i := range list.Keep {
		item, err := difference(before.Index(list.From+i), after.Index(i))
		if err != nil {
			return edit{}, err
		}
		if !item.empty() {
			list.Items[i] = item
		}
	}
	for i := list.Keep; i < after.Len(); i++ {
		text, err := json.Marshal(after.Index(i).Interface())
		if err != nil {
			return edit{}, err
		}
		list.Append = append(list.Append, text)
	}
	return edit{List: &list}, nil
}

// droppedIndex returns the index of the first difference between two lists if after lacks that element, and otherwise
// zero. Without it, the edit would change every later element.
func droppedIndex(before, after reflect.Value) int {
	if after.Len() > before.Len() {
		return 0
	}
	for i := range min(before.Len()-1, after.Len()) {
		if same(before.Index(i), after.Index(i)) {
			continue
		}
		if same(before.Index(i+1), after.Index(i)) {
			return i
		}
		break
	}
	return 0
}

// withoutInner returns a copy of a list without element i, or the list itself if i is zero.
func withoutInner(list reflect.Value, i int) reflect.Value {
	if i == 0 {
		return list
	}
	return reflect.AppendSlice(list.Slice3(0, i, i), list.Slice(i+1, list.Len()))
}

// firstKept returns the index in before of the element with which after begins; zero if there is none.
func firstKept(before, after reflect.Value) int {
	for i := range before.Len() {
		if after.Len() > 0 && same(before.Index(i), after.Index(0)) {
			return i
		}
	}
	return 0
}

// applyTo returns v with the edit applied. It does not modify v; the result shares the unchanged parts.
func (e edit) applyTo(v reflect.Value) (reflect.Value, error) {
	t := v.Type()
	switch {
	case e.Value != nil:
		return decodeStrictly(e.Value, t)
	case e.empty():
		return v, nil
	case t.Kind() == reflect.Pointer && !v.IsNil():
		target, err := e.applyTo(v.Elem())
		if err != nil {
			return v, err
		}
		pointer := reflect.New(t.Elem())
		pointer.Elem().Set(target)
		return pointer, nil
	case t.Kind() == reflect.Struct && e.List == nil:
		return e.applyToStruct(v)
	case t.Kind() == reflect.Map && e.List == nil:
		return e.applyToMap(v)
	case t.Kind() == reflect.Slice && e.List != nil:
		return e.List.applyTo(v)
	}
	return v, fmt.Errorf("change is not valid for type %s", t)
}

// decodeStrictly rejects unknown fields. Ignoring them would make this node's state differ from that of other nodes.
func decodeStrictly(text []byte, t reflect.Type) (reflect.Value, error) {
	v := reflect.New(t)
	err := strictjson.Decode(text, v.Interface())
	return v.Elem(), err
}

func (e edit) applyToStruct(v reflect.Value) (reflect.Value, error) {
	next := reflect.New(v.Type()).Elem()
	next.Set(v)
	known := 0
	for i := range v.NumField() {
		field, ok := e.Fields[jsonName(v.Type().Field(i))]
		if !ok {
			continue
		}
		known++
		value, err := field.applyTo(v.Field(i))
		if err != nil {
			return v, fmt.Errorf("%s: %w", jsonName(v.Type().Field(i)), err)
		}
		next.Field(i).Set(value)
	}
	if known < len(e.Fields) {
		return v, fmt.Errorf("change has unknown fields for type %s", v.Type())
	}
	return next, nil
}

func (e edit) applyToMap(v reflect.Value) (reflect.Value, error) {
	next := reflect.MakeMapWithSize(v.Type(), v.Len()+len(e.Fields))
	for key, value := range v.Seq2() {
		next.SetMapIndex(key, value)
	}
	keyOf := func(text string) reflect.Value { return reflect.ValueOf(text).Convert(v.Type().Key()) }
	for text, entry := range e.Fields {
		key := keyOf(text)
		value := v.MapIndex(key)
		if !value.IsValid() {
			value = reflect.Zero(v.Type().Elem())
		}
		value, err := entry.applyTo(value)
		if err != nil {
			return v, fmt.Errorf("%s: %w", text, err)
		}
		next.SetMapIndex(key, value)
	}
	for _, text := range e.Removed {
		next.SetMapIndex(keyOf(text), reflect.Value{})
	}
	return next, nil
}

func (l listEdit) applyTo(v reflect.Value) (reflect.Value, error) {
	dropsBeyondEnd := l.Drop > 0 && l.Drop >= v.Len() // zero drops no element, so it is valid for an empty list
	if l.Drop < 0 || dropsBeyondEnd {
		return v, fmt.Errorf("change drops element %d of %d", l.Drop, v.Len())
	}
	v = withoutInner(v, l.Drop)
	if l.From < 0 || l.Keep < 0 || l.From+l.Keep > v.Len() {
		return v, fmt.Errorf("change keeps %d elements from index %d of a list of length %d", l.Keep, l.From, v.Len())
	}
	next := reflect.MakeSlice(v.Type(), 0, l.Keep+len(l.Append))
	next = reflect.AppendSlice(next, v.Slice(l.From, l.From+l.Keep))
	for i, item := range l.Items {
		if i < 0 || i >= l.Keep {
			return v, fmt.Errorf("change refers to element %d of %d", i, l.Keep)
		}
		value, err := item.applyTo(next.Index(i))
		if err != nil {
			return v, fmt.Errorf("element %d: %w", i, err)
		}
		next.Index(i).Set(value)
	}
	for _, text := range l.Append {
		value, err := decodeStrictly(text, v.Type().Elem())
		if err != nil {
			return v, err
		}
		next = reflect.Append(next, value)
	}
	return next, nil
}
