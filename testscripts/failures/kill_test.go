package failures

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// moment identifies the start of a step by its log line, and limits the delay until the fault, which falls within or
// shortly after the step.
type moment struct {
	step   string
	logged *regexp.Regexp
	within time.Duration
}

func stepPattern(step string) *regexp.Regexp {
	return regexp.MustCompile(`"component":"leader","step":"` + step + `/(\w+)"`)
}

var setupMoments = []moment{
	{"init", cluster.ActionPattern("init"), 2 * time.Second},
	{"clone", cluster.ActionPattern("clone"), time.Second},
	{"start", cluster.ActionPattern("start"), 300 * time.Millisecond},
	{"sync", stepPattern("sync"), 50 * time.Millisecond},
}

// interruptedChange is a spec change whose steps are interrupted by faults.
type interruptedChange struct {
	name    string
	spec    cluster.Spec
	flags   []string
	begin   func(c *cluster.Cluster)
	moments []moment
	// left is a node that must be gone afterwards.
	left string
	// want holds the settings that every server must show afterwards.
	want map[string]string
}

var moreConnections = cluster.Spec{Nodes: cluster.ThreeNodes.Nodes, Parameters: `max_connections = 123`}

var changes = []interruptedChange{
	{
		name:    "a reload",
		spec:    cluster.Spec{Nodes: cluster.ThreeNodes.Nodes, Parameters: `work_mem = "5MB"`},
		moments: []moment{{"configure", stepPattern("configure"), 100 * time.Millisecond}},
		want:    map[string]string{"work_mem": "5MB"},
	},
	{
		name:    "a rolling restart",
		spec:    moreConnections,
		moments: []moment{{"restart", cluster.ActionPattern("stop"), 300 * time.Millisecond}},
		want:    map[string]string{"max_connections": "123", "work_mem": "4MB"},
	},
	{
		name: "the addition of a node",
		spec: moreConnections.With("d"),
		begin: func(c *cluster.Cluster) {
			if !slices.Contains(c.Running(), "d") {
				c.Start("d")
			}
		},
		moments: []moment{
			{"join", regexp.MustCompile(`"node":"(d)".*"admitted to the cluster"`), 20 * time.Millisecond},
			{"voter", stepPattern("voter"), 20 * time.Millisecond},
			{"clone", cluster.ActionPattern("clone"), 500 * time.Millisecond},
		},
		want: map[string]string{"max_connections": "123"},
	},
	{
		name: "the removal of a node", spec: moreConnections, flags: []string{"--allow-destroy"}, left: "d",
		moments: []moment{
			{"retire", stepPattern("retire"), 200 * time.Millisecond},
			{"leave", stepPattern("leave"), 20 * time.Millisecond},
		},
	},
}

func TestKill(t *testing.T) {
	t.Parallel()
	for seed := range uint64(cluster.Seeds()) {
		for i, s := range cluster.KillFaults {
			t.Run(fmt.Sprintf("%s, seed %d", s.Name, seed), func(t *testing.T) {
				t.Parallel()
				random := rand.New(rand.NewPCG(seed, uint64(i)))
				c := cluster.New(t, cluster.ThreeNodes.WithDefaults().String())
				c.Start(cluster.ThreeNodes.Nodes...)
				c.AwaitFormed()
				c.Part("during the initial setup", func(t *testing.T) {
					interruptedChange{spec: cluster.ThreeNodes, moments: setupMoments}.runWithFaults(t, c, s, random)
				})
				for _, change := range changes {
					c.Part("during "+change.name, func(t *testing.T) { change.runWithFaults(t, c, s, random) })
				}
				c.Part("while tokens and passwords are replaced", func(t *testing.T) { rotateWithFaults(t, c, s, random) })
			})
		}
	}
}

// runWithFaults applies the change, injects the fault at each of its moments, and checks that the change still
// completes.
func (ch interruptedChange) runWithFaults(t *testing.T, c *cluster.Cluster, s cluster.KillFault, random *rand.Rand) {
	mark := c.MarkLogs()
	if r := c.TryApply(ch.spec.String(), append(ch.flags, "--detach")...); r.Code != 0 {
		t.Fatalf("apply: %s", r)
	}
	if ch.begin != nil {
		ch.begin(c)
	}
	for _, m := range ch.moments {
		_, node := c.AwaitLogMatch(mark, m.logged)
		delay := time.Duration(random.Int64N(int64(m.within)))
		time.Sleep(delay)
		t.Logf("%s on %s: injecting the fault after %s", m.step, node, delay.Round(time.Millisecond))
		s.Kill(c, node)
	}
	c.CheckHealthy()
	if r := c.Apply("", ch.flags...); !regexp.MustCompile(`No changes|nothing`).MatchString(r.Stdout) {
		t.Errorf("the change did not complete without a second apply: %s", r)
	}
	for _, name := range ch.spec.Nodes {
		for setting, want := range ch.want {
			if got := c.Query(name, "SHOW "+setting); got[0] != want {
				t.Errorf("node %s runs with %s = %s, want %s", name, setting, got[0], want)
			}
		}
	}
	awaitNoTemporaryDirs(t, c, ch.spec.Nodes)
	if ch.left != "" {
		c.CheckRemoved(ch.left)
	}
}

