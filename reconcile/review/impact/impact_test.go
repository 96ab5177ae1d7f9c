package impact_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// Each edit of testdata/base.hcl is checked in both directions. An expectation has one "IMPACT: part of the text" for
// each effect, separated by "|". "login" stands for a lockout with AtLogin.
func TestEffectsOfEditsAndTheirReverts(t *testing.T) {
	base, err := os.ReadFile("testdata/base.hcl")
	if err != nil {
		t.Fatal(err)
	}
	// A comment such as #postgres marks the place at which an attribute is added to a block.
	for _, c := range []struct{ old, new, forward, back string }{
		{"#cluster", `protect = ["data"]`, `weaken: removes "backups" from protect`, ""},
		{"#cluster", `release_to = "service"`, "weaken: ends ram's failover", ""},
		{"#cluster", "maintenance_window \"w\" {\nschedule = \"0 2 * * *\"\nduration = \"1h\"\n}", "", "weaken: all maintenance windows"},
		{"#cluster", `drift { ignore = ["role.*"] }`, "weaken: ignores manual changes of role.*", ""},
		{"#cluster", `drift { report = ["role.*"] }`, "", ""},

		{"version = 16", "version = 17", "destroy: from 16 to 17", ""},
		{"#postgres", `rollback_window = "5m"`, "weaken: rolled back", ""},
		{"#postgres", `tls = "off"`, "lockout: locks out all clients|weaken: turns TLS off", ""},
		{"#parameters", `ssl = "off"`, "lockout: locks out all clients|weaken: turns TLS off", ""},
		{"#hba\n    ]", "\"host all all 10.9.0.0/16 md5\"]\ntls = \"off\"", "login: require TLS|weaken: turns TLS off|weaken: without TLS", "login: pg_hba.conf"},
		{"#hba", `"hostssl all all 10.9.0.0/16 scram-sha-256"`, "", "login: pg_hba.conf"},
		{"app 10.1.0.0/16", "app 10.0.0.0/8", "", "login: pg_hba.conf"},
		{"#hba", `"hostssl all all 10.9.0.0/16 trust"`, "weaken: without authentication", "login: pg_hba.conf"},
		{"#hba\n    ]", "\"local all all peer\"]\nhba_first = true", "login: pg_hba.conf", "login: pg_hba.conf"},
		{"#postgres", `ident = ["m a app"]`, "", "login: pg_ident.conf"},

		{"#parameters", `work_mem = "8MB"`, "", ""},
		{"#parameters", `ssl_min_protocol_version = "TLSv1.3"`, "login: TLS settings", "login: TLS settings"},
		{"#parameters", `listen_addresses = "localhost"`, "", "login: stops listening"},
		{"#parameters", `Max_Connections = 200`, "", "login: fewer connections"},
		{"#parameters", `max_connections = 100`, "", ""},
		{"#parameters", `archive_command = "cp %p /wal"`, "", "weaken: archive_command"},
		{"#parameters", `track_commit_timestamp = true`, "", "destroy: commit timestamps"},
		{`"10GB"`, `"9000MB"`, "destroy: invalidates a slot", ""},
		{"#parameters", `statement_timeout = "1s"`, "interrupt: postgres that exceed the new statement_timeout", ""},
		{"#node", `parameters = { default_transaction_read_only = "on" }`, "lockout: read-only", ""},
		{"#role", `parameters = { search_path = "sales, public" }`, "", "lockout: search_path of the clients of role app"},
		{"#role", `parameters = { session_preload_libraries = "auto_explain" }`, "lockout: new library", ""},
		{"#parameters", `local_preload_libraries = "auto_explain"`, "lockout: new library", ""},
		{"#role", `parameters = { role = "staff" }`, "lockout: another role", "lockout: another role"},
		{"#database", `parameters = { default_transaction_isolation = "serializable" }`, "lockout: standbys reject", ""},
		{"#database", `parameters = { synchronous_commit = "off" }`, "weaken: clients of database orders", ""},
		{"#role", `parameters = { session_replication_role = "replica" }`, "weaken: bypass foreign keys", ""},
		{"#database", `parameters = { lo_compat_privileges = true }`, "weaken: large objects", ""},
		{"#database", `role_settings "app" { parameters = { lock_timeout = 5 } }`, "interrupt: role_settings orders.app", ""},

		{`"10.0.0.3"`, `"10.0.0.4"`, "login: node c at 10.0.0.3", "login: node c at 10.0.0.4"},
		{"#node", "ports { health = 8008 }", "", "lockout: HTTP port of node c"},
		{"#node", `tags = { use = "reports" }`, "", "lockout: by the tag use"},
		{"#node", `delay = "1h"`, "lockout: readers of node c", "weaken: keeps earlier data"},
		{"#cluster", "replication { sync_standbys = 2 }", "", "weaken: fewer standbys"},
		{"#cluster", `replication { on_standby_loss = "degrade" }`, "weaken: without enough standbys", ""},
		{"#cluster", "replication {\nmode = \"async\"\nmax_lag = \"1GB\"\n}", "weaken: lose more commits", ""},

		{`"10.0.0.10"`, `"10.0.0.11"`, "interrupt: 10.0.0.10|login: connect to 10.0.0.10", "interrupt: 10.0.0.11|login: 10.0.0.11"},
		{`address = "10.0.0.10"`, "", "interrupt: hanging|interrupt: poolers|login: 10.0.0.10", "interrupt: poolers"},
		{`"db.example.org"`, `"db.example.org", "new.example.org"`, "", "lockout: new.example.org"},
		{"#endpoint", `command = ["/bin/move"]`, "", "lockout: next move"},
		{"#pooler", "read_port = 6433", "", "interrupt: port 6433|login: port 6433"},
		{"#pooler", "hook {\nhold = [\"/h\"]\nresume = [\"/r\"]\n}", "interrupt: 6432|login: 6432|lockout: port of the endpoint", "lockout: port of the endpoint"},
		{"#pooler", `mode = "session"`, "", "lockout: session state"},
		{"#pooler", "max_client_conn = 2000", "", "login: pooled clients"},
		{"#cluster", `api { allow = ["10.0.0.0/8"] }`, "lockout: fewer addresses", "weaken: opens the API"},
		{"#cluster", `api { block = ["10.0.0.0/8"] }`, "lockout: fewer addresses", "weaken: opens the API"},
		{"#cluster", "api { rate_limit = 500 }", "", "lockout: new limits"},
		{"#cluster", "api {\ntls_cert_file = \"/c\"\ntls_key_file = \"/k\"\n}", "lockout: certificate", "lockout: certificate"},

		{"#source", `require_approval_for = "all"`, "", `weaken: to "destructive"`},
		{"#source", `allowed_signers = "signers"`, "", "weaken: signers"},
		{"#source", `branch = "next"`, "weaken: another repository", "weaken: another repository"},
		{"#cluster", `notify "n" { url = "https://example.org" }`, "", "weaken: notify n"},
		{`["failover"]`, `["failover", "disk"]`, "", "weaken: notify oncall: disk"},
		{`["failover"]`, `["all"]`, "", "weaken: notify oncall: all"},

		{`encryption { key_file = "/key" }`, "", "weaken: repository main without encryption", ""},
		{`"/key"`, `"/other"`, "weaken: key file", "weaken: key file"},
		{`{ key_file = "/key" }`, "{\nkey_file = \"/key\"\nallow_unauthenticated = true\n}", "weaken: forged", ""},
		{"#repository", "object_lock {\nmode = \"governance\"\ndays = 7\n}", "", "weaken: object lock"},
		{"s3://bucket/a", "s3://bucket/b", "weaken: moves repository main", "weaken: moves repository main"},
		{"#archive", `copy_to = ["plain"]`, "weaken: repository plain without encryption", "weaken: WAL to repository plain"},
		{"#cluster", "backup \"b\" {\nrepository = \"main\"\nschedule = \"0 3 * * *\"\n}", "", "weaken: stops taking backup b"},
		{`"main" #backup`, `"plain"`, "weaken: without encryption|weaken: in repository main", "weaken: in repository plain"},
		{"0 1 * * *", "30 4 * * *", "", ""},
		{"0 1 * * *", "* * * * *", "", "weaken: less often"},
		{"0 1 * * *", "0 1 * * 1-5", "weaken: less often", ""},
		{"#schedule", `verify { schedule = "0 5 * * 0" }`, "", "weaken: stops verifying"},
		{"#schedule", "keep { monthly = 3 }", "", "weaken: retention of backup nightly: monthly"},

		{"#cluster", "role \"new\" {\nlogin = true\nconnection_limit = 1\n}", "", ""},
		{"#cluster", `role "new" { superuser = true }`, "weaken: role new a superuser", ""},
		{"#cluster", `role "old" { ensure = "absent" }`, "login: role old", ""},
		{"#cluster", `role "new" { renamed_from = "old" }`, "login: role old", ""},
		{"login = true", "", "login: role app", ""},
		{"#role", `password_file = "/p"`, "login: password of role app", ""},
		{"#role", `valid_until = "2030-01-01T00:00:00Z"`, "login: at 2030", ""},
		{"#role", "connection_limit = 5", "login: fewer connections", ""},
		{"#role", "createdb = true", "", "lockout: CREATEDB"},
		{"#role", "inherit = false", "lockout: role app in staff", ""},
		{`["staff"]`, `["staff", "postgres"]`, "weaken: lets role app become a superuser", "lockout: role app in postgres"},
		{`["staff"]`, `["staff", "pg_execute_server_program"]`, "weaken: app the powers of pg_execute", "lockout: in pg_execute"},
		{`["staff"]`, `["staff", "pg_monitor"]`, "", "lockout: role app in pg_monitor"},
		{"#role", "createrole = true", "weaken: role app the powers of CREATEROLE", "lockout: CREATEROLE"},
		{"#role", "membership \"postgres\" {\ninherit = false\nset = false\n}", "", "lockout: in postgres"},
		{
			`role "staff" {}`, `role "staff" { member_of = ["pg_read_all_data"] }`,
			"weaken: role app the powers of pg_read_all_data|weaken: role staff the powers", "lockout: role app in pg_read|lockout: role staff",
		},
		{
			`role "staff" {}`, `role "staff" { superuser = true }`,
			"weaken: lets role app become a superuser|weaken: makes role staff a superuser", "lockout: role staff: SUPERUSER",
		},
		{`member_of = ["staff"]`, "", "lockout: role app in staff", ""},
		{`member_of = ["staff"]`, `membership "staff" { admin = true }`, "", "lockout: role app in staff"},
		{`database "orders" {`, "database \"shop\" {\nrenamed_from = \"orders\"", "login: database orders", ""},
		{"#cluster", `database "old" { ensure = "absent" }`, "login: database old", ""},
		{"#database", `owner = "staff"`, "lockout: present owner", ""},
		{"#database", "connection_limit = 0", "login: fewer connections", ""},
		{`schema "sales" {}`, `schema "sales" { owner = "app" }`, "lockout: schema orders.sales", ""},
		{"#database", `schema "new" { renamed_from = "old" }`, "lockout: name old", ""},
		{"#database", `schema "old" { ensure = "absent" }`, "lockout: schema orders.old", ""},
		{`"hstore" {}`, `"hstore" { ensure = "absent" }`, "lockout: extension orders.hstore", ""},
		{`"hstore" {}`, `"hstore" { version = "1.8" }`, "destroy: updates extension", ""},
		{`"hstore" {}`, `"hstore" { schema = "sales" }`, "lockout: present schema", ""},
		{`["sales.a"]`, `["sales.a", "sales.b"]`, "", "lockout: sales.b"},
		{`tables = ["sales.a"]`, `schemas = ["sales"]`, "", "lockout: publication orders.p: sales"},
		{"#publication", `publish = ["insert"]`, "lockout: update, delete, truncate", ""},
		{"#publication", "via_partition_root = true", "lockout: subscribers", "lockout: subscribers"},

		{`["select", "insert"]`, `["select"]`, "lockout: revokes insert on the tables in orders.sales from app", ""},
		{`["select", "insert"]`, `["all"]`, "", "lockout: revokes delete, references, trigger, truncate, update on"},
		{"#grant", "grant_option = true", "", "lockout: grant option for insert"},
		{"#database", grant("app", "tables", `["select"]`, `objects = ["a"]`), "lockout: revokes insert on orders.sales.a", ""},
		{"#database", grant("staff", "tables", `["select"]`, ""), "", ""},
		{"#database", grant("staff", "schema", "[]", ""), "lockout: all privileges on schema orders.sales", ""},
		{"#database", "grant {\nrole = \"public\"\non = \"database\"\nprivileges = [\"temporary\"]\n}", "lockout: revokes connect", ""},
	} {
		t.Run(c.old+" "+c.new, func(t *testing.T) {
			if !strings.Contains(string(base), c.old) {
				t.Fatal("the base spec lacks the text to replace")
			}
			before, after := parse(t, string(base)), parse(t, strings.Replace(string(base), c.old, c.new, 1))
			check(t, "the edit", impact.Of(before, after), c.forward)
			check(t, "its revert", impact.Of(after, before), c.back)
			check(t, "the edited spec, unchanged,", impact.Of(after, after), "")
		})
	}
}

