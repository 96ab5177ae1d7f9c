package converged

import (
	"testing"

	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestARepositoryIsForgottenWithItsURL(t *testing.T) {
	with := func(rec *state.Record, repositories ...spec.Repository) *state.Record {
		c := *rec.Spec
		c.Repositories = repositories
		return reconciletest.Apply(t, rec, state.Command{
			AcceptSpec: &state.AcceptSpec{Spec: &c, Base: rec.Revision, Trigger: state.TriggerApply},
		})
	}
	source, other := spec.Repository{Name: "main", URL: "file:///mnt/main"}, spec.Repository{Name: "other", URL: "file:///mnt/other"}
	rec := with(reconciletest.ConvergedWorld(t, "a b c").Record, source)
	rec.SourceRepository, rec.Catalogs = "main", map[string]state.Catalog{"main": {}}
	for _, test := range []struct {
		name  string
		next  *state.Record
		known bool
	}{
		{"another repository is added", with(rec, source, other), true},
		{"it is moved", with(rec, spec.Repository{Name: "main", URL: "file:///mnt/moved"}), false},
		{"it is removed", with(rec, other), false},
	} {
		if _, listed := test.next.Catalogs["main"]; listed != test.known || (test.next.SourceRepository == "main") != test.known {
			t.Errorf("%s: the source is %q and the catalogs are %v", test.name, test.next.SourceRepository, test.next.Catalogs)
		}
	}
}
