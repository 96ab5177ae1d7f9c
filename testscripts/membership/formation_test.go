package membership

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

func TestClusterForms(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.ThreeNodes.String())

	c.Part("the cluster does not form before every initial voter is running", func(t *testing.T) {
		c.Start("a", "b")
		c.AwaitLog("a", "waiting for ramd on c")
		c.AwaitLog("b", "waiting for ramd on c")
		if _, err := os.Stat(c.TokenFile("a")); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("node a has an admin token although no cluster exists: %v", err)
		}
		if err := c.RequestAs("", "a", http.MethodGet, "/status", nil, nil); err == nil {
			t.Error("a ramd without a cluster serves unauthenticated requests")
		}
	})
	c.Part("the cluster does not form while a node has a different spec", func(t *testing.T) {
		c.WriteSpec("c", cluster.ThreeNodes.With("d").String())
		c.Start("c")
		c.AwaitLog("a", "node c was started with a spec whose voters are a, b, c, d, here they are a, b, c: start all nodes with the same spec")
		c.Kill9("c")
		c.WriteSpec("c", cluster.ThreeNodes.String())
		c.Start("c")
		c.AwaitFormed()
	})
	c.Part("a token is required afterwards", func(t *testing.T) {
		c.AwaitToken("b")
		for _, token := range []string{"", "wrong", strings.Repeat("0", 64)} {
			for path, method := range map[string]string{
				"/status": http.MethodGet, "/credentials": http.MethodGet, "/observed": http.MethodGet,
				"/apply": http.MethodPost, "/stop": http.MethodPost,
			} {
				err := c.RequestAs(token, "b", method, path, struct{}{}, nil)
				if err == nil || !strings.Contains(err.Error(), "401") {
					t.Errorf("%s %s with the token %q: %v, want 401", method, path, token, err)
				}
			}
		}
		if r := c.CtlAs("wrong", "status"); r.Code != 1 || !strings.Contains(r.Stderr, "secrets token create") {
			t.Errorf("ramctrl with a wrong token: %s", r)
		}
	})
	c.Part("a second ramd on the same data directory is rejected", func(t *testing.T) {
		r := c.Ramd("a", "start", "--spec", c.SpecFile("a"), "--node", "a")
		if r.Code != 1 || !strings.Contains(r.Stderr, "already runs on "+c.StateDir("a")) {
			t.Errorf("second ramd: %s", r)
		}
	})
	c.Part("nothing is set up before the first apply", func(t *testing.T) {
		for _, name := range cluster.ThreeNodes.Nodes {
			if _, err := os.Stat(c.DataDir(name)); !errors.Is(err, os.ErrNotExist) {
				t.Errorf("node %s has a data directory: %v", name, err)
			}
		}
	})
	c.Part("a request to a follower is forwarded to the leader", func(t *testing.T) {
		leader := c.Leader()
		follower := slices.DeleteFunc(slices.Clone(cluster.ThreeNodes.Nodes), func(n string) bool { return n == leader })[0]
		c.Await("the follower has the cluster state", func(status.Status) error {
			_, err := c.StatusOf(follower)
			return err
		})
		if r := c.CtlAt([]string{follower}, "apply", c.SpecFile("a"), "--auto-approve"); r.Code != 0 {
			t.Errorf("apply at follower %s: %s", follower, r)
		}
		c.CheckHealthy()
		for _, name := range cluster.ThreeNodes.Nodes {
			c.Until("node "+name+" reports the same as the leader", func() bool {
				s, err := c.StatusOf(name)
				return err == nil && s.Primary != "" && s.Raft.Leader == c.Leader() && cluster.Converged(s) == nil
			})
		}
	})
}

// Other tests cover clusters of one to four nodes.
func TestClusterOfSixNodes(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.Spec{Nodes: []string{"a", "b", "c", "d", "w", "e"}, Witnesses: []string{"w"}})
	s := c.AwaitConverged()
	if diff := cmp.Diff([]string{"a", "b", "c", "d", "w"}, s.Raft.Voters); diff != "" {
		t.Errorf("voters (-want +got):\n%s", diff)
	}
	var roles []string
	for _, n := range s.Nodes {
		roles = append(roles, string(n.Role))
	}
	if got := strings.Join(roles, " "); got != "primary standby standby standby witness standby" {
		t.Errorf("the roles are %s, want a primary, three standbys, a witness and a standby", got)
	}
}

