package daemon

import (
	"reflect"
	"testing"
)

func TestAMemberHasEveryService(t *testing.T) {
	witness, _ := openTwo(t)
	backend := reflect.ValueOf(witness.backend)
	for i := range backend.NumField() {
		if service := backend.Field(i); service.IsNil() || service.Elem().IsZero() {
			t.Errorf("Backend.%s is not set", backend.Type().Field(i).Name)
		}
	}
}
