package pooling_test

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/spec"
)

func TestOnlyAffectedPoolsAreOutdated(t *testing.T) {
	type digests = map[pooling.Pool]string
	shop, blog := pooling.Pool{Database: "shop", Role: "app"}, pooling.Pool{Database: "blog", Role: "author"}
	for _, c := range []struct {
		rule          string
		before, after pooling.Defaults
		want          string
	}{
		{"nothing has changed", pooling.Defaults{Settings: digests{shop: "1"}}, pooling.Defaults{Settings: digests{shop: "1"}}, ""},
		{"the server", pooling.Defaults{Server: "17"}, pooling.Defaults{Server: "18"}, "blog shop"},
		{"a role's setting is added", pooling.Defaults{}, pooling.Defaults{Settings: digests{{Role: "app"}: "1"}}, "shop"},
		{"a database's setting is removed", pooling.Defaults{Settings: digests{{Database: "blog"}: "1"}}, pooling.Defaults{}, "blog"},
		{"a setting of all roles", pooling.Defaults{}, pooling.Defaults{Settings: digests{{}: "1"}}, "blog shop"},
		{"a role without a pool", pooling.Defaults{}, pooling.Defaults{Settings: digests{{Role: "other"}: "1"}}, ""},
		{"a new pool", pooling.Defaults{}, pooling.Defaults{Logins: digests{shop: "1"}}, ""},
		{"a new pool has lost its access", pooling.Defaults{}, pooling.Defaults{Logins: digests{shop: ""}}, "shop"},
		{"a role is created again", pooling.Defaults{Logins: digests{shop: "1"}}, pooling.Defaults{Logins: digests{shop: "2"}}, "shop"},
		{"access stays lost", pooling.Defaults{Logins: digests{shop: ""}}, pooling.Defaults{Logins: digests{shop: ""}}, ""},
	} {
		if got := strings.Join(c.after.Outdated(c.before, []pooling.Pool{shop, blog}), " "); got != c.want {
			t.Errorf("%s: %q are outdated, want %q", c.rule, got, c.want)
		}
	}
}

func TestAPlanNamesWhatConnectedClientsKeep(t *testing.T) {
	type parameters = map[string]string
	ofRole := func(c *spec.Cluster) { c.Roles[0].Parameters = parameters{"search_path": "new", "work_mem": "8MB"} }
	ofServer := func(c *spec.Cluster) { c.Postgres.Parameters = parameters{"TimeZone": "UTC", "work_mem": "8MB"} }
	for _, c := range []struct {
		rule   string
		mode   spec.PoolMode
		change func(*spec.Cluster)
		want   string
	}{
		{"no change", spec.PoolTransactions, func(*spec.Cluster) {}, ""},
		{"a role", "", ofRole, "role app: connected clients keep their search_path, work_mem until they reconnect"},
		{"session mode", spec.PoolSessions, ofRole, "role app: connected clients keep their search_path, work_mem until they reconnect"},
		{
			"transaction mode", spec.PoolTransactions, ofRole,
			"role app: directly connected clients keep their search_path, work_mem until they reconnect; " +
				"connected clients of the poolers may keep their search_path until they reconnect",
		},
		{
			"a removed parameter", "", func(c *spec.Cluster) { c.Roles[0].Parameters = nil },
			"role app: connected clients keep their search_path until they reconnect",
		},
		{
			"a new role has no clients", "",
			func(c *spec.Cluster) { c.Roles = []spec.Role{{Name: "new", Parameters: parameters{"jit": "off"}}} }, "",
		},
		{"a reload reaches direct clients", "", ofServer, ""},
		{
			"a reload does not reach what the pooler tracks", spec.PoolTransactions, ofServer,
			"postgres: connected clients of the poolers may keep their timezone until they reconnect",
		},
		{
			"a major upgrade", spec.PoolTransactions, func(c *spec.Cluster) { c.Postgres.Version++ },
			"postgres: connected clients of the poolers may keep their server_version until they reconnect",
		},
	} {
		cluster := func() *spec.Cluster {
			s := spec.NewCluster("demo")
			s.Postgres.Version = 17
			s.Nodes = []spec.Node{spec.NewNode("a", 1)}
			s.Roles = []spec.Role{{Name: "app", Parameters: parameters{"search_path": "old"}}}
			if c.mode != "" {
				s.Pooler = &spec.Pooler{Mode: c.mode}
			}
			return s
		}
		after := cluster()
		c.change(after)
		got := pooling.KeptValues(cluster(), after, func(path string) bool { return path == spec.RolePath("new") })
		if diff := cmp.Diff(c.want, strings.Join(got, "\n")); diff != "" {
			t.Errorf("%s: %s", c.rule, diff)
		}
	}
}
