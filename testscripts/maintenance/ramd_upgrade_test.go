package maintenance

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
	"github.com/ramhq/ram/testscripts/harness/workload"
)

// releases returns the commits or tags of the releases, the latest first. RAM_TEST_PREVIOUS overrides them with any Git
// revisions.
func releases(t *testing.T) []string {
	text, err := os.ReadFile("../../.ci/released/tag")
	if err != nil {
		t.Fatal(err)
	}
	_, listed, _ := strings.Cut(string(text), "\n") // the first line is a comment
	revisions := strings.Fields(cmp.Or(os.Getenv("RAM_TEST_PREVIOUS"), listed))
	if len(revisions) == 0 {
		t.Fatal(".ci/released/tag names no release")
	}
	return revisions
}

func TestRollingUpgrade(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Parallel()
	current := build{"current", cluster.BuildEdited(t, "current")}
	for i, revision := range releases(t) {
		t.Run(fmt.Sprintf("from release %.12s", revision), func(t *testing.T) {
			if i >= recentReleases {
				testenv.Nightly(t)
			}
			const version = "released"
			released := build{version, cluster.BuildRelease(t, revision, version)}
			if revision == release01 {
				testUpgradeFromFirstRelease(t, released, current)
				return
			}
			t.Run("under load", func(t *testing.T) {
				testRollingUpgrade(t, released, current, feature{format: state.RecordFormat})
			})
			if revision == releases(t)[0] {
				t.Run("with poolers under load", func(t *testing.T) {
					testenv.Nightly(t)
					testUpgradeWithPoolers(t, released, current)
				})
			}
			if revision == release02 {
				t.Run("with removed features", func(t *testing.T) {
					testenv.Nightly(t)
					testRemovedFeatures(t, released, current)
				})
			}
		})
	}
	t.Run("to the next format", func(t *testing.T) {
		testenv.Nightly(t)
		team := feature{name: "team", format: state.RecordFormat + 1, lines: "team = \"payments\"\n"}
		testRollingUpgrade(t, current, build{"next", cluster.BuildNextFormat(t)}, team)
	})
}

// recentReleases is the number of releases from which each commit upgrades. .ci/test/area.sh compiles them in advance.
const recentReleases = 2

// build is a directory with ramd and ramctrl, and their version.
type build struct{ version, dir string }

// feature is a part of the spec that needs the newer build's cluster version. If that version adds nothing to the
// spec, only format is set.
type feature struct {
	// name is that of its attribute or block, and format the cluster version that it needs.
	name   string
	format int
	// lines are added to the cluster block.
	lines string
}

// rollingUpgrade is a cluster under load, whose nodes run either of two builds.
type rollingUpgrade struct {
	*cluster.Cluster
	older, newer build
	installed    map[string]build // by node
	spec         string
	versionRises bool // whether the newer build has a higher cluster version
}

// testRollingUpgrade upgrades a cluster host by host.
func testRollingUpgrade(t *testing.T, older, newer build, added feature) {
	_, url := cluster.EmptyRepository(t)
	key := filepath.Join(t.TempDir(), "backup.key")
	u := newRollingUpgrade(t, older, newer, url, key)
	c, first := u.Cluster, u.AwaitConverged()
	c.Exec(first.Primary, "CREATE TABLE before_upgrade AS SELECT 'kept' AS row")
	oldBackup := c.BackUp()
	c.CtlOK("backup", "point", "before-upgrade")
	c.ArchiveWAL()
	defaults := c.Query(first.Primary, defaultsQuery)[0]
	c.Part("a new cluster from a backup of the older version keeps its defaults", func(t *testing.T) {
		checkDefaults(t, restoreElsewhere(t, cluster.EncryptedRepository(url, key)), defaults)
	})
	writer := workload.StartWriter(t, c, cluster.ABC...)
	standbys := cluster.Except(cluster.ABC, first.Primary)
	withFeature := strings.Replace(u.spec, "{\n", "{\n"+added.lines, 1)
	u.versionRises = first.ClusterVersion < added.format
	rejectsFeature := func(t *testing.T, leader, lacking string) {
		u.moveLeader(leader)
		if !u.versionRises || added.name == "" {
			return // both builds accept the same specs
		}
		if r := c.TryApply(withFeature); r.Code != 1 || !cluster.HasLine(r.Stdout+r.Stderr, []string{added.name, "node " + lacking}) {
			t.Errorf("%s is not rejected with the name of node %s: %s", added.name, lacking, r)
		}
	}

	var second string
	c.Part("two hosts are upgraded, and the cluster keeps its version", func(t *testing.T) {
		u.install(t, standbys[0], newer)
		u.install(t, standbys[1], newer)
		u.awaitVersions(first.ClusterVersion)
		if text := c.CtlOK("status"); !cluster.HasLine(text, []string{"cluster version", older.version, newer.version}) {
			t.Errorf("the status does not show both versions:\n%s", text)
		}
		rejectsFeature(t, standbys[0], first.Primary)
	})
	c.Part("the older version verifies a backup of the newer", func(*testing.T) {
		c.CtlOK("backup", "verify", c.BackUp("--from", standbys[0]), "--node", first.Primary)
	})
	c.Part("failover from the older version to the newer", func(*testing.T) { second = u.failOver(first.Primary) })
	returned := cluster.Except(standbys, second)[0]
	c.Part("a host returns to the older version", func(t *testing.T) {
		u.install(t, returned, older)
		u.awaitVersions(first.ClusterVersion)
		rejectsFeature(t, returned, returned)
	})
	c.Part("failover from the newer version to the older", func(*testing.T) { u.failOver(second) })
	c.Part("all nodes have the same cluster state", func(t *testing.T) {
		revision := c.AwaitConverged().Revision
		c.Stop(cluster.ABC...)
		checkSameState(t, c, revision, cluster.ABC)
		c.Start(cluster.ABC...)
		c.AwaitConverged()
	})
	c.Part("the cluster version rises with the last host", func(t *testing.T) { u.finish(t, withFeature, added) })
	c.Part("no acknowledged write was lost", func(t *testing.T) {
		writer.End()
		writer.CheckLedger(t, c, cluster.ABC...)
		c.CheckHealthy()
	})
	c.Part("the cluster keeps its defaults", func(t *testing.T) { checkDefaults(t, c, defaults) })
	c.Part("a backup of the older version is restored", func(*testing.T) {
		c.CtlOK("backup", "verify", oldBackup)
		c.Restore("--backup", oldBackup, "--to-point", "before-upgrade")
		c.CheckValue("SELECT row || coalesce(to_regclass('acknowledged')::text, '') FROM before_upgrade", "kept")
	})
	c.Part("ram's own roles and calls need authentication", func(t *testing.T) { checkAuthentication(t, c) })
}

