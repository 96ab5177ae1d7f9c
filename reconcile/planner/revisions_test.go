package planner_test

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestRevisionChangesIncludeSQLObjects(t *testing.T) {
	before, after := reconciletest.MustSpec(t, "a"), reconciletest.MustSpec(t, "a")
	before.Roles = []spec.Role{{Name: "app", Password: "age:one"}, {Name: "old", Ensure: spec.Absent}}
	before.Databases = []spec.Database{{Name: "orders"}, {Name: "shop"}}
	after.Roles = []spec.Role{{Name: "app", Password: "age:two", CreateDB: true}}
	after.Databases = []spec.Database{
		{Name: "orders", Ensure: spec.Absent},
		{Name: "shop", Grants: []spec.Grant{{Role: "app", On: "database", Privileges: []string{"connect"}}}},
	}
	after.ReleaseTo = spec.ReleaseToService
	changes, _ := planner.RevisionChanges(state.Revision{Spec: before}, state.Revision{Spec: after})
	var got []string
	for _, c := range changes {
		for _, a := range c.Attributes {
			got = append(got, fmt.Sprintf("%s: %s %s -> %s", c.Object, a.Name, a.Old, a.New))
		}
	}
	want := []string{
		"cluster: release_to  -> " + spec.ReleaseToService,
		"role app: createdb  -> true",
		"role app: password " + spec.Mask + " -> " + spec.Mask,
		"database orders: ensure present -> absent",
		"grant shop.app: database  -> connect",
		"role old: managed true -> false",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
