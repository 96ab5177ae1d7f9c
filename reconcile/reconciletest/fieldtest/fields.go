package fieldtest

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// ComparedFields changes each leaf field of the struct base in turn, and reports whether differ detects the change. The
// result is keyed by field path, such as "Server.Receiver.Host". Nil pointers and empty slices and maps are populated
// first. In a slice, only the first element is changed.
func ComparedFields[T any](base T, differ func(before, after T) bool) map[string]bool {
	all := fieldWalk{change: -1}
	all.walk(reflect.ValueOf(&base).Elem(), "")
	compared := map[string]bool{}
	for i := range all.visited {
		after := base
		one := fieldWalk{change: i}
		one.walk(reflect.ValueOf(&after).Elem(), "")
		compared[one.path] = differ(base, after)
	}
	return compared
}

// CheckFieldList fails the test for every field that a hand-written comparison omits. compared is the result of
// ComparedFields. exceptions maps the path of a deliberately ignored field or struct to the reason. An exception that
// is compared after all, or that no longer exists, also fails the test.
func CheckFieldList(t *testing.T, compared map[string]bool, exceptions map[string]string) {
	t.Helper()
	used := map[string]bool{}
	for _, path := range slices.Sorted(maps.Keys(compared)) {
		exception := ""
		for name := range exceptions {
			if path == name || strings.HasPrefix(path, name+".") {
				exception = name
			}
		}
		used[exception] = true
		switch {
		case !compared[path] && exception == "":
			t.Errorf("a change of %s is not detected: compare the field, or add it to the exceptions of this test", path)
		case compared[path] && exception != "":
			t.Errorf("a change of %s is detected: remove %s from the exceptions of this test", path, exception)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(exceptions)) {
		if !used[name] {
			t.Errorf("field %s does not exist: remove it from the exceptions of this test", name)
		}
	}
}

// fieldWalk visits the leaf fields of a value and changes the one whose index is change. It copies pointers, slices and
// maps along the way, so that the original value is unaffected.
type fieldWalk struct {
	change, visited int
	path            string // of the changed field
}

func (w *fieldWalk) walk(v reflect.Value, path string) {
	switch v.Kind() {
	case reflect.Pointer:
		target := reflect.New(v.Type().Elem())
		if !v.IsNil() {
			target.Elem().Set(v.Elem())
		}
		w.walk(target.Elem(), path)
		v.Set(target)
	case reflect.Slice:
		list := reflect.MakeSlice(v.Type(), max(v.Len(), 1), max(v.Len(), 1))
		reflect.Copy(list, v)
		w.walk(list.Index(0), path)
		v.Set(list)
	case reflect.Map:
		w.walkMap(v, path)
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[time.Time]() {
			w.leaf(path, func() { v.Set(reflect.ValueOf(v.Interface().(time.Time).Add(time.Hour))) })
			return
		}
		for i := range v.NumField() {
			w.walk(v.Field(i), strings.TrimPrefix(path+"."+v.Type().Field(i).Name, "."))
		}
	default:
		w.leaf(path, func() { changeLeaf(v) })
	}
}

// walkMap changes the first entry of a map.
func (w *fieldWalk) walkMap(v reflect.Value, path string) {
	entries := reflect.MakeMap(v.Type())
	for key, value := range v.Seq2() {
		entries.SetMapIndex(key, value)
	}
	key := reflect.New(v.Type().Key()).Elem()
	keys := v.MapKeys()
	if len(keys) > 0 {
		key = slices.MinFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })
	}
	entry := reflect.New(v.Type().Elem()).Elem()
	if old := v.MapIndex(key); old.IsValid() {
		entry.Set(old)
	}
	w.walk(entry, path)
	entries.SetMapIndex(key, entry)
	v.Set(entries)
}

func (w *fieldWalk) leaf(path string, change func()) {
	if w.visited == w.change {
		w.path = path
		change()
	}
	w.visited++
}

// changeLeaf appends to a string, and toggles any other value between zero and nonzero.
func changeLeaf(v reflect.Value) {
	switch {
	case v.Kind() == reflect.String:
		v.SetString(v.String() + "x")
	case !v.IsZero():
		v.SetZero()
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.Type() == reflect.TypeFor[time.Duration]():
		v.SetInt(int64(time.Hour))
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	default:
		panic("fieldtest: cannot change a " + v.Type().String())
	}
}
