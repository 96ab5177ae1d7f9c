package migrations

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/workload"
)

// createSchema creates the objects that can be migrated. The cluster's database gets defaults that would change values.
func (s *scenario) createSchema(t *testing.T) {
	s.origin.Admin("CREATE FOREIGN DATA WRAPPER nothing", "CREATE SERVER elsewhere FOREIGN DATA WRAPPER nothing",
		"GRANT USAGE ON FOREIGN SERVER elsewhere TO app", "CREATE ROLE rds_superuser", "GRANT USAGE ON SCHEMA public TO rds_superuser")
	s.origin.App(readSQL(t, "harmless"))
	s.contents = "parameters = { array_nulls = \"off\", xmloption = \"document\", lock_timeout = \"10s\" }\n"
}

// changeRows is a series of changes to the objects of createSchema.
var changeRows = []string{
	"SET array_nulls = on; SELECT add_order()", "DELETE FROM ONLY parent WHERE id = 1", "UPDATE legacy SET id = 1 WHERE id = 1",
	"UPDATE events SET day = day + 9", "TRUNCATE child", `UPDATE "Sales Dept"."Orders" SET mood = 'sad'`,
	"SELECT nextval('restarted')", "SELECT setval('restarted', 5000, false)",
}

// checkRejections checks that the plan names every harmful object, and that it changes nothing.
func (s *scenario) checkRejections(t *testing.T, attributes ...string) {
	s.origin.Admin("CREATE ROLE undeclared", "REVOKE pg_signal_backend FROM migrator", "ALTER ROLE app BYPASSRLS", "GRANT undeclared TO app")
	s.origin.App(readSQL(t, "harmful"))
	before := s.origin.Footprint()
	plan := s.Plan(s.with(attributes...))
	var reasons []string
	for _, b := range plan.Blocked {
		reasons = append(reasons, b.Reason)
	}
	text := strings.Join(reasons, "\n")
	for _, parts := range [][]string{
		{"harmful.deferred, harmful.keyless, harmful.no_identity", "REPLICA IDENTITY FULL"},
		{"harmful.generated_full, harmful.generated_key", "generated column"},
		{"harmful.hashed", "hash index"},
		{"harmful.unequal", "equality operator"},
		{"harmful.forced", "NO FORCE"},
		{"harmful.revoked", "GRANT ALL"},
		{"constraint unqualified of harmful.checked", "SET search_path"},
		{"trigger twice of harmful.triggered"},
		{`"unlogged table harmful.cache"`, "leave_behind"},
		{`"user mapping app on elsewhere"`, "leave_behind"},
		{`"large objects"`, "leave_behind"},
		{"undeclared", "role block"},
		{"GRANT pg_signal_backend TO migrator"},
	} {
		if !cluster.HasLine(text, parts) {
			t.Errorf("no rejection has %q:\n%s", parts, text)
		}
	}
	cluster.CheckContains(t, strings.Join(plan.Warnings, "\n"), "max_slot_wal_keep_size", "DateStyle of the database", "rds_superuser",
		"app BYPASSRLS, app IN ROLE undeclared")
	if !plan.Rejected() || s.origin.Footprint() != before {
		t.Errorf("the plan is not rejected, or has changed the origin:\n%s", s.origin.Footprint())
	}
	// The user mapping stays, and is left behind.
	s.origin.Admin("DROP SCHEMA harmful CASCADE", "SELECT lo_unlink(4711)", "DROP ROLE undeclared", "GRANT pg_signal_backend TO migrator",
		"ALTER ROLE app NOBYPASSRLS")
}

const leaveMapping = `leave_behind = ["user mapping app on elsewhere"]`

