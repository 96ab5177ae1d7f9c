package fieldtest

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec"
)

// CheckEncoding compares the JSON encoding of a fully populated T with a golden file, and checks that the file survives
// a round trip. If update is set, it rewrites the file first.
func CheckEncoding[T any](t *testing.T, file string, update bool) {
	t.Helper()
	encode := func(v T) string {
		text, err := json.MarshalIndent(v, "", " ")
		if err != nil {
			t.Fatal(err)
		}
		return string(text) + "\n"
	}
	now := encode(filled[T]())
	if update {
		if err := os.WriteFile(file, []byte(now), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	known, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(known), now); diff != "" {
		t.Errorf("%s: other versions of ram use the old names (-known +now):\n%s", file, diff)
	}
	var decoded T
	if err := json.Unmarshal(known, &decoded); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(known), encode(decoded)); diff != "" {
		t.Errorf("%s: decoded and encoded again (-before +after):\n%s", file, diff)
	}
}

// filled returns a T in which every exported field, at any depth, is nonzero, so that its JSON contains every field
// name. Only the first spec is populated, because the others would repeat it.
func filled[T any]() T {
	var v T
	specs := 0
	fill(reflect.ValueOf(&v).Elem(), &specs)
	return v
}

func fill(v reflect.Value, specs *int) {
	if v.Type() == reflect.TypeFor[time.Time]() {
		v.Set(reflect.ValueOf(time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)))
		return
	}
	if v.Type() == reflect.TypeFor[json.RawMessage]() {
		v.SetBytes([]byte("{}"))
		return
	}
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("x")
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(1)
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(1)
	case reflect.Float32, reflect.Float64:
		v.SetFloat(1)
	case reflect.Pointer:
		if v.Type() == reflect.TypeFor[*spec.Cluster]() {
			if *specs++; *specs > 1 {
				return
			}
		}
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), specs)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0), specs)
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(key, specs)
		fill(value, specs)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				fill(v.Field(i), specs)
			}
		}
	default:
		panic(fmt.Sprintf("fieldtest: cannot fill a %s", v.Type()))
	}
}