// awaitNoTemporaryDirs checks that interrupted actions have left no temporary files.
func awaitNoTemporaryDirs(t *testing.T, c *cluster.Cluster, nodes []string) {
	t.Helper()
	for _, name := range nodes {
		var left []string
		c.Until("no incomplete data directory remains on "+name, func() bool {
			left, _ = filepath.Glob(c.DataDir(name) + ".ram-[na]*")
			return len(left) == 0
		})
	}
}

// A ramd that is killed after it has written a certificate leaves a server that presents the previous one. Nodes no
// longer accept that one if its CA has been replaced.
func TestKillBeforeACertificateIsLoaded(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	file := c.Query("b", "SHOW ssl_cert_file")[0]
	previous, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	c.CtlOK("secrets", "rotate", "--auto-approve")
	to := pg.Conninfo{
		"host": c.Host("b"), "port": "5432", "user": "postgres", "password": c.Secrets().Superuser,
		"dbname": "postgres", "sslmode": "verify-full", "sslrootcert": filepath.Join(c.StateDir("a"), "ca.crt"),
	}
	isTrusted := func() bool {
		conn, err := pgconn.Connect(t.Context(), to.String())
		return err == nil && conn.Close(t.Context()) == nil
	}
	c.Kill9("b")
	current, err := os.ReadFile(file)
	if err := errors.Join(err, os.WriteFile(file, previous, 0o600)); err != nil {
		t.Fatal(err)
	}
	c.Exec("b", "SELECT pg_reload_conf()::text")
	c.Until("the server presents the previous certificate", func() bool { return !isTrusted() })
	if err := os.WriteFile(file, current, 0o600); err != nil {
		t.Fatal(err)
	}
	c.Start("b")
	c.Until("the server presents the current certificate", isTrusted)
	c.CheckHealthy()
}

func TestKillAfterTheLogWasCompacted(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())
	floodLog(t, c, 9000)
	snapshots := func(name string) []string {
		found, _ := filepath.Glob(filepath.Join(c.StateDir(name), "raft", "snapshots", "*", "state.bin"))
		return found
	}
	for _, name := range cluster.ThreeNodes.Nodes {
		c.Until("node "+name+" has a snapshot", func() bool { return len(snapshots(name)) > 0 })
	}
	c.Part("the cluster state survives a power failure", func(*testing.T) {
		c.KillTree(cluster.ThreeNodes.Nodes...)
		c.Start("b", "c", "a")
		c.CheckHealthy()
	})
	c.Part("a new member receives the snapshot", func(t *testing.T) {
		c.KillTree("c")
		c.WipeRamd("c")
		c.Start("c")
		c.CheckHealthy()
		if len(snapshots("c")) == 0 {
			t.Error("node c has no snapshot")
		}
		if s, err := c.StatusOf("c"); err != nil || s.Revision != 1 || s.Primary == "" {
			t.Errorf("node c reports %+v, %v", s, err)
		}
	})
}

// floodLog appends n no-op entries to the Raft log. It repeats a pause, because each resume waits for new reports.
func floodLog(t *testing.T, c *cluster.Cluster, n int) {
	t.Helper()
	leader, token := c.Leader(), c.Token()
	var workers sync.WaitGroup
	var failed atomic.Int64
	for range 30 {
		workers.Go(func() {
			for done := 0; done < n/30; {
				// The flood may briefly cost the leader its leadership.
				if err := c.RequestAs(token, leader, http.MethodPost, "/pause", struct{}{}, nil); err != nil {
					if failed.Add(1) > int64(n/10) {
						t.Errorf("pause: %v", err)
						return
					}
					time.Sleep(100 * time.Millisecond)
					continue
				}
				done++
			}
		})
	}
	workers.Wait()
	c.Until("the cluster is resumed", func() bool { return c.Ctl("resume").Code == 0 }) // a new leader may decline
}

// rotateWithFaults injects a fault after each change of the secrets, and checks that the rotation still completes.
func rotateWithFaults(t *testing.T, c *cluster.Cluster, s cluster.KillFault, random *rand.Rand) {
	t.Helper()
	old, mark := c.Secrets(), c.MarkLogs()
	c.CtlOK("secrets", "rotate", "--auto-approve", "--detach")
	for _, step := range []string{"use", "forget"} {
		c.AwaitLogMatch(mark, regexp.MustCompile(`"component":"leader","step":"secrets/(`+step+`)"`))
		delay := time.Duration(random.Int64N(int64(time.Second)))
		node := cluster.ThreeNodes.Nodes[random.IntN(len(cluster.ThreeNodes.Nodes))]
		time.Sleep(delay)
		t.Logf("%s: injecting the fault after %s on node %s", step, delay.Round(time.Millisecond), node)
		s.Kill(c, node)
	}
	c.CheckHealthy()
	// A restarted ramd reports to the leader before it has received the entries that it missed.
	c.Until("node a has discarded the old peer token", func() bool {
		return !slices.Contains(old.Accepted(t, c), "peer token")
	})
	if valid := old.Accepted(t, c); len(valid) > 0 {
		t.Errorf("these old secrets are still valid: %q", valid)
	}
	if valid := c.Secrets().Accepted(t, c); len(valid) != 5 {
		t.Errorf("only these new secrets are valid: %q", valid)
	}
}
