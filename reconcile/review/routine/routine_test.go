package routine_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/review/routine"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// A comment such as #role marks the place at which a case adds text.
const base = `cluster "orders" {
  postgres {
    version = 17
    hba = [
      #first
      "host all all 10.1.9.0/24 reject",
      "hostssl all app 10.1.8.0/24 cert",
      "host orders app 10.1.0.0/16 scram-sha-256",
      #last
    ]
    resources { memory = "16GB" }
    #postgres
  }
  node "a" {
    host = "10.0.0.1"
    #node
  }
  pooler { pool_size = 20 }
  repository "main" { url = "file:///backups" }
  archive { repository = "main" }
  backup "nightly" {
    repository = "main"
    schedule   = "0 1 * * *"
    keep { days = 14 }
  }
  role "app" {
    login = true
    #role
  }
  database "orders" {
    grant {
      role       = "public"
      on         = "database"
      privileges = []
    }
    #database
  }
  #cluster
}`

var catalog = &state.LoginRights{
	Roles: map[string]state.RoleRights{
		"postgres": {Superuser: true}, "app": {Login: true}, "legacy": {}, "dba": {MemberOf: []string{"postgres"}},
	},
	Databases: map[string]state.DatabaseRights{"postgres": {}, "orders": {}, "legacy": {}},
}

// edited returns base after replacing pairs of texts. A semicolon stands for a line break.
func edited(t *testing.T, pairs ...string) *spec.Cluster {
	t.Helper()
	text := strings.ReplaceAll(strings.NewReplacer(pairs...).Replace(base), ";", "\n")
	if len(pairs) > 0 && text == base {
		t.Fatalf("%q changes nothing", pairs)
	}
	c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "base.hcl", Text: []byte(text)}}, hclspec.Options{})
	if c == nil {
		t.Fatal(pairs, diagnostics)
	}
	return c
}

