package testscripts

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/state"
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

const cdcSlot = "slot \"cdc\" {\nplugin = \"pgoutput\"\ndatabase = \"orders\"\n}\n"

// encrypted returns the output of ramctrl encrypt for a password that ends with suffix.
func encrypted(t *testing.T, env []string, suffix string, flags ...string) string {
	t.Helper()
	programs, err := cluster.Programs()
	if err != nil {
		t.Fatal(err)
	}
	encrypt := exec.Command(filepath.Join(programs, "ramctrl"), append([]string{"encrypt"}, flags...)...)
	encrypt.Env, encrypt.Stdin = env, strings.NewReader(plantedMarker+suffix+"\n")
	value, err := encrypt.Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(value))
}

// withMissingExtension adds an extension that is not installed to the text of a cluster.hcl, so that the check on the
// hosts rejects it. It also returns the file position that the error names.
func withMissingExtension(text string) (rejected, position string) {
	before, after, _ := strings.Cut(text, "  postgres {")
	rejected = before + "database \"d\" {\nextension \"no_such\" {}\n}\n  postgres {" + after
	return rejected, fmt.Sprintf("cluster.hcl:%d:", strings.Count(before, "\n")+2)
}

// importsObjects adds the output of ramctrl import --objects to a spec without objects, and requires a plan without SQL.
func importsObjects(t *testing.T, c *cluster.Cluster, s cluster.Spec, blocks ...string) {
	role, err := c.Credentials()
	if err != nil {
		t.Fatal(err)
	}
	imported := c.CtlOK("import", "--objects",
		fmt.Sprintf("host=%s dbname=postgres user=%s password=%s", c.Host(primaryOf(c)), role.User, role.Password))
	checkContains(t, imported, blocks...)
	s.Cluster += imported
	plan := c.Plan(s.String())
	if len(plan.Blocked) > 0 || slices.ContainsFunc(plan.Steps, func(s reconcile.Step) bool { return len(s.SQL) > 0 }) {
		t.Errorf("the imported blocks differ from the server: %+v\n%s", plan, imported)
	}
	c.Apply(s.String())
	c.CheckHealthy()
}

// failoverDuringSQL kills the primary after it has created a role, while a lock blocks the GRANT to that role.
func failoverDuringSQL(t *testing.T, c *cluster.Cluster, next cluster.Spec) {
	old := primaryOf(c)
	execIn(t, c, old, "orders", "SET ROLE app; CREATE TABLE sales.invoices ()")
	_, err := c.ConnectTo(old, "orders").Exec(t.Context(), "BEGIN; GRANT INSERT ON sales.invoices TO unlisted")
	if err != nil {
		t.Fatal(err)
	}
	c.Apply(next.String(), "--detach")
	for _, node := range abc { // a node that has the role also has the table
		c.Until("node "+node+" has the role", func() bool {
			return len(c.Query(node, "SELECT rolname::text FROM pg_roles WHERE rolname = 'auditors'")) > 0
		})
	}
	c.KillTree(old)
	c.Until("another node is the primary", func() bool {
		s, ok := c.Status()
		if ok && s.Primary == old && s.Failover == nil {
			c.Ctl("failover", "--auto-approve") // it is rejected until the leader has detected the failure
		}
		return ok && s.Primary != "" && s.Primary != old
	})
	c.Start(old)
	c.CheckHealthy()
	execIn(t, c, primaryOf(c), "orders",
		"CREATE TABLE audit.log (); GRANT USAGE ON SCHEMA sales TO auditors; SET ROLE auditors; TABLE sales.invoices")
}

// restoresDroppedDatabase applies a spec in which the database scratch is absent, and then undoes the drop.
func restoresDroppedDatabase(t *testing.T, c *cluster.Cluster, absent cluster.Spec) {
	exists := func() bool {
		return len(c.Query(primaryOf(c), "SELECT datname::text FROM pg_database WHERE datname = 'scratch'")) > 0
	}
	backUp(c)
	execIn(t, c, primaryOf(c), "scratch", "CREATE TABLE public.precious ()")
	c.ConnectTo(primaryOf(c), "scratch") // a session does not prevent the drop
	point := state.DropRestorePoint(c.AwaitConverged().Revision + 1)
	rejected := c.TryApply(absent.String())
	checkContains(t, rejected.String(), `DROP DATABASE "scratch"`, "the database has ", point, "--allow-destroy")
	if rejected.Code != 1 || !exists() {
		t.Fatalf("the drop did not require approval: %s", rejected)
	}
	if c.Apply(absent.String(), "--allow-destroy"); exists() {
		t.Fatal("the database was not dropped")
	}
	c.AwaitConverged()
	archiveWAL(c)
	restore(t, c, "--to-point", point)
	c.CheckHealthy()
	execIn(t, c, primaryOf(c), "scratch", "TABLE public.precious")
	checkContains(t, c.CtlOK("plan"), "database.scratch is declared absent but exists")
}

