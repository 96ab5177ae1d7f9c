package state

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
)

// equalFunc reports whether two values of the same type are equal.
type equalFunc func(a, b reflect.Value) bool

// newEqual returns a deep comparison for T that covers every field, so that a new field needs no further code. Nil and
// empty slices or maps are equal, because JSON does not preserve the difference. It skips fields with the tag
// `compare:"-"` and values of the ignored types. It panics if T contains an interface or a function, and T must not be
// recursive. The result is safe for concurrent use.
func newEqual[T any](ignored ...reflect.Type) func(a, b *T) bool {
	equal := equalFor(reflect.TypeFor[T](), ignored)
	return func(a, b *T) bool { return equal(reflect.ValueOf(a).Elem(), reflect.ValueOf(b).Elem()) }
}

// StableEqual returns a comparison for observations of type T. It ignores values that change continuously: times,
// durations, sizes, WAL positions, floating-point numbers and fields with the tag `compare:"-"`. It analyzes T, so
// call it once and keep the result, which is safe for concurrent use.
func StableEqual[T any]() func(a, b *T) bool {
	return newEqual[T](reflect.TypeFor[time.Time](), reflect.TypeFor[time.Duration](), reflect.TypeFor[pg.Bytes](),
		reflect.TypeFor[pg.LSN](), reflect.TypeFor[float64]())
}

func equalFor(t reflect.Type, ignored []reflect.Type) equalFunc {
	switch {
	case slices.Contains(ignored, t):
		return func(_, _ reflect.Value) bool { return true }
	case t == reflect.TypeFor[time.Time]():
		return func(a, b reflect.Value) bool { return a.Interface().(time.Time).Equal(b.Interface().(time.Time)) }
	case t == reflect.TypeFor[map[string]string](): // settings; reflection would allocate for each entry
		return func(a, b reflect.Value) bool {
			return maps.Equal(a.Interface().(map[string]string), b.Interface().(map[string]string))
		}
	}
	switch t.Kind() {
	case reflect.Struct:
		return structEqual(t, ignored)
	case reflect.Slice:
		return sliceEqual(equalFor(t.Elem(), ignored))
	case reflect.Map:
		return mapEqual(equalFor(t.Elem(), ignored))
	case reflect.Pointer:
		elem := equalFor(t.Elem(), ignored)
		return func(a, b reflect.Value) bool {
			if a.IsNil() || b.IsNil() {
				return a.IsNil() == b.IsNil()
			}
			return elem(a.Elem(), b.Elem())
		}
	case reflect.Interface, reflect.Func:
		panic("state: cannot compare values of type " + t.String())
	}
	return reflect.Value.Equal
}

func structEqual(t reflect.Type, ignored []reflect.Type) equalFunc {
	fields := make([]equalFunc, t.NumField())
	for i := range fields {
		if f := t.Field(i); f.Tag.Get("compare") != "-" {
			fields[i] = equalFor(f.Type, ignored)
		}
	}
	return func(a, b reflect.Value) bool {
		for i, equal := range fields {
			if equal != nil && !equal(a.Field(i), b.Field(i)) {
				return false
			}
		}
		return true
	}
}

func sliceEqual(elem equalFunc) equalFunc {
	return func(a, b reflect.Value) bool {
		if a.Len() != b.Len() {
			return false
		}
		if a.Pointer() == b.Pointer() { // nodes share their long lists; see Intern
			return true
		}
		for i := range a.Len() {
			if !elem(a.Index(i), b.Index(i)) {
				return false
			}
		}
		return true
	}
}

func mapEqual(elem equalFunc) equalFunc {
	return func(a, b reflect.Value) bool {
		if a.Len() != b.Len() {
			return false
		}
		for key, value := range a.Seq2() {
			if other := b.MapIndex(key); !other.IsValid() || !elem(value, other) {
				return false
			}
		}
		return true
	}
}