// check expects an exception that contains want, or none if want is empty. It passes before as a cluster stores it.
func check(t *testing.T, before, after *spec.Cluster, want string) {
	t.Helper()
	var stored spec.Cluster
	encoded, _ := json.Marshal(before)
	if err := json.Unmarshal(encoded, &stored); err != nil {
		t.Fatal(err)
	}
	got := strings.Join(routine.Exceptions(&stored, after, catalog).Texts(), "; ")
	if (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if stored.Digest() != before.Digest() {
		t.Error("the current spec was modified")
	}
}

func TestChanges(t *testing.T) {
	inNew := func(blocks string) string { return `database "shop" {;` + blocks + ";}" }
	execute := func(target string) string {
		return `grant {;role = "app";on = "functions";privileges = ["execute"];` + target + ";}"
	}
	const named = `schema = "public";objects = ["dblink_connect_u(text)"]`
	for _, c := range []struct{ old, new, want string }{
		{"#cluster", `node "b" { host = "10.0.0.2" }`, ""},
		{`node "a" {`, `node "b" { host = "10.0.0.2" };node "a" {`, ""},
		{"#cluster", `node "b" {;host = "10.0.0.2";parameters = { autovacuum = false };}`, "node.b.parameters.autovacuum"},
		{`"16GB"`, `"32GB"`, ""},
		{`"16GB"`, `"1GB"`, "resources.memory"},
		{"pool_size = 20", "pool_size = 30", ""},
		{"pool_size = 20", "pool_size = 2", "pooler.pool_size"},
		{"pooler { pool_size = 20 }", "", "removes pooler"},
		{"#cluster", "protect = []", "changes protect"},
		{"#cluster", `slot "cdc" {}`, "adds slot.cdc"},

		{"0 1 * * *", "30 */6 * * *", ""},
		{"0 1 * * *", "0 1 1 * *", "backup.nightly.schedule"},
		{"days = 14", "days = 30", ""},
		{"days = 14", "days = 1", "keep.days"},
		{"keep {", `verify { schedule = "0 5 * * 0" };keep {`, ""},
		{"#cluster", `backup "weekly" {;repository = "main";schedule = "0 3 * * 0";}`, ""},
		{"#cluster", `maintenance_window "w" {;schedule = "0 2 * * *";duration = "2h";}`, ""},
		{"#cluster", `maintenance_window "w" {;schedule = "0 * * * *";duration = "2h";}`, "maintenance_window.w"},
		{"#cluster", `maintenance_window "w" {;schedule = "0 * * * 1-6";duration = "12h";}`, "maintenance_window.w"},
		{"#cluster", `maintenance_window "w" {;schedule = "0 3 29 2 *";duration = "2h";}`, "maintenance_window.w"},
		{"#cluster", `maintenance_window "w" {;schedule = "0 3 1 * *";duration = "2h";}`, ""},
		{"#cluster", `backup "b" {;repository = "main";schedule = "0 0 1 1 *";}`, "backup.b.schedule"},
		{"#cluster", `backup "b" {;repository = "main";schedule = "0 0 1 * *";max_rate = "50MB";}`, ""},
		{"#cluster", `backup "b" {;repository = "main";schedule = "0 0 1 * *";max_rate = "32kB";}`, "backup.b.max_rate"},

		{"#postgres", `parameters = { work_mem = "1GB" }`, ""},
		{"#postgres", `parameters = { work_mem = "2GB" }`, "1MB to 1GB"},
		{"#role", `parameters = { work_mem = "1GB" }`, "1MB to 256MB"},
		{"#role", `valid_until = "2020-01-01T00:00:00Z"`, "role.app.valid_until"},
		{"#cluster", `role "new" { valid_until = "2090-01-01T00:00:00Z" }`, ""},

		{"#postgres", `ident = ["admins ann postgres"]`, "postgres.ident"},
		{"#last", `"host orders app 10.2.0.0/16 scram-sha-256"`, ""},
		{"10.1.0.0/16", "10.2.0.0/16", ""},
		{"#first", `"# a comment",`, ""},
		{"#first", `"host orders app 10.1.0.0/16 scram-sha-256",`, "postgres.hba"},
		{`"host all all 10.1.9.0/24 reject",`, "", "postgres.hba"},
		{"10.1.0.0/16", "0.0.0.0/0", "postgres.hba"},
		{"scram-sha-256", "password", "postgres.hba"},
		{"#last", `"local all app trust"`, "postgres.hba"},
		{"#last", `"host all app 127.0.0.1/32 trust"`, "postgres.hba"},
		{"#last", `"host all all 10.2.0.0/16 scram-sha-256"`, "postgres.hba"},
		{"#last", `"host all +app 10.2.0.0/16 scram-sha-256"`, "postgres.hba"},
		{"#last", `"host all app,postgres 10.2.0.0/16 scram-sha-256"`, "postgres.hba"},
		{"#last", `"host all dba 10.2.0.0/16 scram-sha-256"`, "postgres.hba"},

		{"#cluster", `role "legacy" { login = true }`, "role legacy, which already exists"},
		{"#cluster", `role "new" { renamed_from = "legacy" }`, "adds role.new"},
		{"#cluster", `role "new" { member_of = ["app"] }`, "role.new.member_of"},
		{"#cluster", `role "new" { member_of = ["pg_monitor"] }`, "role.new.member_of"},
		{"#cluster", `role "new" { parameters = { role = "app" } }`, "role.new.parameters.role"},
		{"#role", "connection_limit = 0", "role.app.connection_limit"},
		{"#cluster", `database "legacy" { owner = "app" }`, "database legacy, which already exists"},
		{"#database", `owner = "app"`, "database.orders.owner"},
		{"#database", `publication "p" { all_tables = true }`, "database.orders.publication.p"},
		{"#database", execute(named), "database.orders.grant"},
		{"#cluster", inNew(execute(`schema = "public"`)), ""},
		{"#cluster", inNew(execute(named)), "database.shop.grant.objects"},
		{"#cluster", inNew(`extension "dblink" {}`), "extension.dblink"},
		{"#cluster", inNew(`extension "pg_stat_statements" {}`), "extension.pg_stat_statements"},
	} {
		t.Run(c.old+" "+c.new, func(t *testing.T) { check(t, edited(t), edited(t, c.old, c.new), c.want) })
	}
}

func TestParametersAtEveryLevel(t *testing.T) {
	const plain = "parameters = { %s }"
	for _, level := range []struct{ place, format string }{
		{"#postgres", plain},
		{"#node", plain},
		{"#role", plain},
		{"#database", plain},
		{"#database", `role_settings "app" { parameters = { %s } }`},
	} {
		for _, c := range []struct{ setting, set, removed string }{
			{`Work_Mem = "64MB"`, "", ""},
			{`work_mem = "64GB"`, "work_mem outside its routine range of 1MB to ", ""},
			{`work_mem = 64`, "routine range", ""},
			{`statement_timeout = 0`, "", ""},
			{`statement_timeout = "1min"`, "", ""},
			{`statement_timeout = 30`, "routine range", ""},
			{`enable_indexscan = false`, "enable_indexscan", "enable_indexscan"},
			{`search_path = ""`, "search_path", "search_path"},
			{`session_preload_libraries = "auto_explain"`, "libraries", "libraries"},
			{`"myext.mode" = "fast"`, "myext.mode", "myext.mode"},
		} {
			t.Run(level.place+" "+c.setting, func(t *testing.T) {
				without := edited(t, level.place, fmt.Sprintf(level.format, ""))
				with := edited(t, level.place, fmt.Sprintf(level.format, c.setting))
				check(t, edited(t), with, c.set)
				check(t, with, without, c.removed)
				check(t, with, with, "")
			})
		}
	}
}

func TestANewServiceNeedsTheCatalogs(t *testing.T) {
	after := edited(t, "#first", `"hostssl shop shop all scram-sha-256",`, "#cluster", `
		role "shop_owner" {}
		role "shop" {
		  login         = true
		  password_file = "/etc/ram/shop.password"
		  member_of     = ["shop_owner"]
		  parameters    = { statement_timeout = "5s", search_path = "sales" }
		}
		database "shop" {
		  owner = "shop_owner"
		  schema "sales" {}
		  extension "citext" {}
		}`)
	check(t, edited(t), after, "")
	if got := routine.Exceptions(edited(t), after, nil); !slices.Equal(got.Kinds(), []state.EffectKind{state.EffectUnchecked}) {
		t.Errorf("without the catalogs: got %q", got)
	}
}

func TestMoreFrequentBackupsMustCoverTheSamePeriod(t *testing.T) {
	before := edited(t, "days = 14", "days = 0")
	check(t, before, edited(t, "days = 14", "days = 0", "0 1 * * *", "0 * * * *"), "shortens the period")
	check(t, before, edited(t, "days = 14", "days = 0", "0 1 * * *", "0 */6 * * *"), "shortens the period")
	check(t, before, edited(t, "days = 14", "days = 1", "0 1 * * *", "0 */6 * * *"), "shortens the period")
	check(t, before, edited(t, "days = 14", "days = 7", "0 1 * * *", "0 */6 * * *"), "")
	check(t, before, edited(t, "days = 14", "last = 28", "0 1 * * *", "0 */6 * * *"), "")
	check(t, before, edited(t, "days = 14", "days = 0", "0 1 * * *", "0 3 * * *"), "")
	check(t, before, edited(t, "days = 14", "last = 14", "0 1 * * *", "* 2 * * *"), "shortens the period")
	check(t, before, edited(t, "days = 14", "last = 14", "0 1 * * *", "0 2,3 * * *"), "")
}

func TestASensitiveValueMayMoveButNotBeRevealed(t *testing.T) {
	before, after := edited(t), edited(t, "#first", `"# a comment",`)
	before.Sensitive = []string{"postgres.hba[0]"}
	check(t, before, after, "changes sensitive")
	after.Sensitive = []string{"postgres.hba[1]"}
	check(t, before, after, "")
}

func TestANewRoleReachesExistingDatabasesOnlyFromANetwork(t *testing.T) {
	const role = `role "new" { login = true };database "shop" {}`
	for rule, want := range map[string]string{
		`"host all new 10.2.0.0/16 scram-sha-256"`:     "",
		`"host all new 2a00::/8 scram-sha-256"`:        "postgres.hba",
		`"host all new 0.0.0.0/0 scram-sha-256"`:       "postgres.hba",
		`"hostnossl shop new 0.0.0.0/0 scram-sha-256"`: "postgres.hba",
		`"host shop new 10.2.0.0/16 scram-sha-256"`:    "",
		`"hostssl orders new all scram-sha-256"`:       "postgres.hba",
	} {
		check(t, edited(t), edited(t, "#last", rule, "#cluster", role), want)
	}
}