func TestTheRemovalOfAnOverrideExposesTheValueBelowIt(t *testing.T) {
	base, err := os.ReadFile("testdata/base.hcl")
	if err != nil {
		t.Fatal(err)
	}
	for _, below := range []string{"#database", "#parameters"} {
		setting := `default_transaction_read_only = "on"`
		if below == "#database" {
			setting = "parameters = { " + setting + " }"
		}
		readOnly := strings.Replace(string(base), below, setting, 1)
		exempted := strings.Replace(readOnly, "#role", `parameters = { default_transaction_read_only = "off" }`, 1)
		check(t, "the removal", impact.Of(parse(t, exempted), parse(t, readOnly)), "lockout: role app read-only")
		check(t, "the override", impact.Of(parse(t, readOnly), parse(t, exempted)), "")
	}
}

func TestAnOverrideIsComparedWithTheInheritedValue(t *testing.T) {
	with := func(role, database string) *spec.Cluster {
		return parse(t, "cluster \"c\" {\npostgres { version = 16 }\nnode \"a\" { host = \"10.0.0.1\" }\n"+
			"role \"app\" {\n"+role+"\n}\ndatabase \"d\" {\n"+database+"\n}\n}")
	}
	const (
		readOnly = `parameters = { default_transaction_read_only = "on" }`
		exempted = `role_settings "app" { parameters = { default_transaction_read_only = "off" } }`
		twoPaths = `parameters = { search_path = "s, public" }`
		onePath  = `parameters = { search_path = "public" }`
	)
	const other = `role_settings "app" { parameters = { work_mem = "8MB" } }`
	check(t, "the removal of an exemption", impact.Of(with(readOnly, exempted), with(readOnly, other)), "lockout: read-only")
	check(t, "a shorter path", impact.Of(with("", twoPaths), with(onePath, twoPaths)), "lockout: search_path")
	check(t, "a repeated value", impact.Of(with(readOnly, ""), with(readOnly, `role_settings "app" { `+readOnly+" }")), "")
}

