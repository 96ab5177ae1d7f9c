package maintenance

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// upgradable is like OnMajor, and also adds the hba line that the client of workload.StartWriter needs.
func upgradable(t testing.TB, s cluster.Spec, major int) cluster.Spec {
	s.Postgres += "    hba = [\"host all app 127.0.0.0/8 trust\"]\n"
	return s.OnMajor(t, major)
}

// upgradeLoad is a cluster with a client that keeps a ledger of its acknowledged writes.
type upgradeLoad struct {
	*cluster.Cluster
	client *workload.Writer
	whole  *testing.T // the client outlives the parts of this test
}

func newUpgradeLoad(t *testing.T, s cluster.Spec) upgradeLoad {
	c := cluster.NewHealthy(t, s)
	primary := c.Primary()
	workload.CreateAccounts(c, primary, 2)
	c.Exec(primary, "CREATE ROLE app LOGIN")
	c.Exec(primary, "GRANT CREATE ON SCHEMA public TO app")
	c.Exec(primary, "CREATE EXTENSION amcheck VERSION '1.3'")
	return upgradeLoad{c, workload.StartWriter(t, c, cluster.ABC...), t}
}

// accountsInode returns the inode of the file of the table accounts on a node. The inode changes if the node is cloned.
func (u upgradeLoad) accountsInode(t *testing.T, node string) uint64 {
	t.Helper()
	var path []string
	u.Until("node "+node+" has the table", func() bool {
		path, _ = cluster.Column[string](u.Cluster, node, "SELECT pg_relation_filepath('accounts')")
		return len(path) == 1
	})
	var stat syscall.Stat_t
	if err := syscall.Stat(filepath.Join(u.DataDir(node), path[0]), &stat); err != nil {
		t.Fatal(err)
	}
	return stat.Ino
}

// upgradeOperation returns the latest major upgrade, or the zero value if no ramd responds.
func upgradeOperation(c *cluster.Cluster) (latest state.Operation) {
	for _, node := range c.Running() {
		var operations []state.Operation
		if c.Get(node, "/operations", &operations) != nil {
			continue
		}
		for _, op := range operations {
			if op.Kind == majorupgrade.Name && op.ID > latest.ID {
				latest = op
			}
		}
		break
	}
	return latest
}

// finalizeUpgrade finalizes the upgrade, and waits for it to end.
func finalizeUpgrade(c *cluster.Cluster) {
	c.CtlOK("upgrade", "finalize", "--auto-approve")
	c.Until("the upgrade is done", func() bool { return upgradeOperation(c).Outcome == state.OutcomeDone })
}

// check stops the client, and checks that all nodes run the version of s with identical, uncorrupted data.
func (u upgradeLoad) check(t *testing.T, s cluster.Spec) {
	t.Helper()
	u.client.End()
	u.CheckHealthy()
	u.client.CheckLedger(t, u.Cluster, cluster.ABC...)
	want := u.Contents(u.Primary())
	login, err := u.Credentials()
	if err != nil {
		t.Fatal(err)
	}
	for _, node := range cluster.ABC {
		const query = `SELECT concat_ws(' ', current_setting('server_version_num')::int / 10000,
			installed_version = default_version, EXISTS (SELECT FROM pg_stats WHERE tablename = 'accounts'))
			FROM pg_available_extensions WHERE name = 'amcheck'`
		if got := u.Query(node, query)[0]; got != fmt.Sprint(s.Version, " t t") {
			t.Errorf("node %s: version, updated extension and statistics: %s", node, got)
		}
		if diff := cmp.Diff(want, u.Contents(node)); diff != "" {
			t.Errorf("tables on node %s (-primary +standby):\n%s", node, diff)
		}
		amcheck := exec.Command(filepath.Join(s.BinDir, "pg_amcheck"), "--host", u.Host(node), "--username", login.User,
			"--heapallindexed", "--schema", "public", "--table", "pg_catalog.pg_class", pg.Database)
		amcheck.Env = cluster.Environment("PGPASSWORD=" + login.Password)
		if out, err := amcheck.CombinedOutput(); err != nil {
			t.Errorf("pg_amcheck on node %s: %v\n%s", node, err, out)
		}
	}
}

