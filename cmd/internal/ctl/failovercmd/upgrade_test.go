package failovercmd

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
)

// upgradable is a cluster with the primary a and other nodes, on which a new release was installed. It does what it is asked
// for at once.
type upgradable struct {
	*ctltest.Cluster
	status status.Status
	// nodesToRestart are those for which a restart should be asked.
	nodesToRestart []string
}

func newUpgradable(t *testing.T, standbys ...string) *upgradable {
	u := &upgradable{Cluster: newCluster(t), nodesToRestart: standbys, status: status.Status{
		Cluster: "demo", Term: 4, Primary: "a", Raft: status.RaftStatus{Leader: "a", HasQuorum: true},
		Nodes: []status.NodeStatus{{Name: "a", Role: state.RolePrimary, State: status.NodeRunning, Healthy: true}},
	}}
	for _, name := range standbys {
		u.status.Nodes = append(u.status.Nodes, status.NodeStatus{Name: name, Role: state.RoleStandby, State: status.NodeRunning, Healthy: true})
	}
	for i := range u.status.Nodes {
		u.status.Nodes[i].Programs = &pg.Programs{Running: "15.17", Installed: "15.18", Replaced: []string{"postgres"}}
	}
	u.On("GET /status", func(int, *http.Request) (any, error) { return u.status, nil })
	u.On("POST /restart", func(int, *http.Request) (any, error) {
		u.restart(u.nodesToRestart...)
		return api.RunStarted{Run: 7}, nil
	})
	u.Always("GET /runs/7", ctltest.Run7(state.RunDone, state.StepDone))
	u.Always("GET /preflight/switchover", failover.Preview{Kind: state.KindSwitchover, Term: 4, Primary: "a", To: "b", Clients: "clients of the poolers wait"})
	u.On("POST /switchover", func(int, *http.Request) (any, error) {
		u.restart("a")
		u.status.Primary, u.status.Term = "b", 5
		u.status.Nodes[0].Role, u.status.Nodes[1].Role = state.RoleStandby, state.RolePrimary
		return api.FailoverAnswer{Term: 5, OldPrimary: "a", Target: "b"}, nil
	})
	u.Always("GET /decisions/latest", state.DecisionRecord{Decision: state.Decision{Term: 5, Chosen: "b"}})
	return u
}

func (u *upgradable) restart(nodes ...string) {
	for i, n := range u.status.Nodes {
		if slices.Contains(nodes, n.Name) {
			u.status.Nodes[i].Programs = &pg.Programs{Running: "15.18", Installed: "15.18"}
		}
	}
}

// changes are the requests that changed something.
func (u *upgradable) changes() string {
	return strings.Join(slices.DeleteFunc(u.Calls(), func(call string) bool { return strings.HasPrefix(call, "GET") }), ", ")
}

func TestUpgradeRestartsStandbysBeforeItReplacesThePrimary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUpgradable(t, "b", "c")
		got := ctltest.Typing(u.Cluster, "yes\n").Run(context.Background(), "upgrade", "--minor")
		shown, _, _ := strings.Cut(got.Stdout, "Run 7:")
		want := `Minor upgrade of cluster demo:

  NODE  ROLE     RUNS   INSTALLED  REPLACED FILES
  a     primary  15.17  15.18      postgres
  b     standby  15.17  15.18      postgres
  c     standby  15.17  15.18      postgres

Steps, one after the other:

  1. restart PostgreSQL on b
  2. restart PostgreSQL on c
  3. switch over from a to b, or to a standby that is further then; a then starts with the installed programs, as a standby

Clients during the switchover: clients of the poolers wait.

Upgrade now?
Type yes to confirm: 
`
		if diff := cmp.Diff(want, shown); diff != "" {
			t.Error(diff)
		}
		if got.Code != 0 || !strings.Contains(got.Stdout, "every server runs what is installed") || u.changes() != "POST /restart, POST /switchover" {
			t.Errorf("exit code %d after %s: %s%s", got.Code, u.changes(), got.Stdout, got.Stderr)
		}
	})
}

func TestUpgradeDoesOnlyWhatIsLeft(t *testing.T) {
	for _, c := range []struct {
		name, nodes, restarted, want, says string
	}{
		{"nothing", "b c", "a b c", "", "Nothing to do"},
		{"the standbys are done", "b c", "b c", "POST /switchover", "Upgraded in"},
		{"the primary is done", "b c", "a", "POST /restart", "Upgraded in"},
		{"one server restarts in place", "", "", "POST /restart", "Upgraded in"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := newUpgradable(t, strings.Fields(c.nodes)...)
				u.restart(strings.Fields(c.restarted)...)
				if c.nodes == "" {
					u.nodesToRestart = []string{"a"}
				}
				got := ctltest.Operator{Cluster: u.Cluster}.Run(context.Background(), "upgrade", "--minor", "--auto-approve")
				if got.Code != 0 || u.changes() != c.want || !strings.Contains(got.Stdout, c.says) {
					t.Errorf("exit code %d after %q: %s%s", got.Code, u.changes(), got.Stdout, got.Stderr)
				}
				if c.want != "POST /restart" {
					return
				}
				var asked api.NodesRequest
				u.Sent("POST /restart", &asked)
				if !slices.Equal(asked.Nodes, u.nodesToRestart) {
					t.Errorf("asked for a restart of %s", asked.Nodes)
				}
			})
		})
	}
}

