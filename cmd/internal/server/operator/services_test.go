package operator

import (
	"reflect"
	"testing"

	"github.com/ramhq/ram/spec"
)

// A dependency is nil if New creates it after the service that uses it.
func TestNewCreatesDependenciesFirst(t *testing.T) {
	services := reflect.ValueOf(New(Config{StartSpec: spec.NewCluster("demo")}))
	for i := range services.NumField() {
		service := reflect.Indirect(services.Field(i))
		for j := range service.NumField() {
			field := service.Field(j)
			if field.Kind() == reflect.Interface {
				field = field.Elem()
			}
			if field.Kind() == reflect.Pointer && field.IsNil() {
				t.Errorf("%s.%s is nil", service.Type(), service.Type().Field(j).Name)
			}
		}
	}
}