// upgrade upgrades the cluster under load, and checks that no node was cloned and no file is left.
func (u upgradeLoad) upgrade(t *testing.T, to cluster.Spec) {
	t.Helper()
	inodes := func() (found []uint64) {
		for _, node := range cluster.ABC {
			found = append(found, u.accountsInode(t, node))
		}
		return found
	}
	before := inodes()
	isOutdated := u.Query(u.Primary(), "SELECT extversion FROM pg_extension WHERE extname = 'amcheck'")[0] == "1.3"
	if plan := u.Apply(to.String()).String(); isOutdated {
		cluster.CheckContains(t, plan, "ram updates extension amcheck from version 1.3")
	}
	finalizeUpgrade(u.Cluster)
	u.Until("the repairs are done", func() bool { return !strings.Contains(u.CtlOK("status"), "wrong results") })
	u.check(t, to)
	t.Logf("%d rows, the longest pause was %s", u.client.Acknowledged, u.client.LongestPause)
	if after := inodes(); !slices.Equal(before, after) {
		t.Errorf("a node was cloned: the inodes of a table were %d and are %d\n%s", before, after, u.Dump())
	}
	for _, node := range cluster.ABC {
		if left := u.SiblingDirs(node); len(left) > 0 {
			t.Errorf("node %s still has %s", node, left)
		}
	}
	u.client.Start(u.whole, "SELECT 1")
}

// failOver kills the primary's host, waits for its replacement, and starts the host again.
func (u upgradeLoad) failOver(t *testing.T, s cluster.Spec) {
	t.Helper()
	u.Apply(s.WithFailover().String())
	before := u.AwaitConverged()
	u.KillTree(before.Primary)
	u.Await("another node is the primary", func(s status.Status) error {
		if s.Primary == "" || s.Primary == before.Primary || s.Term <= before.Term {
			return fmt.Errorf("primary %q, term %d", s.Primary, s.Term)
		}
		return nil
	})
	u.Start(before.Primary)
	u.check(t, s)
}

func TestTwoMajorUpgradesUnderLoad(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	_, url := cluster.EmptyRepository(t)
	witnesses := []string{"v", "w"}
	base := cluster.Spec{Nodes: slices.Concat(cluster.ABC, witnesses), Witnesses: witnesses}
	on15 := upgradable(t, base.WithBackups(cluster.RepositoryAt(url)), 15)
	on15.Cluster += "slot \"barman\" {\n}\n"
	on17, on18 := on15.OnMajor(t, 17), on15.OnMajor(t, 18)
	u := newUpgradeLoad(t, on15)
	// The switchover adds a timeline to the old archive, which the upgraded cluster must not follow.
	u.CtlOK("switchover", "--to", cluster.Except(cluster.ABC, u.Primary())[0], "--auto-approve")
	u.AwaitConverged()
	primary := u.Primary()
	u.Exec(primary, "CREATE SCHEMA cache")
	u.Exec(primary, "CREATE UNLOGGED TABLE cache.t AS SELECT 1 AS n")
	if os.Geteuid() == 0 { // only root can install the extension's files
		u.Exec(primary, "CREATE EXTENSION pgraft")
	}
	oldBackup := u.BackUp()

	u.Part("a missing installation changes nothing", func(t *testing.T) {
		missing := on17
		missing.BinDir = filepath.Join(t.TempDir(), "bin")
		if r := u.TryApply(missing.String()); r.Code != 1 || !strings.Contains(r.Stdout+r.Stderr, "install postgresql-17") {
			t.Errorf("apply: %s", r)
		}
		if op := upgradeOperation(u.Cluster); op.ID != 0 {
			t.Errorf("%s has begun", op.Title())
		}
	})
	u.Part("15 to 17", func(t *testing.T) { u.upgrade(t, on17) })
	u.Part("17 to 18", func(t *testing.T) { u.upgrade(t, on18) })
	u.Part("TLS, slots, unlogged tables and the extension are preserved", func(t *testing.T) {
		queries := map[string]string{
			"SELECT ssl::text FROM pg_stat_ssl WHERE pid = pg_backend_pid()":             "true",
			"SELECT count(*)::text FROM pg_replication_slots WHERE slot_name = 'barman'": "1",
			"SELECT count(*)::text FROM cache.t":                                         "1",
		}
		if os.Geteuid() == 0 {
			queries["SELECT num_nodes::text FROM pgraft_get_cluster_status()"] = strconv.Itoa(len(base.Nodes))
		}
		for query, want := range queries {
			if got := u.Query(primary, query); !slices.Equal(got, []string{want}) {
				t.Errorf("%s: got %q, want %s", query, got, want)
			}
		}
	})
	u.Part("a new and an old backup can be restored", func(t *testing.T) {
		id, system := "", u.Query("a", "SELECT system_identifier::text FROM pg_control_system()")[0]
		u.Until("the new system has a backup", func() bool {
			for _, op := range u.Jobs() {
				if job := op.Job; job.Kind == state.JobBackup && fmt.Sprint(job.SystemID) == system && job.Result.Backup != "" {
					id = job.Result.Backup
				}
			}
			return id != ""
		})
		u.CtlOK("backup", "verify", id)
		u.CtlOK("backup", "verify", oldBackup)
	})
	u.Part("a failover works", func(t *testing.T) { u.failOver(t, on18) })
}