func TestMigration(t *testing.T) {
	t.Parallel()
	s := newScenario(t, cluster.WithPoolers.WithFailover(), 17)
	s.createSchema(t)
	var ledger *workload.Ledger
	var untouched string

	s.Part("the plan rejects what would break", func(t *testing.T) { s.checkRejections(t) })
	s.Part("a wrong password or certificate is a clear error", func(t *testing.T) {
		untouched = s.origin.Footprint()
		wrong := filepath.Join(s.Dir("origin"), "wrong.password")
		if err := os.WriteFile(wrong, []byte("wrong"), 0o600); err != nil {
			t.Fatal(err)
		}
		s.checkFailure(s.TryApply(strings.Replace(s.with(), s.origin.PasswordFile, wrong, 1)), "correct the user or the password")
		otherCA := filepath.Join(s.StateDir("a"), "ca.crt")
		s.checkFailure(s.TryApply(strings.Replace(s.with(), s.origin.CAFile, otherCA, 1)), "ca_file has the origin's CA")
		s.awaitFootprint(untouched)
	})
	s.Part("the copy follows, and is closed", func(t *testing.T) {
		direct := workload.StartLedger(t, workload.Address{Host: s.origin.Host(), Port: 5432})
		direct.AwaitWrites(t)
		applied := s.Apply(s.with(leaveMapping))
		t.Log(applied.Stdout)
		cluster.CheckContains(t, strings.Join(strings.Fields(applied.Stdout+applied.Stderr), " "),
			"then restarts standby", "type public.citext, public.mood gets another OID")
		if m := s.awaitFollowing(spec.SideOrigin); !m.Comparison.Passed() {
			t.Fatalf("the first comparison has not passed: %+v", m)
		}
		s.origin.App(changeRows...)
		t.Log(s.CtlOK("migration", "compare", "shop"), s.CtlOK("migration", "status"))
		s.checkOnlyOpen(spec.SideOrigin)
		if failures, _ := direct.TakeFailures(); len(failures) > 0 {
			t.Errorf("statements of the application have failed: %v", failures)
		}
		s.AwaitConverged()
		if result := s.Health(); result.Code != 0 {
			t.Errorf("the cluster is unhealthy: %s", result)
		}
	})
	s.Part("a failover loses no row that the standbys lacked", func(t *testing.T) {
		old := s.Primary()
		var receivers []int
		for _, node := range cluster.Except(cluster.ABC, old) {
			receivers = append(receivers, s.FindProcess(node, "walreceiver").PID)
			s.signal(receivers[len(receivers)-1], syscall.SIGSTOP)
		}
		// The rows exceed what the sockets can hold for the receivers.
		position := s.origin.App("INSERT INTO logins SELECT (SELECT string_agg(md5(n || '.' || i), '') FROM generate_series(1, 30) i) "+
			"FROM generate_series(1, 6000) n", "INSERT INTO logins VALUES ('last')", "SELECT pg_current_wal_lsn()")
		s.Until("the origin counts the rows as delivered", func() bool {
			return s.origin.Admin("SELECT bool_or(confirmed_flush_lsn >= '"+position+"') FROM pg_replication_slots") == "t"
		})
		s.KillTree(old)
		for _, pid := range receivers {
			s.signal(pid, syscall.SIGKILL)
		}
		s.AwaitNewPrimary(old)
		s.Start(old)
		s.AwaitConverged()
		s.CtlOK("migration", "compare", "shop")
	})
	s.Part("a difference prevents the cutover", func(t *testing.T) {
		s.inCopy("UPDATE public.remarks SET amount = 1.000 WHERE amount::text = '1.00'") // it must not reach the origin
		s.checkFailure(s.cutOver(), "table public.remarks has other values on the cluster", "the origin still serves")
		s.checkFailure(s.cutOver("--skip-comparison"), "no passed comparison")
		s.inCopy("UPDATE public.remarks SET amount = 1.00 WHERE amount::text = '1.000'")
		s.CtlOK("migration", "compare", "shop")
	})

	pooler := cluster.Except(cluster.ABC, s.Primary())[0]
	ledger = workload.StartLedger(t, workload.Address{Host: s.Host(pooler), Port: 6432})
	checkUndisturbed := func(t *testing.T) {
		ledger.AwaitWrites(t)
		failures, pause := ledger.TakeFailures()
		if t.Log("longest pause:", pause); len(failures) > 0 {
			t.Errorf("statements of a pooled client have failed: %v", failures)
		}
	}
	// The database has an enum, so a cutover disconnects the pooled clients once.
	checkReconnected := func(t *testing.T, old *pgx.Conn) {
		ledger.AwaitWrites(t)
		if failures, _ := ledger.TakeFailures(); len(failures) != 1 {
			t.Errorf("the pooled client should fail once: %v", failures)
		}
		if old.Ping(t.Context()) == nil {
			t.Error("a client that has looked up a type is still connected")
		}
	}
	s.Part("a writer that no gate stops is rejected beforehand", func(t *testing.T) {
		ledger.AwaitWrites(t)
		s.origin.App("BEGIN", "INSERT INTO parent VALUES (99)", "PREPARE TRANSACTION 'pending'")
		s.checkFailure(s.cutOver("--skip-comparison"), "prepared transaction 'pending'", "the origin still serves")
		s.origin.App("ROLLBACK PREPARED 'pending'")
		s.origin.Admin("ALTER ROLE app SUPERUSER")
		s.checkFailure(s.cutOver("--skip-comparison"), "superuser app")
		s.origin.Admin("ALTER ROLE app NOSUPERUSER")
		s.checkOnlyOpen(spec.SideOrigin)
		checkUndisturbed(t)
	})
	s.Part("pooled clients wait for the cutover, and reconnect", func(t *testing.T) {
		typed := s.connectWithType(pooler)
		unusual := s.openUnusualSessions()
		result := s.cutOver()
		if t.Log(result); result.Code != 0 {
			t.Fatal(s.Dump())
		}
		for description, conn := range unusual {
			if conn.Exec(t.Context(), "SELECT 1").Close() == nil {
				t.Errorf("%s has outlived the gate", description)
			}
		}
		s.checkOnlyOpen(spec.SideCluster)
		s.checkLedger(ledger, spec.SideCluster)
		checkReconnected(t, typed)
		s.checkFailure(s.Ctl("migration", "restart", "shop", "--auto-approve"), "would discard its writes")
	})
	s.Part("the way back loses nothing", func(t *testing.T) {
		typed := s.connectWithType(pooler)
		app := s.connectApp(s.Host(s.Primary()))
		for _, sql := range changeRows {
			s.exec(app, sql)
		}
		s.Apply(s.with(leaveMapping, `serve_from = "origin"`))
		s.checkOnlyOpen(spec.SideOrigin)
		s.checkLedger(ledger, spec.SideOrigin)
		checkReconnected(t, typed)
		if app.Ping(t.Context()) == nil {
			t.Error("a session has outlived the gate")
		}
	})
	s.Part("both sides are equal after a cutover", func(t *testing.T) {
		ledger.Stop()
		s.Apply(s.with(leaveMapping, `serve_from = "cluster"`))
		s.checkOnlyOpen(spec.SideCluster)
		s.checkEqualContents()
	})
	s.Part("a write to the gated origin does not reach the cluster", func(*testing.T) {
		s.CtlOK("migration", "compare", "shop")
		s.origin.Admin("DELETE FROM remarks")
		s.checkFailure(s.Ctl("migration", "compare", "shop"), "table public.remarks", "and 0 on the origin")
	})
	s.Part("the removal leaves only the gate", func(t *testing.T) {
		s.Apply(s.withBlock(""))
		s.checkOnlyOpen(spec.SideCluster)
		s.checkClusterIsClean()
		s.origin.Admin(s.origin.Admin("SELECT obj_description('ram_gate'::regnamespace)::jsonb->>'open'"))
		s.awaitFootprint(untouched)
		s.CheckHealthy()
	})
	s.Part("a database that is a gated copy again is an error", func(*testing.T) {
		// A restore to a time before the cutover brings back these schemas.
		s.inCopy("SET ROLE "+pg.OwnSuperuser, "CREATE SCHEMA ram_gate", "CREATE SCHEMA ram_migration_0123abcd")
		s.CtlOK("drift") // this compares the catalogs at once
		s.Until("the cluster is unhealthy", func() bool {
			result := s.Health()
			return result.Code != 0 && strings.Contains(result.Stdout+result.Stderr, "as it was before its cutover")
		})
	})
	s.Part("no log has a password", func(t *testing.T) {
		for _, path := range []string{s.origin.LogFile(), s.LogFile("a"), s.LogFile("b"), s.LogFile("c")} {
			text, err := os.ReadFile(path)
			if err != nil || strings.Contains(string(text), "password=") {
				t.Errorf("%s has a connection string with a password: %v", path, err)
			}
		}
	})
}