func TestEffectsFollowFromTheResultingRights(t *testing.T) {
	const (
		dba     = `role "dba" { superuser = true }`
		staff   = `role "staff" {}`
		grouped = `pooler {}` + "\n" + staff
	)
	login := func(more string) string { return "\nrole \"app\" {\nlogin = true\n" + more + "\n}" }
	for name, c := range map[string]struct{ before, after, want string }{
		"a membership becomes indirect": {
			staff + login(`member_of = ["staff"]`),
			staff + "\n" + `role "team" { member_of = ["staff"] }` + login(`member_of = ["team"]`), "",
		},
		"a group is renamed": {
			dba + login(`member_of = ["dba"]`),
			"role \"root\" {\nsuperuser = true\nrenamed_from = \"dba\"\n}" + login(`member_of = ["root"]`), "login: role dba",
		},
		"a role joins a superuser":      {dba + login(""), dba + login(`member_of = ["dba"]`), "weaken: app become a superuser"},
		"a superuser gets LOGIN":        {`role "app" { superuser = true }`, login("superuser = true"), "weaken: role app log in"},
		"a superuser gains nothing":     {login("superuser = true"), login("superuser = true\nbypassrls = true"), ""},
		"poolers lose a group's member": {grouped + login(`member_of = ["staff"]`), grouped, "login: the poolers admit now"},
		"poolers get a group's member":  {grouped, grouped + login(`member_of = ["staff"]`), ""},
		"a role with a power gets a password": {
			login("createrole = true"), login("createrole = true\npassword_file = \"/p\""),
			"login: password|weaken: has the powers of CREATEROLE",
		},
		"a role joins a trusted group through another": {
			`role "team" { member_of = ["trusted"] }` + login(""),
			`role "team" { member_of = ["trusted"] }` + login(`member_of = ["team"]`), "weaken: app from other hosts without authentication",
		},
		"a superuser gets a password": {
			dba + login(`member_of = ["dba"]`), dba + login("member_of = [\"dba\"]\npassword_file = \"/p\""),
			"login: password|weaken: sets the password of role app",
		},
	} {
		with := func(blocks string) *spec.Cluster {
			return parse(t, "cluster \"c\" {\npostgres {\nversion = 16\n"+
				"hba = [\"host all +trusted all trust\", \"host all +staff all md5\"]\n}\n"+
				"node \"a\" { host = \"10.0.0.1\" }\nrole \"trusted\" {}\n"+blocks+"\n}")
		}
		check(t, name, impact.Of(with(c.before), with(c.after)), c.want)
	}
}

func grant(role, on, privileges, more string) string {
	return fmt.Sprintf("grant {\nrole = %q\non = %q\nschema = \"sales\"\nprivileges = %s\n%s\n}", role, on, privileges, more)
}

func parse(t *testing.T, text string) *spec.Cluster {
	t.Helper()
	c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "base.hcl", Text: []byte(text)}}, hclspec.Options{})
	if c == nil {
		t.Fatal(diagnostics)
	}
	return c
}

func check(t *testing.T, what string, effects []impact.Effect, expectation string) {
	t.Helper()
	want := strings.FieldsFunc(expectation, func(r rune) bool { return r == '|' })
	matches := len(effects) == len(want)
	for i := 0; matches && i < len(want); i++ {
		class, text, _ := strings.Cut(want[i], ": ")
		got := string(effects[i].Impact)
		if effects[i].AtLogin {
			got = "login"
		}
		matches = got == class && strings.Contains(effects[i].Text, text)
	}
	if !matches {
		t.Errorf("%s has the effects %+v, want %q", what, effects, want)
	}
}
