package testscripts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/testscripts/cluster"
)

const ordersBlocks = `
  role "app" {
    login         = true
    password_file = %q
    member_of     = ["readers"]
    parameters    = { work_mem = "8MB" }
  }
  role "readers" {}
  database "orders" {
    owner = "app"
    schema "sales" { owner = "app" }
    grant {
      role       = "readers"
      on         = "tables"
      schema     = "sales"
      privileges = ["select"]
    }
    %s
  }
`

// The SQL is tested in pg/instance/catalog. This test covers the way from ramctrl to the primary.
func TestDeclaredObjects(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "app.password")
	setPassword := func(t *testing.T, text string) {
		if err := os.WriteFile(file, []byte(plantedMarker+text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	setPassword(t, "1")
	version := func(inDatabase, more string) cluster.Spec {
		return cluster.Spec{
			Nodes: []string{"a", "b"}, Initdb: true, Cluster: fmt.Sprintf(ordersBlocks, file, inDatabase) + more, Parameters: `work_mem = "5MB"` + "\n",
			Postgres: `hba = ["host all all 127.0.0.0/8 scram-sha-256"]` + "\n",
		}
	}
	c := settled(t, version("", ""))
	logsIn := func(role, text string) bool {
		config, err := pgx.ParseConfig(strings.TrimSpace(c.CtlOK("dsn", "--role", role, "--database", "orders")))
		if err != nil {
			t.Fatal(err)
		}
		config.Password = plantedMarker + text
		conn, err := pgx.ConnectConfig(t.Context(), config)
		return err == nil && conn.Close(t.Context()) == nil
	}
	shows := func(t *testing.T, r cluster.Result, code int, parts ...string) {
		t.Helper()
		hasNoMarker(t, "ramctrl", r.String())
		for _, part := range parts {
			if r.Code != code || !strings.Contains(r.String(), part) {
				t.Errorf("want exit code %d and %q: %s", code, part, r)
			}
		}
	}
	if !logsIn("app", "1") {
		t.Fatal("the first spec has not created the role and its database")
	}

	c.Part("an extension follows its restart, and a slot its publication", func(t *testing.T) {
		programs, err := cluster.Programs()
		if err != nil {
			t.Fatal(err)
		}
		encrypt := exec.Command(filepath.Join(programs, "ramctrl"), "encrypt")
		encrypt.Env, encrypt.Stdin = c.CtlEnv(), strings.NewReader(plantedMarker+"2\n")
		encrypted, err := encrypt.Output()
		if err != nil {
			t.Fatal(err)
		}
		next := version("extension \"pg_stat_statements\" {}\npublication \"cdc\" { all_tables = true }",
			fmt.Sprintf("role \"etl\" {\nlogin = true\npassword = %q\n}\n", strings.TrimSpace(string(encrypted)))+
				"slot \"cdc\" {\nplugin = \"pgoutput\"\ndatabase = \"orders\"\n}\n")
		r := c.Apply(next.String())
		shows(t, r, 0, `CREATE ROLE "etl" LOGIN;`, `ALTER ROLE "etl" PASSWORD '(sensitive)';`, `CREATE EXTENSION "pg_stat_statements"`,
			"pg_create_logical_replication_slot('cdc'")
		var statements int
		err = c.ConnectTo("a", "orders").QueryRow(t.Context(), "SELECT count(*) FROM public.pg_stat_statements WHERE query LIKE '%SCRAM-%'").Scan(&statements)
		if err != nil || statements > 0 || !logsIn("etl", "2") || slotsOf(c, "a") != "cdc" {
			t.Errorf("%v; %d statements with a verifier; slots %q", err, statements, slotsOf(c, "a"))
		}
		shows(t, c.Ctl("plan", "--detailed-exitcode"), 0, "")
		shows(t, c.TryApply(version(`extension "no_such" {}`, "").String()), 1, "extension no_such is not installed")
	})
	c.Part("drift is shown, and reverted by a new primary", func(t *testing.T) {
		c.CtlOK("switchover", "--to", "b", "--auto-approve")
		c.AwaitConverged()
		c.CtlOK("pause")
		c.Exec("b", "ALTER ROLE app NOLOGIN")
		c.Exec("b", "CREATE ROLE stranger")
		shows(t, c.Ctl("plan", "--undeclared"), 0, `ALTER ROLE "app" LOGIN;`, "role.app  # drift", "role.stranger is not declared")
		seq := c.LastEvent()
		c.CtlOK("resume")
		c.AwaitEvent(seq, "reverted a manual change of role.app")
		shows(t, c.Ctl("drift"), 0, `ALTER ROLE "app" LOGIN`)
		setPassword(t, "33")
		c.Until("the changed password file takes effect", cluster.Timeout, func() bool { return logsIn("app", "33") })
	})
	c.Part("only an approved apply drops", func(t *testing.T) {
		const keep = "extension \"pg_stat_statements\" {}\n"
		const more = "slot \"cdc\" {\nplugin = \"pgoutput\"\ndatabase = \"orders\"\n}\ndrift { report = [\"role.readers\"] }\n"
		shows(t, c.Apply(version(keep, more).String()), 0, "role etl is no longer managed")
		c.Exec("b", "ALTER ROLE readers CREATEDB")
		absent := version(keep, more+`role "etl" { ensure = "absent" }`).String()
		shows(t, c.TryApply(absent), 1, "destroys: role etl", `DROP ROLE "etl";`)
		if !logsIn("etl", "2") {
			t.Error("the role is gone without approval")
		}
		c.Apply(absent, "--allow-destroy")
		if got := c.Query("b", "SELECT rolname::text FROM pg_roles WHERE rolname = 'etl' OR rolname = 'readers' AND NOT rolcreatedb"); len(got) > 0 {
			t.Errorf("etl is not dropped, or the drift of readers is not kept: %q", got)
		}
		shows(t, c.Ctl("drift", "--detailed-exitcode"), 2, "role.readers", `ALTER ROLE "readers" NOCREATEDB`)
	})
	for _, text := range []string{c.Log("a"), c.Log("b"), c.CtlOK("events"), c.CtlOK("status", "-o", "json"), c.CtlOK("nodes", "-o", "json")} {
		if hasNoMarker(t, "a log or response", text); strings.Contains(text, "SCRAM-SHA-256$") || strings.Contains(text, "AGE-SECRET-KEY") {
			t.Errorf("a verifier or the key is in:\n%s", text)
		}
	}
}