// declaresObjects declares one object of each type, reverts drift, and imports the result. Finally it applies base
// again.
func declaresObjects(t *testing.T, c *cluster.Cluster, base cluster.Spec) {
	s := base
	s.Cluster += fmt.Sprintf(strings.Replace(ordersBlocks, "password_file", "password", 1), encrypted(t, c.CtlEnv(), "1"), `
    encoding = "UTF8"
    extension "hstore" { schema = "sales" }
    publication "cdc" { tables = ["sales.invoices"] }
    grant {
      role       = "public"
      on         = "database"
      privileges = ["connect"]
    }`)
	c.Apply(s.String())
	primary := primaryOf(c)
	execIn(t, c, primary, "orders",
		"CREATE TABLE sales.invoices (); GRANT ALL ON sales.invoices TO readers; REVOKE readers FROM app")
	// An apply could race with the periodic check for drift, so the test waits for that check instead.
	c.Until("the drift is reverted", func() bool {
		return c.Ctl("plan", "--detailed-exitcode").Code == 0
	})
	execIn(t, c, primary, "orders", `DO $$ BEGIN
		ASSERT has_table_privilege('app', 'sales.invoices', 'select') AND NOT has_table_privilege('app', 'sales.invoices', 'insert');
		ASSERT NOT has_database_privilege('readers', 'orders', 'temporary') AND to_regtype('sales.hstore') IS NOT NULL;
		ASSERT (SELECT count(*) = 1 FROM pg_publication_tables);
	END $$`)
	c.CheckHealthy()
	importsObjects(t, c, base, `role "app"`, `extension "hstore"`, `["sales.invoices"]`)
	c.Apply(base.String())
	c.CheckHealthy()
}