// session is a connection that stays open across ramd failures.
type session struct {
	t     *testing.T
	query func(sql string) (string, error)
	node  string
}

func openSession(t *testing.T, c *cluster.Cluster, node string) session {
	t.Helper()
	conn := c.Connect(node)
	return session{t, func(sql string) (response string, err error) {
		err = conn.QueryRow(t.Context(), sql).Scan(&response)
		return response, err
	}, node}
}

func (s session) checkOpen() {
	s.t.Helper()
	if _, err := s.query("SELECT 'works'"); err != nil {
		s.t.Errorf("the session with PostgreSQL on node %s was closed: %v", s.node, err)
	}
}

// checkServersOutlive stops or kills every ramd with the function end, and starts them again. No server may restart or
// close a session.
func checkServersOutlive(t *testing.T, c *cluster.Cluster, end func(nodes ...string)) {
	t.Helper()
	const started = "SELECT pg_postmaster_start_time()::text"
	before := map[string]string{}
	var sessions []session
	for _, name := range cluster.ThreeNodes.Nodes {
		before[name] = c.Query(name, started)[0]
		sessions = append(sessions, openSession(t, c, name))
	}
	end("a", "b", "c")
	for _, s := range sessions {
		s.checkOpen()
	}
	c.Start("c", "a", "b")
	c.CheckHealthy()
	for _, s := range sessions {
		s.checkOpen()
		if now := c.Query(s.node, started)[0]; now != before[s.node] {
			t.Errorf("PostgreSQL on node %s was restarted: started at %s, now at %s", s.node, before[s.node], now)
		}
	}
}

func TestClusterOutlivesItsDaemons(t *testing.T) {
	t.Parallel()
	c := cluster.NewHealthy(t, cluster.ThreeNodes.WithFailover())

	c.Part("PostgreSQL and its sessions continue when ramd is stopped, and the new ramd reattaches", func(t *testing.T) {
		checkServersOutlive(t, c, c.Stop)
	})
	c.Part("a ramd without a quorum reports it, changes nothing, and keeps a primary whose standbys confirm",
		func(t *testing.T) {
			s := openSession(t, c, "a")
			seq := c.LastEvent()
			c.Stop("a", "b", "c") // the primary keeps running without ramd
			s.checkOpen()
			c.Start("a")
			restarted := time.Now()
			c.Await("node a reports that it has no quorum", func(s status.Status) error {
				if s.Raft.HasQuorum || s.Converged {
					return fmt.Errorf("has_quorum %t, converged %t", s.Raft.HasQuorum, s.Converged)
				}
				return nil
			})
			r := c.TryApply(cluster.Spec{Nodes: cluster.ThreeNodes.Nodes, Parameters: `work_mem = "5MB"`}.String())
			if r.Code != 1 {
				t.Errorf("a change was accepted without a quorum: %s", r)
			}
			if r := c.Ctl("pause"); r.Code != 1 {
				t.Errorf("a pause was accepted without a quorum: %s", r)
			}
			if r := c.Ctl("health"); r.Code != 1 {
				t.Errorf("health without a quorum: %s", r)
			}
			// An event is recorded only after 10 s without a leader, which is longer than the lease.
			time.Sleep(11*time.Second - time.Since(restarted))
			s.checkOpen()
			c.Start("b", "c")
			c.SetSpec(cluster.ThreeNodes.String())
			c.CheckHealthy()
			c.AwaitEvent(seq, "there was no Raft leader from")
			if s, _ := c.Status(); s.Revision != 1 || s.Paused {
				t.Errorf("revision %d, paused %t after the rejected requests", s.Revision, s.Paused)
			}
		})
	for how, damage := range map[string]func(path string) error{
		"lost": os.Remove, "empty": func(path string) error { return os.Truncate(path, 0) },
	} {
		c.Part("ramd re-creates its state files if they are "+how, func(t *testing.T) {
			for _, name := range []string{"b", "a"} { // a standby, and the primary
				c.Stop(name)
				files, err := os.ReadDir(c.StateDir(name))
				if err != nil {
					t.Fatal(err)
				}
				for _, file := range files {
					if file.Type().IsRegular() {
						if err := damage(filepath.Join(c.StateDir(name), file.Name())); err != nil {
							t.Error(err)
						}
					}
				}
				c.Start(name)
				c.CheckHealthy()
				for _, file := range []string{"identity.json", "admin.token"} {
					if info, err := os.Stat(filepath.Join(c.StateDir(name), file)); err != nil || info.Size() == 0 {
						t.Errorf("%s of node %s was not re-created: %v", file, name, err)
					}
				}
			}
		})
	}
	c.Part("ramd stop --postgres stops ramd and PostgreSQL, and both start again", func(t *testing.T) {
		for _, name := range []string{"b", "a"} { // a standby, and the primary
			if r := c.StopPostgres(name); r.Code != 0 || !strings.Contains(r.Stdout, "so has PostgreSQL") {
				t.Errorf("stop --postgres on %s: %s", name, r)
			}
			c.CheckNoProcess(name)
			c.Start(name)
			c.CheckHealthy()
		}
	})
	for _, order := range [][]string{{"a", "b", "c"}, {"c", "b", "a"}, {"b", "c", "a"}} {
		c.Part("after a power failure, the nodes start in the order "+strings.Join(order, " "), func(t *testing.T) {
			c.Write()
			c.KillTree("a", "b", "c")
			for _, name := range order {
				c.Start(name)
				c.Until("ramd of node "+name+" listens for Raft", func() bool {
					conn, err := net.Dial("tcp", c.Host(name)+":7400")
					return err == nil && conn.Close() == nil
				})
			}
			c.CheckHealthy()
		})
	}
	// A killed ramd must return before the lease expires, so this part sets a long lease. It comes last, because a
	// later failover would have to wait for that lease.
	c.Part("PostgreSQL and its sessions continue when ramd is killed, and the new ramd reattaches", func(t *testing.T) {
		longLease := cluster.ThreeNodes
		longLease.Lease = cluster.Timeout
		c.Apply(longLease.String())
		c.CheckHealthy()
		checkServersOutlive(t, c, c.Kill9)
	})
}

