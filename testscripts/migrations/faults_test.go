package migrations

import (
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/testscripts/cluster"
	"github.com/ramhq/ram/testscripts/workload"
)

// startLedger starts an application that tries the origin and every node.
func (s *scenario) startLedger(t *testing.T) *workload.Ledger {
	addresses := []workload.Address{{Host: s.origin.Host(), Port: 5432}}
	for _, node := range s.base.Nodes {
		addresses = append(addresses, workload.Address{Host: s.Host(node), Port: 5432})
	}
	return workload.StartLedger(t, addresses...)
}

// holdCopy keeps a copy from getting its snapshot, until release is called.
func (s *scenario) holdCopy() (release func()) {
	s.origin.AdminIn("postgres", "BEGIN", "SELECT txid_current()", "PREPARE TRANSACTION 'holds the copy'")
	return func() { s.origin.AdminIn("postgres", "ROLLBACK PREPARED 'holds the copy'") }
}

func (s *scenario) awaitHeldCopy() {
	s.T().Helper()
	s.awaitMigration("the copy waits", func(m migrationStatus) bool { return strings.Contains(m.Activity, "running transactions") })
}

// holdGate keeps a cutover in its gate, with a session on the origin that cannot end until release is called.
func (s *scenario) holdGate() (release func()) {
	pid := int(s.connectApp(s.origin.Host()).PgConn().PID())
	s.signal(pid, syscall.SIGSTOP)
	release = func() { _ = syscall.Kill(pid, syscall.SIGCONT) }
	s.T().Cleanup(release)
	return release
}

func (s *scenario) awaitOriginGated(want bool) {
	s.T().Helper()
	s.Until("the origin's gate has changed", func() bool {
		return (s.origin.Admin("SELECT has_database_privilege('app', 'shop', 'CONNECT')") == "f") == want
	})
}

// holdInCopy runs a statement in a transaction on the primary, which lasts until release is called or the server is lost.
func (s *scenario) holdInCopy(sql string) (release func()) {
	conn := s.ConnectTo(s.Primary(), "shop")
	s.exec(conn, "BEGIN; "+sql)
	return func() { conn.Close(s.T().Context()) }
}

func TestMigrationSurvivesFaultsInEveryStage(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := newScenario(t, cluster.ThreeNodes.WithFailover(), 17)
	ledger := s.startLedger(t)
	s.Apply(s.with())
	killRamd := func() {
		primary := s.Primary()
		s.Kill9(primary)
		s.Start(primary)
	}
	failOver := func() {
		primary := s.Primary()
		s.KillTree(primary)
		s.AwaitNewPrimary(primary)
		s.Start(primary)
	}
	settle := func(serving spec.Side) {
		s.T().Helper()
		s.awaitFollowing(serving)
		s.AwaitConverged()
		s.checkOnlyOpen(serving)
		s.checkLedger(ledger, serving)
		s.CtlOK("migration", "compare", "shop")
	}
	inStage := func(stage state.MigrationStage) {
		s.T().Helper()
		s.awaitMigration("the stage is "+string(stage), func(m migrationStatus) bool { return m.Stage == stage && m.Reported })
	}
	s.Part("copy", func(*testing.T) {
		release := s.holdCopy()
		s.CtlOK("migration", "restart", "shop", "--auto-approve", "--detach")
		for _, fault := range []func(){killRamd, failOver} {
			s.awaitHeldCopy()
			fault()
		}
		s.awaitHeldCopy()
		release()
		settle(spec.SideOrigin)
	})
	s.Part("follow and compare", func(*testing.T) {
		killRamd()
		s.awaitFollowing(spec.SideOrigin)
		release := s.holdInCopy("LOCK public.ledger")
		defer release()
		s.CtlOK("migration", "compare", "shop", "--detach")
		for _, fault := range []func(){killRamd, failOver} {
			inStage(state.MigrationCompare)
			fault()
		}
		settle(spec.SideOrigin)
	})
	s.Part("another node opens the origin if ramd is lost in the gate", func(*testing.T) {
		release := s.holdGate()
		s.mustCutOver("--detach")
		s.awaitOriginGated(true)
		primary := s.Primary()
		s.Signal(syscall.SIGKILL, primary)
		s.awaitOriginGated(false)
		release()
		s.Start(primary)
		settle(spec.SideOrigin)
	})
	s.Part("a failover undoes the gate", func(*testing.T) {
		release := s.holdGate()
		s.mustCutOver("--detach")
		s.awaitOriginGated(true)
		failOver()
		s.awaitOriginGated(false)
		release()
		settle(spec.SideOrigin)
	})
	s.Part("a timeout undoes the gate", func(*testing.T) {
		s.Apply(s.with(`cutover_timeout = "10s"`))
		release := s.holdGate()
		s.checkFailure(s.cutOver("--skip-comparison"), "cutover_timeout", "the origin still serves")
		release()
		s.Apply(s.with())
		settle(spec.SideOrigin)
	})
	s.Part("after the commit it only goes forward", func(*testing.T) {
		release := s.holdInCopy("COMMENT ON SCHEMA ram_gate IS 'locked'")
		defer release()
		s.mustCutOver("--detach")
		for _, fault := range []func(){killRamd, failOver} {
			inStage(state.MigrationOpen)
			fault()
		}
		settle(spec.SideCluster)
	})
	s.Part("the way back survives a failover", func(*testing.T) {
		failOver()
		settle(spec.SideCluster)
		s.mustCutOver("--to", "origin")
		settle(spec.SideOrigin)
	})
}