// The SQL is tested in pg/instance/catalog. This test covers the path from ramctrl to the primary.
func TestDeclaredObjects(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "app.password")
	setPassword := func(t *testing.T, text string) {
		if err := os.WriteFile(file, []byte(plantedMarker+text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	setPassword(t, "1")
	_, url := emptyRepository(t)
	version := func(contents, more string) cluster.Spec {
		return backedUp(cluster.Spec{
			Nodes: abc, Initdb: true, Cluster: fmt.Sprintf(ordersBlocks, file, contents) + more,
			Parameters: `work_mem = "5MB"` + "\n",
			Postgres:   `hba = ["host all all 127.0.0.0/8 scram-sha-256"]` + "\n",
		}, repositoryAt(url))
	}
	c := cluster.New(t, version("", "").String())
	// The key file is all that the author of a first spec needs for an encrypted password.
	var key struct {
		PublicKey string `json:"public_key"`
	}
	keyFile := filepath.Join(t.TempDir(), "cluster.key")
	c.CtlJSON(&key, "keygen", keyFile)
	for _, node := range abc {
		c.SetFlags(node, "--key-file", keyFile)
	}
	first := fmt.Sprintf("role \"first\" {\nlogin = true\npassword = %q\n}\n",
		encrypted(t, cluster.Environment(), "0", "--key", key.PublicKey))
	c.Start(abc...)
	c.Apply(version("", first).String())
	c.CheckHealthy()
	canLogIn := func(role, text string) bool {
		config, err := pgx.ParseConfig(strings.TrimSpace(c.CtlOK("dsn", "--role", role, "--database", "orders")))
		if err != nil {
			t.Fatal(err)
		}
		config.Password, config.ConnectTimeout = plantedMarker+text, cluster.Timeout // the DSN allows only 2 s
		conn, err := pgx.ConnectConfig(t.Context(), config)
		return err == nil && conn.Close(t.Context()) == nil
	}
	checkOutput := func(t *testing.T, r cluster.Result, code int, parts ...string) {
		t.Helper()
		checkNoMarker(t, "ramctrl", r.String())
		for _, part := range parts {
			if r.Code != code || !strings.Contains(r.String(), part) {
				t.Errorf("want exit code %d and %q: %s", code, part, r)
			}
		}
	}
	if !canLogIn("app", "1") || !canLogIn("first", "0") {
		t.Fatal("the first spec has not created the roles and their database")
	}

	c.Part("an extension is created after its restart, and a slot after its publication", func(t *testing.T) {
		next := version("extension \"pg_stat_statements\" {}\npublication \"cdc\" { all_tables = true }",
			fmt.Sprintf("role \"etl\" {\nlogin = true\npassword = %q\n}\n", encrypted(t, c.CtlEnv(), "2"))+
				cdcSlot)
		r := c.Apply(next.String())
		checkOutput(t, r, 0, `CREATE ROLE "etl" LOGIN;`, `ALTER ROLE "etl" PASSWORD '(sensitive)';`,
			`CREATE EXTENSION "pg_stat_statements"`,
			"pg_create_logical_replication_slot('cdc'")
		var statements int
		err := c.ConnectTo("a", "orders").QueryRow(t.Context(),
			"SELECT count(*) FROM public.pg_stat_statements WHERE query LIKE '%SCRAM-%'").Scan(&statements)
		if err != nil || statements > 0 || !canLogIn("etl", "2") || slotsOf(c, "a") != "cdc" {
			t.Errorf("%v; %d statements with a verifier; slots %q", err, statements, slotsOf(c, "a"))
		}
		checkOutput(t, c.Ctl("plan", "--detailed-exitcode"), 0, "")
		checkOutput(t, c.TryApply(version(`extension "no_such" {}`, "").String()), 1, ".hcl:",
			"extension no_such is not installed")
	})
	c.Part("drift is shown, and reverted by a new primary", func(t *testing.T) {
		c.CtlOK("switchover", "--to", "b", "--auto-approve")
		c.AwaitConverged()
		c.CtlOK("pause")
		c.Exec("b", "ALTER ROLE app NOLOGIN")
		c.Exec("b", "CREATE ROLE unlisted")
		checkOutput(t, c.Ctl("plan", "--undeclared"), 0, `ALTER ROLE "app" LOGIN;`, "role.app  # drift",
			"role.unlisted is not declared")
		c.Exec("b", "ALTER DATABASE orders ALLOW_CONNECTIONS false")
		checkContains(t, c.Ctl("drift").Stderr, "could not compare database.orders")
		c.Exec("b", "ALTER DATABASE orders ALLOW_CONNECTIONS true")
		seq := c.LastEvent()
		c.CtlOK("resume")
		c.AwaitEvent(seq, "reverted a manual change of role.app")
		checkOutput(t, c.Ctl("drift"), 0, `ALTER ROLE "app" LOGIN`)
		setPassword(t, "33")
		c.Until("the changed password file takes effect", func() bool { return canLogIn("app", "33") })
	})
	c.Part("rotations keep the password key, and status warns about a file without it", func(t *testing.T) {
		c.CtlOK("keygen", "--rotate", keyFile)
		c.CtlOK("keygen", "--drop-old", keyFile)
		c.CtlOK("secrets", "rotate", "--auto-approve")
		if got := strings.TrimSpace(c.CtlOK("encrypt", "--show-key")); got != key.PublicKey {
			t.Errorf("the public key is %s, want %s", got, key.PublicKey)
		}
		other, kept := keyFile+".other", keyFile+".kept"
		c.CtlOK("keygen", other)
		if err := errors.Join(os.Link(keyFile, kept), os.Rename(other, keyFile)); err != nil {
			t.Fatal(err)
		}
		awaitWarning := func(want bool) {
			c.Until(fmt.Sprint("the warning is shown: ", want), func() bool {
				s, ok := c.Status()
				return ok && strings.Contains(fmt.Sprint(s.Warnings), "cannot decrypt the passwords") == want
			})
		}
		awaitWarning(true)
		if err := os.Rename(kept, keyFile); err != nil {
			t.Fatal(err)
		}
		awaitWarning(false)
		c.CheckHealthy()
	})
	c.Part("a library stays preloaded without its block", func(t *testing.T) {
		started := c.StartedAt(abc...)
		checkOutput(t, c.Apply(version("", cdcSlot).String()), 0, "library pg_stat_statements stays preloaded")
		checkShown(t, c, "shared_preload_libraries", everywhere("pg_stat_statements"))
		if diff := cmp.Diff(started, c.StartedAt(abc...)); diff != "" {
			t.Errorf("servers were restarted (-before +after):\n%s", diff)
		}
	})
	c.Part("imported blocks have an empty plan", func(t *testing.T) {
		s := version("", "")
		s.Cluster = backedUp(cluster.Spec{}, repositoryAt(url)).Cluster + cdcSlot
		importsObjects(t, c, s, `role "unlisted"`, `extension "pg_stat_statements"`, `publication "cdc"`)
	})
	c.Part("a failover interrupts the SQL", func(t *testing.T) {
		const auditors = "grant {\nrole = \"auditors\"\non = \"tables\"\nschema = \"sales\"\nprivileges = [\"select\"]\n}\n"
		failoverDuringSQL(t, c, version(`schema "audit" {}`+"\n"+auditors, cdcSlot+`role "auditors" {}`+"\n"))
	})
	c.Part("a dropped database is recovered from its restore point", func(t *testing.T) {
		c.Apply(version("", cdcSlot+`database "scratch" {}`+"\n").String())
		restoresDroppedDatabase(t, c, version("", cdcSlot+`database "scratch" { ensure = "absent" }`+"\n"))
	})
	for _, text := range []string{
		c.Log("a"), c.Log("b"), c.Log("c"), c.CtlOK("events"), c.CtlOK("status", "-o", "json"),
		c.CtlOK("nodes", "-o", "json"),
	} {
		if checkNoMarker(t, "a log or response", text); strings.Contains(text, "SCRAM-SHA-256$") ||
			strings.Contains(text, "AGE-SECRET-KEY") {
			t.Errorf("the output contains a verifier or the key:\n%s", text)
		}
	}
}