func TestClusterRejectsUnreadableState(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Spec{Nodes: []string{"a"}, Cluster: "  replication { sync_standbys = 0 }"}.String())
	c.Start("a")
	c.AwaitFormed()
	c.Stop("a")
	store := filepath.Join(c.StateDir("a"), "raft", "store.json")
	good, err := os.ReadFile(store)
	if err != nil {
		t.Fatal(err)
	}
	for name, broken := range map[string]struct{ text, want string }{
		"a newer format":  {strings.Replace(string(good), `"format":1`, `"format":2`, 1), "newer ramd"},
		"another node":    {strings.Replace(string(good), `"node":"a"`, `"node":"b"`, 1), "another node"},
		"another cluster": {strings.Replace(string(good), `"cluster":"test"`, `"cluster":"prod"`, 1), "another node"},
		"a damaged file":  {"{", "damaged"},
	} {
		c.Part(name, func(t *testing.T) {
			if broken.text == string(good) {
				t.Fatalf("the case does not change %s", good)
			}
			if err := os.WriteFile(store, []byte(broken.text), 0o600); err != nil {
				t.Fatal(err)
			}
			c.Start("a")
			if code := c.AwaitExit("a"); code != 1 {
				t.Errorf("exit code %d, want 1", code)
			}
			if log := c.Log("a"); !strings.Contains(log[strings.LastIndex(strings.TrimSpace(log), "\n")+1:], broken.want) {
				t.Errorf("the last line does not contain %q:\n%s", broken.want, log)
			}
			if got, _ := os.ReadFile(store); string(got) != broken.text {
				t.Errorf("%s was changed to %s", store, got)
			}
		})
	}
	if err := os.WriteFile(store, good, 0o600); err != nil {
		t.Fatal(err)
	}
	c.Start("a")
	c.Apply("")
	c.CheckHealthy()
	c.Part("the only server is restarted after a crash", func(t *testing.T) {
		crashed := c.Postmaster("a")
		config := c.Connect("a").Config()
		if err := syscall.Kill(crashed, syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		c.Until("another postmaster serves a client", func() bool {
			conn, err := pgx.ConnectConfig(t.Context(), config)
			return err == nil && conn.Close(t.Context()) == nil && c.Postmaster("a") != crashed
		})
		c.CheckHealthy()
	})
}
