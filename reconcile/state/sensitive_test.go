package state_test

import (
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// eachString calls visit for each string in v, after giving each nil pointer, empty slice and empty map one element.
func eachString(v reflect.Value, path string, visit func(path string, s reflect.Value)) {
	switch v.Kind() {
	case reflect.String:
		visit(path, v)
	case reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		eachString(v.Elem(), path, visit)
	case reflect.Slice:
		if v.Len() == 0 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		}
		eachString(v.Index(0), path, visit)
	case reflect.Map:
		key, element := reflect.Zero(v.Type().Key()), reflect.New(v.Type().Elem()).Elem()
		if v.Len() == 0 {
			v.Set(reflect.MakeMap(v.Type()))
		} else {
			element.Set(v.MapIndex(key))
		}
		eachString(element, path, visit)
		v.SetMapIndex(key, element)
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				eachString(v.Field(i), path+"."+f.Name, visit)
			}
		}
	}
}

// message matches the names of fields that hold free text.
var message = regexp.MustCompile(`(Text|Message|Reason|Error|Failure|Problems?|Warnings?|Damage|Invalid|SQL|Details)$`)

func TestEveryMessageOfAReportIsRedacted(t *testing.T) {
	const secret = "correct-horse"
	c := spec.NewCluster("demo")
	c.Postgres.Parameters, c.Sensitive = map[string]string{"my.key": secret}, []string{"postgres.parameters.my.key"}
	var original state.Report
	eachString(reflect.ValueOf(&original), "Report", func(_ string, s reflect.Value) { s.SetString("has " + secret) })
	redacted := original
	(&state.Record{Spec: c}).SensitiveValues().RedactReport(&redacted)
	eachString(reflect.ValueOf(&redacted), "Report", func(path string, s reflect.Value) {
		if message.MatchString(path) && strings.Contains(s.String(), secret) {
			t.Errorf("%s is not redacted: add it to RedactReport", path)
		}
	})
	eachString(reflect.ValueOf(&original), "Report", func(path string, s reflect.Value) {
		if !strings.Contains(s.String(), secret) {
			t.Errorf("%s was modified in shared memory", path)
		}
	})
}
