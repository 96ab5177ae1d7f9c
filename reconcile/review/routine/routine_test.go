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

var facts = routine.Facts{Catalog: &state.LoginChange{Before: rights, Existing: state.ExistingObjects{
	Databases: []spec.Database{{
		Name:       "orders",
		Schemas:    []spec.Schema{{Name: "legacy"}, {Name: "archive", Owner: "dba"}, {Name: "own", Owner: "app"}},
		Extensions: []spec.Extension{{Name: "hstore", Schema: "public"}},
	}},
}}}

var rights = state.LoginRights{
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
	got := strings.Join(routine.Exceptions(&stored, after, facts).Texts(), "; ")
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
		{`resources { memory = "16GB" }`, "", "resources.memory"},
		{`"16GB"`, `"8GB"`, ""},
		{"#node", `resources { memory = "8GB" }`, ""},
		{"#node", `resources { memory = "1GB" }`, "node.a.resources.memory"},
		{"pool_size = 20", "", ""},
		{"pool_size = 20", "max_client_conn = 100", "pooler.max_client_conn"},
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
		{"#cluster", `role "new" { renamed_from = "legacy" }`, "renames role legacy to new"},
		{"#cluster", `role "new" { member_of = ["app"] }`, "role.new.member_of"},
		{"#cluster", `role "new" { member_of = ["pg_monitor"] }`, "role.new.member_of"},
		{"#cluster", `role "new" { parameters = { role = "app" } }`, "role.new.parameters.role"},
		{"#role", "connection_limit = 0", "role.app.connection_limit"},
		{"#cluster", `database "legacy" { owner = "app" }`, "database legacy, which already exists"},
		{"#database", `owner = "app"`, "database.orders.owner"},
		{"#database", `publication "p" { all_tables = true }`, "database.orders.publication.p"},
		{"#database", execute(named), "database.orders.grant"},
		{"#database", `schema "sales" { owner = "app" };` + execute(`schema = "sales"`), ""},
		{"#database", `schema "sales" {};` + execute(`schema = "public"`), "database.orders.grant"},
		{"#database", `schema "legacy" {}`, ""},
		{"#database", `schema "app" { owner = "app" }`, "schema orders.app, which is in a search_path"},
		{"#database", `schema "postgres" { owner = "app" }`, "schema orders.postgres, which is in a search_path"},
		{"#database", `schema "archive" { owner = "app" }`, "database.orders.schema.archive.owner"},
		{"#database", `schema "own" { owner = "app" }`, ""},
		{"#database", `schema "legacy" {};` + execute(`schema = "legacy"`), "database.orders.grant"},
		{"#database", `schema "sales" { ensure = "absent" }`, "database.orders.schema.sales"},
		{"#database", `extension "pg_trgm" {}`, ""},
		{"#database", `extension "pg_trgm" { version = "1.5" }`, "extension.pg_trgm.version"},
		{"#database", `schema "sales" {};extension "hstore" { schema = "sales" }`, "extension.hstore.schema"},
		{"#database", `extension "dblink" {}`, "extension.dblink"},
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
			// The derived value is 18MB.
			{`Work_Mem = "32MB"`, "", ""},
			{`work_mem = "10MB"`, "", ""},
			{`work_mem = "64MB"`, "", "work_mem, which lowers its value to less than half"},
			{`work_mem = "4MB"`, "work_mem to less than half", ""},
			{`work_mem = "64GB"`, "work_mem outside its routine range of 1MB to ", "less than half"},
			{`work_mem = 64`, "routine range", ""},
			{`statement_timeout = 0`, "", ""},
			{`statement_timeout = "1min"`, "statement_timeout, which was unlimited", ""},
			{`temp_file_limit = "10GB"`, "temp_file_limit, which was unlimited", "routine range"},
			{`random_page_cost = 1.1`, "", ""},
			{`log_statement = "ddl"`, "", ""},
			{`log_min_duration_statement = 0`, "", ""},
			{`log_min_messages = "panic"`, "routine range", ""},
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

func TestTheChangeOfTheEffectiveValueDecides(t *testing.T) {
	// parse returns the spec for settings such as "role: work_mem = 1024; node: jit = false". It has no resources.
	parse := func(t *testing.T, settings string) *spec.Cluster {
		pairs := []string{`resources { memory = "16GB" }`, ""}
		for item := range strings.SplitSeq(settings, "; ") {
			place, setting, isSet := strings.Cut(item, ": ")
			block := "parameters = { " + setting + " }"
			switch {
			case !isSet:
			case place == "resources":
				pairs[1] = "resources { " + setting + " }"
			case place == "both":
				pairs = append(pairs, `database "orders" {`, `database "orders" {;role_settings "app" { `+block+" }")
			default:
				pairs = append(pairs, "#"+place, block)
			}
		}
		return edited(t, pairs...)
	}
	for _, c := range []struct{ before, after, want string }{
		{`postgres: shared_buffers = "256MB"`, `postgres: shared_buffers = "16MB"`, "lowers postgres.parameters.shared_buffers"},
		{`postgres: shared_buffers = "256MB"`, `postgres: shared_buffers = 16384`, ""},
		{`postgres: shared_buffers = "256MB"`, `postgres: shared_buffers = 16383`, "less than half"},
		{`postgres: shared_buffers = "256MB"`, ``, ""},
		{`postgres: shared_buffers = "1GB"`, ``, "removes postgres.parameters.shared_buffers, which lowers"},
		{`postgres: shared_buffers = "1GB"`, `resources: memory = "4GB"`, ""},
		{`postgres: shared_buffers = "1GB"`, `node: shared_buffers = "1024MB"`, ""},
		{``, `postgres: shared_buffers = "16MB"`, "less than half"},
		{``, `resources: memory = "256MB"`, "lowers effective_cache_size"},
		{`resources: memory = "32GB"`, `resources: memory = "32GB"; node: shared_buffers = "1GB"`, "node.a.parameters"},
		{`resources: memory = "64GB"`, `resources: memory = "64GB"; postgres: max_connections = 400`, ""},
		{`resources: cpus = 16`, `resources: cpus = 8`, ""},

		{`postgres: max_locks_per_transaction = 128`, ``, "removes postgres.parameters.max_locks_per_transaction"},
		{`postgres: max_locks_per_transaction = 128`, `postgres: max_locks_per_transaction = 127`, "would fail"},
		{`postgres: max_locks_per_transaction = 64`, ``, ""},
		{``, `postgres: max_locks_per_transaction = 1024`, ""},
		{`postgres: max_connections = 1000`, ``, "max_connections"},

		{`postgres: statement_timeout = "1h"`, `postgres: statement_timeout = "30min"`, ""},
		{`postgres: statement_timeout = "1h"`, `postgres: statement_timeout = "1min"`, "less than half"},
		{`postgres: statement_timeout = "1h"`, `postgres: statement_timeout = 0`, ""},
		{`postgres: lock_timeout = "1min"; role: lock_timeout = 0`, `postgres: lock_timeout = "1min"`, "removes role.app"},

		{`database: work_mem = "256MB"`, `database: work_mem = "256MB"; role: work_mem = "8MB"`, "lowers role.app"},
		{`role: work_mem = "256MB"`, `role: work_mem = "256MB"; both: work_mem = "8MB"`, "role_settings.app"},
		{`role: work_mem = "64MB"; both: work_mem = "64MB"`, `role: work_mem = "64MB"; both: jit = true`, ""},
		{`postgres: work_mem = "64MB"; role: work_mem = "64MB"`, `postgres: work_mem = "64MB"`, ""},
		{`postgres: work_mem = "64MB"; node: work_mem = "64MB"`, `node: work_mem = "64MB"`, ""},
		{`postgres: work_mem = "9GB"; role: work_mem = "8MB"`, `postgres: work_mem = "9GB"`, "outside the routine range"},

		{`postgres: autovacuum_vacuum_scale_factor = 0.01`, ``, "more than double"},
		{``, `postgres: autovacuum_vacuum_scale_factor = 0.01`, ""},
		{`postgres: autovacuum_vacuum_cost_limit = 2000`, `postgres: autovacuum_vacuum_cost_limit = -1`, "less than half"},
		{`postgres: autovacuum_work_mem = "1GB"`, `postgres: maintenance_work_mem = "1GB"`, ""},

		{``, `postgres: log_connections = true, log_line_prefix = "%m ", log_timezone = "UTC"`, ""},
		{``, `postgres: log_directory = "base"`, "log_directory"},
	} {
		t.Run(c.before+" to "+c.after, func(t *testing.T) { check(t, parse(t, c.before), parse(t, c.after), c.want) })
	}
}

func TestANewSchemaInASearchPathIsNotRoutine(t *testing.T) {
	const path = `parameters = { search_path = "Sales, public" }`
	for _, level := range []string{"#postgres", "#node", "#role", "#database"} {
		before := edited(t, level, path)
		adding := func(schema string) *spec.Cluster {
			return edited(t, level, path, "    grant {", fmt.Sprintf("schema %q {};grant {", schema))
		}
		check(t, before, adding("sales"), "schema orders.sales, which is in a search_path")
		check(t, before, adding("other"), "")
	}
}

func TestARenameIsOneException(t *testing.T) {
	service := func(role, database, schema, renamed string) *spec.Cluster {
		from := func(name string) string { return strings.ReplaceAll(renamed, "NAME", name) }
		return edited(t,
			"#last", fmt.Sprintf(`"host %s %s 10.3.0.0/16 md5"`, database, role),
			"#cluster", fmt.Sprintf(`role %[1]q {;login = true;%[4]s;}
				role "member" { member_of = [%[1]q] }
				database %[2]q {
				  %[5]s
				  owner = %[1]q
				  schema %[3]q {;owner = %[1]q;%[6]s;}
				  grant {;role = %[1]q;on = "schema";schema = %[3]q;privileges = ["usage"];}
				  role_settings %[1]q { parameters = { jit = false } }
				}`, role, database, schema, from("clerk"), from("shop"), from("till")))
	}
	original := service("clerk", "shop", "till", "")
	renamed := service("teller", "store", "desk", `renamed_from = "NAME"`)
	for _, c := range []struct {
		before, after *spec.Cluster
		want          []string
	}{
		{original, renamed, []string{
			"renames role clerk to teller", "renames database shop to store", "renames schema store.till to desk",
		}},
		{renamed, original, []string{
			"withdraws the rename of role clerk to teller", "withdraws the rename of database shop to store",
			"withdraws the rename of schema shop.till to desk",
		}},
		{renamed, renamed, nil},
	} {
		if got := routine.Exceptions(c.before, c.after, facts).Texts(); !slices.Equal(got, c.want) {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
	check(t, original, service("teller", "store", "desk", ""), "removes role.clerk")

	renamed.Roles[slices.IndexFunc(renamed.Roles, func(r spec.Role) bool { return r.Name == "teller" })].CreateDB = true
	check(t, original, renamed, "changes role.teller.createdb")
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
	if got := routine.Exceptions(edited(t), after, routine.Facts{}); !slices.Equal(got.Kinds(), []state.EffectKind{state.EffectUnchecked}) {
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