// newRollingUpgrade starts a cluster with the older ramd. ramctrl is the newer one.
func newRollingUpgrade(t *testing.T, older, newer build, url, key string) *rollingUpgrade {
	s := cluster.ThreeNodes
	s.AutoFailover = true
	s.Lease = time.Minute // the primary keeps running while all ramds are stopped
	s.Initdb = true       // the data directory is as the older version creates it
	s.Postgres = "    hba = [\"host all,replication all all trust\"]\n"
	u := &rollingUpgrade{older: older, newer: newer, installed: map[string]build{}}
	u.spec = s.WithBackups(cluster.EncryptedRepository(url, key)).String()
	u.Cluster = cluster.New(t, u.spec)
	u.UsePrograms(newer.dir)
	u.CtlOK("backup", "keygen", "--out", key)
	for _, node := range cluster.ABC {
		u.Install(node, filepath.Join(older.dir, "ramd"))
		u.installed[node] = older
	}
	u.Start(cluster.ABC...)
	u.Apply("")
	u.CheckHealthy()
	u.Exec(u.Primary(), "CREATE ROLE app LOGIN")
	u.Exec(u.Primary(), "GRANT CREATE ON SCHEMA public TO app")
	return u
}

// install replaces the ramd of a node, and checks that no server restarts and that the primary stays.
func (u *rollingUpgrade) install(t *testing.T, node string, b build) {
	t.Helper()
	primary, started := u.Primary(), u.StartedAt(cluster.ABC...)
	u.Upgrade(node, filepath.Join(b.dir, "ramd"))
	u.installed[node] = b
	u.AwaitConverged()
	if diff := gocmp.Diff(started, u.StartedAt(cluster.ABC...)); diff != "" || u.Primary() != primary {
		t.Errorf("the primary was %s and is %s; starts of PostgreSQL (-before +now):\n%s", primary, u.Primary(), diff)
	}
}

// awaitVersions waits until the status has the cluster version and the installed versions of ramd.
func (u *rollingUpgrade) awaitVersions(clusterVersion int) {
	u.Await("the status has the installed versions", func(s status.Status) error {
		for _, n := range s.Nodes {
			if n.Ramd != u.installed[n.Name].version || s.ClusterVersion != clusterVersion {
				return fmt.Errorf("node %s has %q, and the cluster version is %d instead of %d", n.Name, n.Ramd, s.ClusterVersion, clusterVersion)
			}
		}
		return nil
	})
}

// moveLeader makes a node the Raft leader, and has it roll out a change.
func (u *rollingUpgrade) moveLeader(to string) {
	u.AwaitLeaderOffPrimary()
	u.MoveLeader(to)
	u.CtlOK("restart", cluster.Except(cluster.ABC, u.Primary())[0], "--auto-approve")
	u.AwaitConverged()
}

// failOver kills the primary's host, and starts it again after the failover. It returns the new primary.
func (u *rollingUpgrade) failOver(primary string) string {
	u.KillTree(primary)
	next := u.AwaitNewPrimary(primary)
	u.Write()
	u.Start(primary)
	u.CheckHealthy()
	return next
}

