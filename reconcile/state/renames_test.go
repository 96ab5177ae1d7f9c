package state_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestLoginRulesApplyToPreviousNamesUntilTheRename(t *testing.T) {
	const secret = "host shop clerk all ldap ldapserver=x ldapbasedn=y ldapbindpasswd=z"
	c := spec.NewCluster("orders")
	c.Roles = []spec.Role{{Name: "clerk", RenamedFrom: "app"}}
	c.Databases = []spec.Database{{Name: "shop", RenamedFrom: "orders"}}
	c.Postgres.HBA = []string{"host shop clerk all md5", secret}
	c.Postgres.Ident = []string{"certs web clerk"}
	both := []string{"host shop,orders clerk,app all md5", secret, "certs web clerk", `"certs" "web" app`}
	for _, rule := range []struct {
		name string
		rec  state.Record
		want []string
	}{
		{"not accepted yet", state.Record{Spec: spec.NewCluster("orders")}, both},
		{"pending", state.Record{Spec: c, PendingObjects: []string{"role.clerk", "database.shop"}}, both},
		{
			"waiting as drift",
			state.Record{Spec: c, WaitingObjects: []string{"database.shop"}},
			[]string{"host shop,orders clerk all md5", secret, "certs web clerk"},
		},
		{"finished", state.Record{Spec: c}, []string{"host shop clerk all md5", secret, "certs web clerk"}},
	} {
		got := rule.rec.WithPreviousNames(c).Postgres
		if diff := cmp.Diff(rule.want, append(got.HBA, got.Ident...)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", rule.name, diff)
		}
	}
}