func TestMajorUpgradeOfOneNodeDoesNotWaitForAHungArchiver(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	on15 := cluster.OneNode.OnMajor(t, 15)
	// The command runs in the data directory, which the upgrade replaces.
	on15.Parameters = "archive_mode = \"on\"\narchive_command = \"while test -e hang; do sleep 1; done\"\n"
	on18 := on15.OnMajor(t, 18)
	c := cluster.NewHealthy(t, on15)
	space := filepath.Join(c.Dir("a"), "space")
	user, err := sysuser.LookUp("")
	if err == nil {
		err = errors.Join(user.MakeDir(space), user.WriteFile(filepath.Join(c.DataDir("a"), "hang"), nil))
	}
	if err != nil {
		t.Fatal(err)
	}
	c.Exec("a", "CREATE TABLESPACE space LOCATION '"+space+"'")
	c.Exec("a", "CREATE TABLE far TABLESPACE space AS SELECT generate_series(1, 1000)")
	want := c.Contents("a")

	c.Apply(on18.String())
	c.Until("the upgrade is done", func() bool { return upgradeOperation(c).Outcome == state.OutcomeDone })
	cluster.CheckContains(t, c.Log("a"), "the upgrade does not wait for the archive")
	if diff := cmp.Diff(want, c.Contents("a")); diff != "" {
		t.Errorf("tables (-before +after):\n%s", diff)
	}
	if dirs, _ := filepath.Glob(filepath.Join(space, "*")); len(dirs) != 1 || !strings.Contains(dirs[0], "PG_18_") {
		t.Errorf("the tablespace has the directories %s, want one for PostgreSQL 18", dirs)
	}
	c.CheckHealthy()
}

func TestMajorUpgradeOfOneNodeReportsItsRollback(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	on15 := cluster.OneNode.OnMajor(t, 15)
	on18 := on15.OnMajor(t, 18)
	c := cluster.NewHealthy(t, on15)
	// Only the node's own server fails, with a message that names no parameter.
	installed, failing := on18.BinDir, testenv.TempDir(t)
	programs, _ := filepath.Glob(filepath.Join(installed, "*"))
	for _, path := range programs {
		if err := os.Symlink(path, filepath.Join(failing, filepath.Base(path))); err != nil {
			t.Fatal(err)
		}
	}
	pgtest.Replace(t, filepath.Join(failing, "postgres"), fmt.Appendf(nil, `#!/bin/sh
case "$*" in *ram.started*) echo 'bonjour = on' >>'%s/postgresql.conf' ;; esac
exec '%s/postgres' "$@"
`, c.DataDir("a"), installed))
	on18.BinDir = failing
	r := c.TryApply(on18.String())
	if r.Code != 1 {
		t.Errorf("apply must fail: %s", r)
	}
	cluster.CheckContains(t, r.Stderr, "was rolled back", "Bonjour is not supported")
	c.Until("the upgrade has failed", func() bool { return upgradeOperation(c).Outcome == state.OutcomeFailed })
	for _, run := range c.Runs() {
		for _, s := range run.Steps {
			if s.ID == state.StepUpgrade.ID("a") && s.State == state.StepDone {
				t.Errorf("the step %q is shown as done", s.Summary)
			}
		}
	}
	checkServerVersion(t, c, "15", "a")
}