// connectWithType returns a client of a node's pooler that has looked up the OID of an enum, and has used it.
func (s *scenario) connectWithType(node string) *pgx.Conn {
	ctx := s.T().Context()
	conn, err := cluster.ConnectShop(ctx, s.Host(node), 6432)
	if err != nil {
		s.T().Fatal(err)
	}
	var oid uint32
	if err := conn.QueryRow(ctx, "SELECT 'public.mood'::regtype::oid").Scan(&oid); err != nil {
		s.T().Fatal(err)
	}
	_, err = conn.PgConn().ExecParams(ctx, "SELECT $1 = 'sad'::public.mood", [][]byte{[]byte("fine")}, []uint32{oid}, nil, nil).Close()
	if err != nil {
		s.T().Fatal(err)
	}
	return conn
}

// openUnusualSessions opens sessions on the origin that are easily overlooked, and returns them by their description.
func (s *scenario) openUnusualSessions() map[string]*pgconn.PgConn {
	connect := func(user, parameters string) *pgconn.PgConn {
		s.origin.Admin(fmt.Sprintf("CREATE ROLE %s LOGIN REPLICATION PASSWORD 'secret'", user))
		conn, err := pgconn.Connect(s.T().Context(),
			fmt.Sprintf("host=%s dbname=shop user=%s password=secret %s", s.origin.Host(), user, parameters))
		if err != nil {
			s.T().Fatal(err)
		}
		s.origin.Admin("DROP ROLE " + user)
		return conn
	}
	return map[string]*pgconn.PgConn{
		"a session of a dropped role": connect("leased", ""),
		"a replication connection":    connect("consumer", "replication=database"),
	}
}

