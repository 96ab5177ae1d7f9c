package settings

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

const cdcSlot = "slot \"cdc\" {\nplugin = \"pgoutput\"\ndatabase = \"orders\"\n}\n"

// failoverDuringSQL kills the primary after it has created a role, while a lock blocks the GRANT to that role.
func failoverDuringSQL(t *testing.T, c *cluster.Cluster, next cluster.Spec) {
	old := c.Primary()
	c.ExecIn(old, "orders", "SET ROLE app; CREATE TABLE sales.invoices ()")
	_, err := c.ConnectTo(old, "orders").Exec(t.Context(), "BEGIN; GRANT INSERT ON sales.invoices TO unlisted")
	if err != nil {
		t.Fatal(err)
	}
	c.Apply(next.String(), "--detach")
	for _, node := range cluster.ABC { // a node that has the role also has the table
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
	c.ExecIn(c.Primary(), "orders",
		"CREATE TABLE audit.log (); GRANT USAGE ON SCHEMA sales TO auditors; SET ROLE auditors; TABLE sales.invoices")
}

// restoresDroppedDatabase applies a spec in which the database scratch is absent, and then undoes the drop.
func restoresDroppedDatabase(t *testing.T, c *cluster.Cluster, absent cluster.Spec) {
	exists := func() bool {
		return len(c.Query(c.Primary(), "SELECT datname::text FROM pg_database WHERE datname = 'scratch'")) > 0
	}
	c.BackUp()
	c.ExecIn(c.Primary(), "scratch", "CREATE TABLE public.precious ()")
	c.ConnectTo(c.Primary(), "scratch") // a session does not prevent the drop
	point := state.DropRestorePoint(c.AwaitConverged().Revision + 1)
	rejected := c.TryApply(absent.String())
	cluster.CheckContains(t, rejected.String(), `DROP DATABASE "scratch"`, "the database has ", point, "--allow-destroy")
	if rejected.Code != 1 || !exists() {
		t.Fatalf("the drop did not require approval: %s", rejected)
	}
	if c.Apply(absent.String(), "--allow-destroy"); exists() {
		t.Fatal("the database was not dropped")
	}
	c.AwaitConverged()
	c.ArchiveWAL()
	c.Restore("--to-point", point)
	c.CheckHealthy()
	c.ExecIn(c.Primary(), "scratch", "TABLE public.precious")
	cluster.CheckContains(t, c.CtlOK("plan"), "database.scratch is declared absent but exists")
}

// The SQL is tested in cmd/internal/catalog. This test covers the path from ramctrl to the primary.
func TestDeclaredObjects(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "app.password")
	setPassword := func(t *testing.T, text string) {
		if err := os.WriteFile(file, []byte(cluster.PlantedMarker+text+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	setPassword(t, "1")
	_, url := cluster.EmptyRepository(t)
	version := func(contents, more string) cluster.Spec {
		return cluster.Spec{
			Nodes: cluster.ABC, Initdb: true, Cluster: fmt.Sprintf(cluster.OrdersBlocks, file, contents) + more,
			Parameters: `work_mem = "5MB"` + "\n",
			Postgres:   `hba = ["host all all 127.0.0.0/8 scram-sha-256"]` + "\n",
		}.WithBackups(cluster.RepositoryAt(url))
	}
	c := cluster.New(t, version("", "").String())
	// The key file is all that the author of a first spec needs for an encrypted password.
	var key struct {
		PublicKey string `json:"public_key"`
	}
	keyFile := filepath.Join(t.TempDir(), "cluster.key")
	c.CtlJSON(&key, "keygen", keyFile)
	for _, node := range cluster.ABC {
		c.SetFlags(node, "--key-file", keyFile)
	}
	first := fmt.Sprintf("role \"first\" {\nlogin = true\npassword = %q\n}\n",
		cluster.Encrypted(t, cluster.Environment(), "0", "--key", key.PublicKey))
	c.Start(cluster.ABC...)
	c.Apply(version("", first).String())
	c.CheckHealthy()
	canLogIn := func(role, text string) bool {
		config, err := pgx.ParseConfig(strings.TrimSpace(c.CtlOK("dsn", "--driver", "pgx", "--role", role, "--database", "orders")))
		if err != nil {
			t.Fatal(err)
		}
		config.Password, config.ConnectTimeout = cluster.PlantedMarker+text, cluster.Timeout // the DSN allows only 2 s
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

	withETL := func(password, more string) string {
		return version("extension \"pg_stat_statements\" {}\npublication \"cdc\" { all_tables = true }",
			fmt.Sprintf("role \"etl\" {\nlogin = true\npassword = %q\n}\n", password)+cdcSlot+more).String()
	}
	firstOfETL := cluster.Encrypted(t, c.CtlEnv(), "2")
	awaitWarning := func(text string, want bool) {
		c.Until(fmt.Sprintf("the warning %q is shown: %t", text, want), func() bool {
			s, ok := c.Status()
			return ok && strings.Contains(fmt.Sprint(s.Warnings), text) == want
		})
	}

	c.Part("an extension is created after its restart, and a slot after its publication", func(t *testing.T) {
		r := c.Apply(withETL(firstOfETL, ""))
		checkOutput(t, r, 0, `CREATE ROLE "etl" LOGIN;`, `ALTER ROLE "etl" PASSWORD '(sensitive)';`,
			`CREATE EXTENSION "pg_stat_statements"`,
			"pg_create_logical_replication_slot('cdc'")
		var statements int
		err := c.ConnectTo("a", "orders").QueryRow(t.Context(),
			"SELECT count(*) FROM public.pg_stat_statements WHERE query LIKE '%SCRAM-%'").Scan(&statements)
		if err != nil || statements > 0 || !canLogIn("etl", "2") || c.ReplicationSlots("a") != "cdc" {
			t.Errorf("%v; %d statements with a verifier; slots %q", err, statements, c.ReplicationSlots("a"))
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
		c.Until("ramctrl spec drift names the database", func() bool {
			return strings.Contains(c.Ctl("drift").Stderr, "could not compare database.orders")
		})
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
		awaitWarning("another key for passwords", true)
		if err := os.Rename(kept, keyFile); err != nil {
			t.Fatal(err)
		}
		awaitWarning("another key for passwords", false)
		c.CheckHealthy()
	})
	c.Part("a retired password key decrypts only the passwords that roles already have", func(t *testing.T) {
		c.CtlJSON(&key, "secrets", "keygen", "--rotate", "--password-key", keyFile)
		awaitWarning("all nodes have the new cluster key", true)
		c.CtlOK("secrets", "keygen", "--drop-old", keyFile)
		checkOutput(t, c.Ctl("secrets", "rotate", "--auto-approve"), 0, "a new key for the passwords in the spec")
		if got := strings.TrimSpace(c.CtlOK("encrypt", "--show-key")); got != key.PublicKey {
			t.Errorf("the public key is %s, want %s", got, key.PublicKey)
		}
		const retired = "a retired key can decrypt the passwords of these roles: etl"
		awaitWarning(retired, true)

		// A ramd that starts has not decrypted the password before.
		c.Stop("c")
		c.Start("c")
		c.CheckHealthy()
		c.Apply(withETL(firstOfETL, `role "unrelated" {}`+"\n"))

		c.Apply(withETL(cluster.Encrypted(t, c.CtlEnv(), "4"), ""))
		if !canLogIn("etl", "4") {
			t.Error("the password for the new key has not taken effect")
		}
		awaitWarning(retired, false)
		checkOutput(t, c.TryApply(withETL(firstOfETL, "")), 1, ".hcl:", "a key that this cluster has retired")
	})
	c.Part("a library stays preloaded without its block", func(t *testing.T) {
		started := c.StartedAt(cluster.ABC...)
		checkOutput(t, c.Apply(version("", cdcSlot).String()), 0, "library pg_stat_statements stays preloaded")
		c.CheckShown("shared_preload_libraries", cluster.Everywhere("pg_stat_statements"))
		if diff := cmp.Diff(started, c.StartedAt(cluster.ABC...)); diff != "" {
			t.Errorf("servers were restarted (-before +after):\n%s", diff)
		}
	})
	c.Part("imported blocks have an empty plan", func(*testing.T) {
		s := version("", "")
		s.Cluster = cluster.Spec{}.WithBackups(cluster.RepositoryAt(url)).Cluster + cdcSlot
		c.CheckImportedObjects(s, `role "unlisted"`, `extension "pg_stat_statements"`, `publication "cdc"`)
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