// finish upgrades the remaining hosts. It then applies a spec with a feature of the new format, and removes that again.
func (u *rollingUpgrade) finish(t *testing.T, spec string, added feature) {
	for _, node := range cluster.ABC {
		if u.installed[node] != u.newer {
			u.install(t, node, u.newer)
		}
	}
	u.awaitVersions(added.format)
	u.AwaitConverged() // the new version may reload the servers
	u.Apply(spec)
	u.Apply(u.spec)

	standby := cluster.Except(cluster.ABC, u.Primary())[0]
	if !u.versionRises {
		// The way back stays open.
		u.install(t, standby, u.older)
		u.install(t, standby, u.newer)
		return
	}
	postmaster := u.Postmaster(standby)
	u.Stop(standby)
	u.Install(standby, filepath.Join(u.older.dir, "ramd"))
	u.Start(standby)
	if code := u.AwaitExit(standby); code == 0 || !strings.Contains(u.Log(standby), "upgrade ramd on this node") {
		t.Errorf("the older ramd exits with code %d:\n%s", code, cluster.Tail(u.LogFile(standby), 5))
	}
	u.Install(standby, "")
	u.Start(standby)
	u.AwaitConverged()
	if now := u.Postmaster(standby); now != postmaster {
		t.Errorf("the postmaster was process %d, and is %d", postmaster, now)
	}
}

// checkAuthentication checks that the trust line of the spec does not apply to ram's superuser, and that the peer token
// is rejected in clear text.
func checkAuthentication(t *testing.T, c *cluster.Cluster) {
	const first = "SELECT (array_agg(auth_method ORDER BY line_number))[1] FROM pg_hba_file_rules " +
		"WHERE type <> 'local' AND address = 'all' AND user_name && '{all,ram_superuser}'"
	for _, node := range cluster.ABC {
		if method := c.Query(node, first)[0]; method != "scram-sha-256" {
			t.Errorf("node %s authenticates ram's superuser with %s", node, method)
		}
		if status := callInClearText(t, c, node); status != http.StatusUnauthorized {
			t.Errorf("node %s responds to a call in clear text with status %d", node, status)
		}
	}
	c.CheckTLS(c.Primary(), true)
}

// callInClearText calls a ramd in clear text with the peer token, and returns the HTTP status.
func callInClearText(t *testing.T, c *cluster.Cluster, node string) int {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(c.StateDir(node), "identity.json"))
	if err != nil {
		t.Fatal(err)
	}
	var identity struct {
		Token string `json:"peer_token"`
	}
	if err := json.Unmarshal(text, &identity); err != nil || identity.Token == "" {
		t.Fatalf("the identity of node %s has no peer token: %v", node, err)
	}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+c.Addr(node)+"/internal/v1/primary-only",
		strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+identity.Token)
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	return response.StatusCode
}

// checkSameState checks that the stopped nodes have the same cluster state, with the given revision. It compares the
// states at the lowest of the nodes' commit indexes, because later entries may have been in transit.
func checkSameState(t *testing.T, c *cluster.Cluster, revision uint64, nodes []string) {
	t.Helper()
	replays, committed := map[string]*replay{}, uint64(math.MaxUint64)
	for _, node := range nodes {
		replays[node] = &replay{{rec: &state.Record{}}}
		group, err := raftstore.OpenForRecovery(filepath.Join(c.StateDir(node), "raft"), "test", replays[node], zerolog.Nop())
		if err != nil {
			t.Fatal(err)
		}
		committed = min(committed, group.Committed)
		group.Close()
	}
	lines := func(node string) []string {
		rec := replays[node].at(committed)
		text, err := json.Marshal(rec)
		if err != nil || rec.Revision != revision {
			t.Fatalf("node %s has revision %d at entry %d, want %d: %v", node, rec.Revision, committed, revision, err)
		}
		return strings.SplitAfter(string(text), "},")
	}
	for _, node := range nodes[1:] {
		if diff := gocmp.Diff(lines(nodes[0]), lines(node)); diff != "" {
			t.Errorf("the cluster state of node %s differs from that of node %s:\n%s", node, nodes[0], diff)
		}
	}
}

// replay rebuilds the cluster state from the Raft log. It contains the initial state and the state after each entry.
type replay []struct {
	index uint64
	rec   *state.Record
}

// at returns the state after the entry with the given index.
func (m replay) at(index uint64) (rec *state.Record) {
	for _, after := range m {
		if after.index <= index {
			rec = after.rec
		}
	}
	return rec
}

func (m *replay) Apply(index uint64, entry []byte) (any, error) {
	next, err := state.ApplyEntry(m.at(index), entry)
	*m = append(*m, replay{{index, next}}...)
	return next, err
}

func (m *replay) Snapshot() ([]byte, error) { return json.Marshal(m.at(math.MaxUint64)) }

func (m *replay) Restore(snapshot []byte) error {
	rec := &state.Record{}
	*m = replay{{rec: rec}}
	return json.Unmarshal(snapshot, rec)
}
