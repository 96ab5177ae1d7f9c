package impact_test

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
)

// Each edit of testdata/base.hcl is checked in both directions. An expectation has one "IMPACT: part of the text" for
// each effect, separated by "|". "login" stands for state.EffectPossibleLockout.
func TestEffectsOfEditsAndTheirReverts(t *testing.T) {
	base, err := os.ReadFile("testdata/base.hcl")
	if err != nil {
		t.Fatal(err)
	}
	// A comment such as #postgres marks the place at which an attribute is added to a block.
	for _, c := range []struct{ old, new, forward, back string }{
		{"version = 16", "version = 17", "destroy: from 16 to 17", ""},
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
		{"#parameters", `track_commit_timestamp = true`, "", "destroy: commit timestamps"},
		{`"10GB"`, `"9000MB"`, "destroy: invalidates a slot", ""},
		{"#parameters", `statement_timeout = "1s"`, "interrupt: postgres that exceed the new statement_timeout", ""},
		{"#node", `parameters = { default_transaction_read_only = "on" }`, "lockout: read-only", ""},
		{"#role", `parameters = { search_path = "sales, public" }`, "", "lockout: search_path of the clients of role app"},
		{"#database", `role_settings "app" { parameters = { lock_timeout = 5 } }`, "interrupt: role_settings orders.app", ""},

		{`"10.0.0.3"`, `"10.0.0.4"`, "login: node c at 10.0.0.3", "login: node c at 10.0.0.4"},

		{`"10.0.0.10"`, `"10.0.0.11"`, "interrupt: 10.0.0.10|login: connect to 10.0.0.10", "interrupt: 10.0.0.11|login: 10.0.0.11"},
		{`address = "10.0.0.10"`, "", "interrupt: hanging|interrupt: poolers|login: 10.0.0.10", "interrupt: poolers"},
		{"#pooler", "read_port = 6433", "", "interrupt: port 6433|login: port 6433"},
		{"#pooler", "hook {\nhold = [\"/h\"]\nresume = [\"/r\"]\n}", "interrupt: 6432|login: 6432|lockout: port of the endpoint", "lockout: port of the endpoint"},
		{"#pooler", `mode = "session"`, "lockout: wait until another disconnects", "lockout: session state"},
		{"#pooler", "max_client_conn = 2000", "", "login: pooled clients"},

		{`encryption { key_file = "/key" }`, "", "weaken: repository main without encryption", ""},
		{"#archive", `copy_to = ["plain"]`, "weaken: repository plain without encryption", ""},
		{`"main" #backup`, `"plain"`, "weaken: without encryption", ""},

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
		{`"hstore" {}`, `"hstore" { version = "1.8" }`, "destroy: updates extension", ""},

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
		"a superuser gains nothing":     {login("superuser = true"), login("superuser = true\nbypassrls = true"), ""},
		"poolers lose a group's member": {grouped + login(`member_of = ["staff"]`), grouped, "login: the poolers admit now"},
		"poolers get a group's member":  {grouped, grouped + login(`member_of = ["staff"]`), ""},
	} {
		with := func(blocks string) *spec.Cluster {
			return parse(t, "cluster \"c\" {\npostgres {\nversion = 16\n"+
				"hba = [\"host all +trusted all trust\", \"host all +staff all md5\"]\n}\n"+
				"node \"a\" { host = \"10.0.0.1\" }\nrole \"trusted\" {}\n"+blocks+"\n}")
		}
		check(t, name, impact.Of(with(c.before), with(c.after)), c.want)
	}
}

func TestALowerPoolSizeHangsClientsOnlyInSessionMode(t *testing.T) {
	with := func(mode string, size int) *spec.Cluster {
		return parse(t, fmt.Sprintf("cluster \"c\" {\npostgres { version = 16 }\nnode \"a\" { host = \"10.0.0.1\" }\n"+
			"pooler {\nmode = %q\npool_size = %d\n}\n}", mode, size))
	}
	check(t, "a lower size", impact.Of(with("session", 20), with("session", 15)), "lockout: beyond the first 15")
	check(t, "a higher size", impact.Of(with("session", 15), with("session", 20)), "")
	check(t, "transaction mode", impact.Of(with("transaction", 20), with("transaction", 15)), "")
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
		if effects[i].Kind == state.EffectPossibleLockout {
			got = "login"
		}
		matches = got == class && strings.Contains(effects[i].Text, text)
	}
	if !matches {
		t.Errorf("%s has the effects %+v, want %q", what, effects, want)
	}
}