func TestMigrationReportsTheLagOfItsFirstCatchUp(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := newScenario(t, cluster.OneNode, 17)
	// Only the apply worker is slow, so it stays at the first write that the ledger has made during the copy.
	s.origin.App(`CREATE FUNCTION public.is_applied_slowly() RETURNS boolean LANGUAGE plpgsql SET search_path = '' AS $$
		BEGIN
			IF EXISTS (SELECT FROM pg_stat_subscription WHERE pid = pg_backend_pid()) THEN PERFORM pg_sleep(3600); END IF;
			RETURN true;
		END $$`, "ALTER TABLE public.ledger ADD CHECK (public.is_applied_slowly())")
	s.startLedger(t).AwaitWrites(t)
	s.Apply(s.with(), "--detach")
	s.awaitMigration("a lag is reported", func(m migrationStatus) bool { return m.Lag > time.Second })
}

func TestMigrationProtectsItsOrigin(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	s := newScenario(t, cluster.OneNode, 17)
	// The default role must not apply to the worker of the way back.
	s.origin.App("CREATE TABLE bulk (id serial PRIMARY KEY, filler text)", "ALTER DATABASE shop SET role = app")
	untouched := s.origin.Footprint()
	ledger := s.startLedger(t)
	restart := func() {
		s.T().Helper()
		s.CtlOK("migration", "restart", "shop", "--auto-approve")
		s.awaitFollowing(spec.SideOrigin)
	}
	s.Part("a removal during the copy", func(*testing.T) {
		release := s.holdCopy()
		s.Apply(s.with(), "--detach")
		s.awaitHeldCopy()
		s.Apply(s.base.String())
		release()
		s.awaitFootprint(untouched)
		s.checkClusterIsClean()
	})
	s.Part("a changed schema prevents the cutover", func(t *testing.T) {
		s.Apply(s.with())
		s.awaitFollowing(spec.SideOrigin)
		s.origin.App("REINDEX TABLE CONCURRENTLY bulk", "VACUUM FULL bulk", "TRUNCATE bulk", "CREATE TEMP TABLE t (n int)")
		s.CtlOK("migration", "compare", "shop")
		for _, c := range []struct{ change, object, undo string }{
			{"REVOKE CONNECT ON DATABASE shop FROM PUBLIC", "privileges on the database", "GRANT CONNECT ON DATABASE shop TO PUBLIC"},
			{"ALTER DATABASE shop SET work_mem = '5MB'", "settings of the database", "ALTER DATABASE shop RESET work_mem"},
			{`CREATE COLLATION plain FROM "C"`, "collation public.plain", "DROP COLLATION plain"},
		} {
			s.origin.App(c.change)
			s.checkFailure(s.cutOver("--skip-comparison"), c.object, "--accept-schema")
			s.origin.App(c.undo)
		}
		s.origin.App("INSERT INTO bulk (filler) VALUES ('a')", "ALTER TABLE bulk ALTER filler TYPE text USING upper(filler)")
		s.checkFailure(s.cutOver("--skip-comparison"), "the schema has changed on the origin: table public.bulk")
		s.awaitMigration("the change is reported", func(m migrationStatus) bool { return len(m.SchemaChanges) > 0 })
		cluster.CheckContains(t, s.CtlOK("status"), "table public.bulk")
		s.checkFailure(s.cutOver("--accept-schema"), "table public.bulk has other values")
		s.origin.App("UPDATE bulk SET filler = 'b'")
		s.mustCutOver("--accept-schema")
		s.mustCutOver("--to", "origin")
	})
	s.Part("a table that loses its key", func(*testing.T) {
		s.origin.App("ALTER TABLE bulk DROP CONSTRAINT bulk_pkey")
		s.awaitStopped("public.bulk on the origin has no replica identity")
		s.awaitFootprint(untouched)
		s.origin.App("UPDATE bulk SET filler = 'c'", "ALTER TABLE bulk ADD PRIMARY KEY (id)")
		restart()
	})
	s.Part("an origin that is unreachable", func(*testing.T) {
		s.origin.Stop()
		s.AwaitHealthFailure("the migration of database shop is failing")
		s.origin.Start()
		s.awaitFollowing(spec.SideOrigin)
		s.CtlOK("migration", "compare", "shop")
	})
	s.Part("an origin that loses its slot", func(*testing.T) {
		s.Until("the guard is dropped", func() bool {
			return s.origin.Admin("SELECT count(pg_drop_replication_slot(slot_name)) FROM pg_replication_slots "+
				"WHERE slot_name LIKE '%guard' AND NOT active") == "1"
		})
		s.awaitStopped("the origin has lost slot")
		s.awaitFootprint(untouched)
		s.checkFailure(s.cutOver(), "ramctrl migration restart shop")
		restart()
	})
	s.Part("too much WAL, even in a paused cluster", func(*testing.T) {
		s.Apply(s.with(`max_retained_wal = "40MB"`))
		s.CtlOK("pause")
		release := s.holdInCopy("LOCK public.ledger")
		for range 4 {
			ledger.AwaitWrites(s.T())
			s.origin.Admin("SELECT pg_switch_wal()")
		}
		s.Until("the slots are dropped", func() bool { return s.origin.Admin("SELECT count(*) FROM pg_replication_slots") == "0" })
		release()
		s.CtlOK("resume")
		s.awaitStopped("exceeds max_retained_wal")
		s.awaitFootprint(untouched)
		s.Apply(s.with())
		restart()
	})
	s.Part("a removal without the origin prints its statements", func(t *testing.T) {
		s.checkLedger(ledger, spec.SideOrigin)
		s.origin.Stop()
		removed := s.withBlock("")
		cluster.CheckContains(t, strings.Join(s.Plan(removed).Warnings, "\n"), "pg_drop_replication_slot")
		since := s.LastEvent()
		s.checkFailure(s.TryApply(removed), "the origin was not cleaned up", "pg_drop_replication_slot")
		event := s.AwaitEvent(since, "the origin was not cleaned up")
		s.origin.Start()
		s.origin.Admin("SET SESSION AUTHORIZATION migrator", regexp.MustCompile(`.* as migrator: `).ReplaceAllString(event.Reason, ""))
		s.awaitFootprint(untouched)
		s.checkClusterIsClean()
		s.checkOnlyOpen(spec.SideOrigin)
		s.checkFailure(s.TryApply(s.with()), "it exists in the cluster")
	})
}