func TestUpgradeChangesNothing(t *testing.T) {
	for _, c := range []struct {
		name, says string
		prepare    func(*upgradable)
	}{
		{"when hosts have different releases", "different releases of PostgreSQL are installed: 15.17 on c, 15.18 on a, b", func(u *upgradable) {
			u.status.Nodes[2].Programs = &pg.Programs{Running: "15.17", Installed: "15.17"}
		}},
		{"when no standby can take over", "b is too far behind", func(u *upgradable) {
			u.Always("GET /preflight/switchover", failover.Preview{Kind: state.KindSwitchover, Refusals: []string{"b is too far behind"}})
		}},
		{"when an older ramd does not know what is installed", "upgrade its ramd first", func(u *upgradable) { u.status.Nodes[1].Programs = nil }},
		{"when a standby is lost", "the ramd of node c does not answer", func(u *upgradable) {
			u.status.Nodes[2] = status.NodeStatus{Name: "c", Role: state.RoleUnknown, State: status.NodeUnreachable}
		}},
		{"when the programs were removed", "install them again", func(u *upgradable) { u.status.Nodes[1].Programs.Installed = "" }},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := newUpgradable(t, "b", "c")
				c.prepare(u)
				got := ctltest.Operator{Cluster: u.Cluster}.Run(context.Background(), "upgrade", "--minor", "--auto-approve", "-o", "json")
				var result upgradeResult
				ctltest.DecodeOnly(t, got.Stdout, &result)
				if got.Code != 1 || u.changes() != "" || result.Outcome != "refused" || !strings.Contains(result.Reason, c.says) || !strings.Contains(got.Stderr, c.says) {
					t.Errorf("exit code %d after %q: %s%s", got.Code, u.changes(), got.Stdout, got.Stderr)
				}
			})
		})
	}
}

func TestUpgradeNoticesPackagesThatWereJustInstalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUpgradable(t, "b", "c")
		replaced := u.status.Nodes[0].Programs
		for i := range u.status.Nodes { // one node after the other compares the files
			u.status.Nodes[i].Programs = &pg.Programs{Running: "15.17", Installed: "15.17"}
		}
		began := time.Now()
		u.On("GET /status", func(int, *http.Request) (any, error) {
			for i, n := range u.status.Nodes {
				if n.Programs.Installed == "15.17" && time.Since(began) > time.Duration(i+1)*3*time.Second {
					u.status.Nodes[i].Programs = replaced
				}
			}
			return u.status, nil
		})
		got := ctltest.Operator{Cluster: u.Cluster}.Run(context.Background(), "upgrade", "--minor", "--auto-approve")
		if got.Code != 0 || u.changes() != "POST /restart, POST /switchover" {
			t.Errorf("exit code %d after %q: %s%s", got.Code, u.changes(), got.Stdout, got.Stderr)
		}
	})
}

func TestUpgradeFailsWithoutARaftLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUpgradable(t, "b", "c")
		u.restart("a", "b", "c")
		u.status.Raft = status.RaftStatus{}
		got := ctltest.Operator{Cluster: u.Cluster}.Run(context.Background(), "upgrade", "--minor", "--auto-approve")
		if got.Code != 1 || !strings.Contains(got.Stderr, "there is no Raft leader") || strings.Contains(got.Stdout, "Nothing to do") {
			t.Errorf("exit code %d: %s%s", got.Code, got.Stdout, got.Stderr)
		}
	})
}

func TestUpgradeDoesOnlyWhatWasConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUpgradable(t, "b", "c")
		u.On("GET /preflight/switchover", func(int, *http.Request) (any, error) { // b becomes the primary after the plan was made
			u.status.Primary, u.status.Term = "b", 5
			u.status.Nodes[0].Role, u.status.Nodes[1].Role = state.RoleStandby, state.RolePrimary
			return failover.Preview{Kind: state.KindSwitchover, Term: 4, Primary: "a", To: "b"}, nil
		})
		got := ctltest.Typing(u.Cluster, "yes\n").Run(context.Background(), "upgrade", "--minor")
		if got.Code != 1 || u.changes() != "" || !strings.Contains(got.Stderr, "the cluster has changed since the steps were shown") {
			t.Errorf("exit code %d after %q: %s%s", got.Code, u.changes(), got.Stdout, got.Stderr)
		}
	})
}

func TestUpgradeSaysWhenARestartHasNotHelped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUpgradable(t, "b", "c")
		u.Always("POST /restart", api.RunStarted{Run: 7})
		got := ctltest.Operator{Cluster: u.Cluster}.Run(context.Background(), "upgrade", "--minor", "--auto-approve")
		if got.Code != 1 || u.changes() != "POST /restart" || !strings.Contains(got.Stderr, "PostgreSQL still uses files that were replaced, on b c a") {
			t.Errorf("exit code %d after %q: %s", got.Code, u.changes(), got.Stderr)
		}
	})
}
