package routine

import (
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// compareBlock adds an exception for each difference between two structs of package spec. prefix is the path of the
// block with a final dot, or empty for the cluster.
func (r *review) compareBlock(prefix string, was, is reflect.Value) {
	for field, old := range was.Fields() {
		next := is.FieldByIndex(field.Index)
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		kind := field.Type.Kind()
		isCollection := kind == reflect.Slice || kind == reflect.Map
		switch {
		case reflect.DeepEqual(old.Interface(), next.Interface()):
		case isCollection && options == "omitempty" && old.Len()+next.Len() == 0:
		// A stored spec does not distinguish such an empty collection from an omitted one.
		case kind == reflect.Slice && field.Type.Elem().Kind() == reflect.Struct:
			r.compareLists(prefix+blockName(field.Type.Elem()), old, next)
		default:
			r.compareValue(prefix+name, reflect.Indirect(old), reflect.Indirect(next))
		}
	}
}

// compareValue compares two blocks, or reports two attributes that differ. The zero Value stands for an omitted one.
func (r *review) compareValue(path string, was, is reflect.Value) {
	switch {
	case !was.IsValid():
		r.notRoutine("adds", path)
	case !is.IsValid():
		r.notRoutine("removes", path)
	case was.Kind() == reflect.Struct:
		r.compareBlock(path+".", was, is)
	default:
		r.notRoutine("changes", path)
	}
}

// compareLists compares two lists of blocks by their labels, or by position if they have none.
func (r *review) compareLists(path string, was, is reflect.Value) {
	_, hasLabel := was.Type().Elem().FieldByName(labelField)
	switch {
	case hasLabel:
		old, next := byLabel(was), byLabel(is)
		for _, name := range keysOfBoth(old, next) {
			if r.dropped[path+"."+name] {
				continue
			}
			r.compareValue(path+"."+name, old[name], next[name])
		}
	case was.Len() != is.Len():
		r.notRoutine("changes", path)
	default:
		for i := range was.Len() {
			r.compareValue(path, was.Index(i), is.Index(i))
		}
	}
}

func (r *review) notRoutine(verb, path string) { r.except("%s %s, which is not routine", verb, path) }

const labelField = "Name"

func label(block reflect.Value) string { return block.FieldByName(labelField).String() }

func byLabel(list reflect.Value) map[string]reflect.Value {
	blocks := map[string]reflect.Value{}
	for _, block := range list.Seq2() {
		blocks[label(block)] = block
	}
	return blocks
}

var wordBoundary = regexp.MustCompile(`([a-z])([A-Z])`)

// blockName returns the name of a repeated block in the spec language, which is that of its type in snake case.
func blockName(t reflect.Type) string {
	return strings.ToLower(wordBoundary.ReplaceAllString(t.Name(), "${1}_$2"))
}

// keysOfBoth returns the sorted keys that are in either map.
func keysOfBoth[V any](a, b map[string]V) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}
