package maintenance

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/raftstore"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/cluster"
)

// previousVersion is the version of the ramd that the cluster starts with. No release exists yet, so it is built from
// the current source; after the first release, use that release's binary.
const previousVersion = "v0.0.0-previous"

func TestRollingUpgrade(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	previous := cluster.BuildRamd(t, previousVersion)
	_, url := cluster.EmptyRepository(t)
	key := filepath.Join(t.TempDir(), "backup.key")
	c := cluster.New(t, cluster.ThreeNodes.WithDefaults().String())
	spec := func(workMem int) string {
		s := cluster.ThreeNodes
		s.Lease = time.Minute // the primary keeps running while its ramd is replaced
		s.Parameters = fmt.Sprintf("work_mem = \"%dMB\"\n", workMem)
		s.Postgres = "    hba = [\"host all,replication all all trust\"]\n"
		s.Node = map[string]string{"b": fmt.Sprintf("data_dir = %q", filepath.Join(c.Dir("b"), "unusual"))}
		return s.WithBackups(cluster.EncryptedRepository(url, key)).String()
	}
	c.SetSpec(spec(4))
	c.CtlOK("backup", "keygen", "--out", key)
	for _, node := range cluster.ThreeNodes.Nodes {
		c.Install(node, previous)
	}
	c.Start(cluster.ThreeNodes.Nodes...)
	c.Apply("")
	c.CheckHealthy()
	oldBackup := c.BackUp()
	c.Setenv("RAMD_HOST_FILE", "/nowhere/host.hcl") // paths already in use need no permission
	primary := c.Primary()
	started := c.StartedAt(cluster.ThreeNodes.Nodes...)
	stop := writeContinuously(t, c, primary)
	checkOutdated := func(t *testing.T, want ...string) {
		t.Helper()
		slices.Sort(want)
		c.Until(fmt.Sprintf("exactly the nodes %v report the previous version", want), func() bool {
			versions := c.CtlOK("version")
			got := slices.DeleteFunc(slices.Clone(cluster.ThreeNodes.Nodes), func(node string) bool {
				return !strings.Contains(versions, "ramd on "+node+": "+previousVersion)
			})
			return slices.Equal(got, want)
		})
	}

	leader := c.Leader()
	followers := cluster.Except(cluster.ThreeNodes.Nodes, leader)
	c.Part("a new ramd follows an old leader", func(t *testing.T) {
		c.Upgrade(followers[0])
		c.Apply(spec(5))
		checkOutdated(t, leader, followers[1])
	})
	c.Part("an old ramd follows a new leader", func(t *testing.T) {
		c.Upgrade(leader)
		// Either new ramd will do. MoveLeader cannot keep the leadership on the primary's host.
		c.AwaitConverged()
		if old := followers[1]; c.AwaitLeaderOffPrimary().Raft.Leader == old {
			c.Kill9(old)
			c.Until("a new ramd leads", func() bool { return c.Leader() != primary })
			c.Start(old)
			c.AwaitConverged()
		}
		c.Apply(spec(6))
		checkOutdated(t, followers[1])
	})
	c.Part("the last node is upgraded", func(t *testing.T) {
		c.Upgrade(followers[1])
		checkOutdated(t)
		c.Apply(spec(7))
		c.CtlOK("backup", "verify", oldBackup)
		c.AwaitConverged()
		if r := c.CtlAs(c.CreateToken("create", "ci", "--role", "viewer"), "status"); r.Code != 0 {
			t.Errorf("a token after the upgrade: %s", r)
		}
	})
	c.Part("the hba lines of the spec do not apply to ram's own roles", func(t *testing.T) {
		const first = "SELECT (array_agg(auth_method ORDER BY line_number))[1] FROM pg_hba_file_rules " +
			"WHERE type <> 'local' AND address = 'all' AND user_name && '{all,ram_superuser}'"
		for _, node := range cluster.ThreeNodes.Nodes {
			c.Until("node "+node+" requires their password", func() bool {
				return c.Query(node, first)[0] == "scram-sha-256"
			})
		}
	})
	c.Part("replication uses TLS, and no server is restarted", func(t *testing.T) {
		c.CheckTLS(primary, true)
		c.AwaitRenewal(primary, 0)
		if diff := cmp.Diff(started, c.StartedAt(cluster.ThreeNodes.Nodes...)); diff != "" {
			t.Errorf("PostgreSQL was restarted (-before +now):\n%s", diff)
		}
	})
	c.Part("no write was lost, and none failed", func(t *testing.T) {
		acknowledged := stop()
		if now := c.Primary(); now != primary {
			t.Errorf("the primary was %s and is %s", primary, now)
		}
		for _, node := range cluster.ThreeNodes.Nodes {
			want := fmt.Sprint(acknowledged)
			c.Until("node "+node+" has all "+want+" writes", func() bool {
				return c.Query(node, "SELECT count(*)::text FROM upgrade")[0] == want
			})
		}
		c.CheckHealthy()
	})
	c.Part("the peer token is rejected in clear text", func(*testing.T) {
		c.Until("all nodes reject the request", func() bool {
			return !slices.ContainsFunc(cluster.ThreeNodes.Nodes, func(node string) bool {
				return callInClearText(t, c, node) != http.StatusUnauthorized
			})
		})
	})
	c.Part("unauthenticated backups need permission", unauthenticatedBackups(c, url, key, oldBackup, spec(7)))
	c.Part("a node can return to the previous build, which has the same format", func(t *testing.T) {
		standby := cluster.Except(cluster.ThreeNodes.Nodes, primary)[0]
		c.Stop(standby)
		c.Install(standby, previous)
		c.Start(standby)
		checkOutdated(t, standby)
		c.CheckHealthy()
	})
	c.Part("all nodes have the same cluster state", func(t *testing.T) {
		revision := c.AwaitConverged().Revision
		c.Stop(cluster.ThreeNodes.Nodes...)
		checkSameState(t, c, revision, cluster.ThreeNodes.Nodes)
		c.Start(cluster.ThreeNodes.Nodes...)
		c.AwaitConverged()
	})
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

// writeContinuously inserts rows on a node until stop is called, which returns the number of acknowledged rows. A failed
// write fails the test.
func writeContinuously(t *testing.T, c *cluster.Cluster, node string) (stop func() int64) {
	t.Helper()
	c.Exec(node, "CREATE TABLE upgrade (row int PRIMARY KEY)")
	conn := c.Connect(node)
	var acknowledged atomic.Int64
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		for clock.Sleep(ctx, 10*time.Millisecond) {
			if _, err := conn.Exec(context.Background(), "INSERT INTO upgrade VALUES ($1)", acknowledged.Load()); err != nil {
				ended <- err
				return
			}
			acknowledged.Add(1)
		}
		ended <- nil
	}()
	return func() int64 {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("write %d: %v", acknowledged.Load(), err)
		}
		return acknowledged.Load()
	}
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
		if diff := cmp.Diff(lines(nodes[0]), lines(node)); diff != "" {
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

// unauthenticatedBackups checks how an encrypted repository treats a backup without an authentication code. It replaces
// the backup whose ID is original with an unauthenticated copy. The repository must have no other backup. spec is the
// current spec.
func unauthenticatedBackups(c *cluster.Cluster, url, key, original, spec string) func(t *testing.T) {
	return func(t *testing.T) {
		old := cluster.NewForger(t, url, key).Publish(original, "old", "", "")
		c.CtlFails([]string{old, "not authenticated", "allow_unauthenticated"}, "backup", "verify", old)
		current := c.BackUp()
		c.CtlOK("backup", "verify", current)
		c.CtlOK("backup", "delete", original, "--auto-approve")
		c.Apply(strings.Replace(spec, "    key_file", "    allow_unauthenticated = true\n    key_file", 1))
		c.CtlOK("backup", "verify", old)
		c.CtlFails([]string{"no backup would be left"}, "backup", "delete", current, "--auto-approve")
		c.Apply(spec)
		if text := c.CtlOK("backup", "list"); !cluster.HasLine(text, []string{old, "NOT AUTHENTIC"}) {
			t.Errorf("ramctrl backup list:\n%s", text)
		}
	}
}
