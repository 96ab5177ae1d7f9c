package daemon

import (
	"reflect"
	"testing"

	"github.com/ramhq/ram/cmd/internal/server/operator"
)

func TestAMemberHasEveryService(t *testing.T) {
	backend := reflect.ValueOf((&Daemon{}).backend(&membership{operator: operator.New(operator.Config{})}))
	for i := range backend.NumField() {
		if service := backend.Field(i); service.IsNil() || service.Elem().IsZero() {
			t.Errorf("Backend.%s is not set", backend.Type().Field(i).Name)
		}
	}
}