func TestMigrationOntoAFullDisk(t *testing.T) {
	testenv.Nightly(t)
	cluster.NeedRoot(t)
	t.Parallel()
	base := cluster.OneNode.OnMajor(t, 18)
	s := &scenario{Cluster: cluster.New(t, base.String()), base: base}
	s.MountSmallDisk("a")
	s.Start("a")
	s.Apply("")
	s.origin = s.StartOrigin("origin", pgtest.BinDirOf(t, 17))
	// The table is small, because PostgreSQL has compressed its values. Its copy is not.
	s.origin.App("CREATE TABLE bulk (id serial PRIMARY KEY, filler text)",
		"INSERT INTO bulk (filler) SELECT repeat('x', 1000000) FROM generate_series(1, 300)",
		"ALTER TABLE bulk ALTER filler SET STORAGE EXTERNAL")
	untouched := s.origin.Footprint()
	s.checkFailure(s.TryApply(s.with("reverse = false")), "the copy failed")
	m := s.awaitMigration("the migration has stopped", func(m migrationStatus) bool { return m.Stage == state.MigrationDetached })
	if !strings.Contains(m.Stopped, "nearly full") && !strings.Contains(m.Stopped, "No space left") {
		t.Errorf("the reason is %q", m.Stopped)
	}
	s.awaitFootprint(untouched)
	s.checkClusterIsClean()
	s.Write()
}