// .ci/test/versions.sh runs this test.
func TestMajorUpgradeFrom18To19(t *testing.T) {
	t.Parallel()
	on18 := upgradable(t, cluster.Spec{Nodes: cluster.ABC}, 18)
	on19 := on18.OnMajor(t, 19)
	u := newUpgradeLoad(t, on18)
	rejected := on19
	rejected.Parameters += "standard_conforming_strings = \"off\"\n"
	if r := u.TryApply(rejected.String()); r.Code != 1 || !strings.Contains(r.Stdout+r.Stderr, "rejects the value of standard_conforming_strings") {
		t.Fatalf("the spec must be rejected: %s", r)
	}
	// PostgreSQL 19 rejects an offset before the first label.
	u.Exec(u.Primary(), `DO $$ BEGIN
		CREATE EXTENSION ltree SCHEMA public;
		CREATE TABLE public.places AS SELECT 'top'::public.ltree AS path;
		CREATE INDEX tails ON public.places (public.subpath(path, -2));
		END $$`)
	if r := u.TryApply(on19.String()); r.Code != 1 || !strings.Contains(r.String(), "index postgres.public.tails rejects") {
		t.Fatalf("the spec must be rejected: %s", r)
	}
	u.Exec(u.Primary(), "DROP TABLE public.places")
	// Its amcheck rejects this index until it is rebuilt, because it no longer deduplicates character(n).
	u.Exec(u.Primary(), "CREATE TABLE public.prices AS SELECT 'EUR'::character(3) AS currency FROM generate_series(1, 1000)")
	u.Exec(u.Primary(), "CREATE INDEX currencies ON public.prices (currency)")
	// The built-in collations are not upgraded, so this one changes its version and its order. Only amcheck on the real
	// index can show that.
	u.Exec(u.Primary(), `DO $$ BEGIN
		UPDATE pg_collation SET (colllocale, collversion) =
			(SELECT colllocale, collversion FROM pg_collation WHERE collname = 'sv-x-icu') WHERE collname = 'de-x-icu';
		CREATE TABLE public.words AS SELECT unnest('{o,ö,z}'::text[]) COLLATE "de-x-icu" AS word;
		CREATE INDEX sorted ON public.words (word);
		END $$`)
	u.upgrade(t, on19)
	cluster.CheckContains(t, u.CtlOK("events"), "repaired or verified", "postgres.public.currencies", "postgres.public.sorted")
	u.failOver(t, on19)
}

func TestMajorUpgradeSurvivesTheLossOfAHostInEachPhase(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	on15 := upgradable(t, cluster.Spec{Nodes: cluster.ABC}, 15)
	on18 := on15.OnMajor(t, 18)
	u := newUpgradeLoad(t, on15)
	u.Apply(on18.String(), "--detach")

	// reach waits until the upgrade has entered a phase. It starts the upgrade again if a kill has rolled it back.
	reach := func(phase string) {
		u.Until("the upgrade reaches the phase "+phase, func() bool {
			op := upgradeOperation(u.Cluster)
			switch {
			case op.Outcome == state.OutcomeFailed:
				t.Logf("retrying after: %s", op.Message)
				u.Ctl("upgrade", "retry", "--auto-approve", "--detach") // if this is rejected, the next poll retries it
				return false
			case op.Phase.Name == "trial" && phase == "finalize":
				u.Ctl("upgrade", "finalize", "--auto-approve", "--detach")
			}
			return op.Phase.Name != "roll-back" &&
				slices.ContainsFunc(op.History, func(e state.PhaseEntry) bool { return e.Name == phase })
		})
	}
	// A short phase may end before the kill. The cluster must recover in either case.
	kill := func(node string) {
		t.Logf("killing the host of %s in phase %s", node, upgradeOperation(u.Cluster).Phase.Name)
		u.KillTree(node)
		u.Start(node)
	}
	primary := u.Primary()
	standbys := cluster.Except(cluster.ABC, primary)
	reach("rehearse")
	kill(primary)
	reach("convert")
	u.Until("pg_upgrade runs or has run", func() bool {
		isUpgrade := func(p cluster.Process) bool { return strings.Contains(p.String(), "/pg_upgrade ") }
		return slices.ContainsFunc(u.Processes(primary), isUpgrade) || upgradeOperation(u.Cluster).Phase.Name != "convert"
	})
	kill(primary)
	reach("start-primary")
	kill(standbys[0])
	reach("trial")
	kill(primary)
	reach("finalize")
	kill(standbys[1])
	reach("clean-up")
	kill(u.Leader())
	u.Until("the upgrade is done", func() bool {
		return upgradeOperation(u.Cluster).Outcome == state.OutcomeDone
	})
	u.check(t, on18)
}