func (s *scenario) signal(pid int, signal syscall.Signal) {
	s.T().Helper()
	if err := syscall.Kill(pid, signal); err != nil {
		s.T().Fatal(err)
	}
}

func TestMigrationFromOlderVersions(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	for _, major := range []int{15, 13} {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			if major == 13 {
				testenv.OnlyNightly(t)
			}
			s := newScenario(t, cluster.OneNode, major)
			s.createSchema(t)
			const noWayBack = "reverse = false"
			s.checkRejections(t, noWayBack)
			s.checkFailure(s.TryApply(s.with(leaveMapping)), "no way back to PostgreSQL", noWayBack)

			ledger := workload.StartLedger(t,
				workload.Address{Host: s.origin.Host(), Port: 5432}, workload.Address{Host: s.Host("a"), Port: 5432})
			s.Apply(s.with(leaveMapping, noWayBack))
			s.origin.App(changeRows...)
			ledger.AwaitWrites(t)
			ledger.Stop()
			s.mustCutOver()
			s.checkOnlyOpen(spec.SideCluster)
			s.checkEqualContents()
			s.awaitStopped("reverse = false")
			if footprint := s.origin.Footprint(); strings.Contains(footprint, "migration_") {
				t.Errorf("the origin still has objects of the migration:\n%s", footprint)
			}
			s.checkFailure(s.cutOver("--to", "origin"), "lacks the writes since the cutover")
		})
	}
}
