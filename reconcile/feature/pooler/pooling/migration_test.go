package pooling_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/feature/pooler/pooling"
	"github.com/ramhq/ram/spec"
)

func TestRoutesFollowAMigration(t *testing.T) {
	origin := pooling.Origin{Host: "old", Port: 5432, Database: "shop", CAs: "CA"}
	withoutCAs := origin
	withoutCAs.CAs = ""
	atOrigin, atCluster := pooling.Route{Origin: origin}, pooling.Route{Lookups: true}
	for _, test := range []struct {
		rule         string
		loaded, want pooling.Route
		migrations   []pooling.Migration
		held         bool
	}{
		{"an origin gets no lookups", atCluster, atOrigin, []pooling.Migration{{Database: "db", Origin: origin}}, false},
		{"unreadable CAs are kept", atOrigin, atOrigin, []pooling.Migration{{Database: "db", Origin: withoutCAs}}, false},
		{"held clients keep their route", atOrigin, atOrigin, []pooling.Migration{{Database: "db"}}, true},
		{"a cutover has no lookups", atCluster, pooling.Route{}, []pooling.Migration{{Database: "db", Pauses: true}}, false},
		{"the entry outlives the migration", atOrigin, atCluster, nil, false},
	} {
		got := pooling.Routes{"db": test.loaded}.Next(test.migrations, func(string) bool { return test.held })
		if diff := cmp.Diff(pooling.Routes{"db": test.want}, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", test.rule, diff)
		}
	}
}

func TestLoadedRolesAreNeverRemoved(t *testing.T) {
	loaded := pooling.Passwords{"changed": "1", "unreadable": "2", "dropped": "3"}
	current := pooling.Passwords{"changed": "4", "unreadable": "", "new": "5", "new and unreadable": ""}
	want := pooling.Passwords{"changed": "4", "unreadable": "2", "dropped": "random"}
	if diff := cmp.Diff(want, loaded.Next(current, false, "random")); diff != "" {
		t.Errorf("without a migration (-want +got):\n%s", diff)
	}
	want["new"] = "5"
	if diff := cmp.Diff(want, loaded.Next(current, true, "random")); diff != "" {
		t.Errorf("with a migration (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(loaded, loaded.Next(nil, false, "random")); diff != "" {
		t.Errorf("after a restart of ramd (-want +got):\n%s", diff)
	}
}

func TestAPlanListsTheClientsThatAMigrationDoesNotRoute(t *testing.T) {
	for want, change := range map[string]func(*spec.Cluster){
		"they reject unmanaged, admin, operator:": func(*spec.Cluster) {},
		"the pooler is a hook":                    func(c *spec.Cluster) { c.Pooler.Hook = &spec.PoolerHook{} },
		"do not verify servers":                   func(c *spec.Cluster) { c.Postgres.TLS = spec.TLSOff },
		"does not support the name":               func(c *spec.Cluster) { c.Databases[0].Name = "my shop" },
	} {
		pooler := spec.NewPooler()
		after := spec.Cluster{Pooler: &pooler, Databases: []spec.Database{{Name: "shop", Origin: &spec.Origin{}}}}
		after.Roles = []spec.Role{
			{Name: "app", Login: true, Password: "x"},
			{Name: "group"},
			{Name: "unmanaged", Login: true},
			{Name: "admin", Login: true, Password: "x", Superuser: true},
			{Name: "operator", Login: true, Password: "x", MemberOf: []string{"admin"}},
		}
		change(&after)
		before := after
		before.Databases = nil
		if got := pooling.Warnings(&before, &after, nil); len(got) != 1 || !strings.Contains(got[0], want) {
			t.Errorf("the warnings are %q, want %q", got, want)
		}
		if got := pooling.Warnings(&after, &after, nil); len(got) != 0 {
			t.Errorf("the warnings are repeated: %q", got)
		}
	}
}
