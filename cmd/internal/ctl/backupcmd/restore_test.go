package backupcmd

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/cmd/internal/ctl/follow"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/status"
)

// statusIn is how a cluster of a, b and c stands at one look of a restore: in term 4 on
// timeline 2 before it, in term 5 from its beginning on.
func statusIn(term uint64, change func(*status.Status)) status.Status {
	s := status.Status{
		Cluster: "demo", Revision: 3, Term: term, Primary: "a", Timeline: 2,
		Raft: status.RaftStatus{Leader: "c", Voters: []string{"a", "b", "c"}, HasQuorum: true},
		Nodes: []status.NodeStatus{
			{Name: "a", Role: state.RolePrimary, State: status.NodeRunning, Healthy: true, Timeline: 2},
			{Name: "b", Role: state.RoleStandby, State: status.NodeRunning, Healthy: true, Timeline: 2},
			{Name: "c", Role: state.RoleStandby, State: status.NodeRunning, Healthy: true, Timeline: 2},
		},
	}
	change(&s)
	return s
}

func unchanged(*status.Status) {}

// restoringOnA is a cluster whose servers are all stopped, while a does something.
func restoringOnA(doing *state.Activity) func(*status.Status) {
	return func(s *status.Status) {
		for i := range s.Nodes {
			s.Nodes[i] = status.NodeStatus{Name: s.Nodes[i].Name, Role: state.RoleUnknown, State: status.NodeDemoted}
		}
		s.Nodes[0].Activity = doing
	}
}

// restored is a cluster whose primary a runs on timeline 3, and that nodes follow.
func restored(followers ...string) func(*status.Status) {
	return func(s *status.Status) {
		restoringOnA(nil)(s)
		s.Timeline = 3
		s.Nodes[0] = status.NodeStatus{Name: "a", Role: state.RolePrimary, State: status.NodeRunning, Healthy: true, Timeline: 3}
		for i := range s.Nodes {
			for _, name := range followers {
				if s.Nodes[i].Name == name {
					s.Nodes[i] = status.NodeStatus{Name: name, Role: state.RoleStandby, State: status.NodeRunning, Healthy: true, Timeline: 3}
				}
			}
		}
		s.Converged = len(followers) == 2
	}
}

func blockedBy(reason string) func(*status.Status) {
	return func(s *status.Status) {
		restoringOnA(nil)(s)
		s.Blocked = []reconcile.Obstacle{{Node: "a", Reason: reason}}
	}
}

// restoring is a cluster that is restored as the scenes tell; the first is what is seen
// before the restore begins.
func restoring(t *testing.T, scenes ...status.Status) *ctltest.Cluster {
	f := newCluster(t)
	f.On("POST /backup/restore", func(int, *http.Request) (any, error) {
		return api.RestoreAnswer{
			Backup: twoBackups()[1], Target: state.RecoveryTarget{RestorePoint: "before-migration"}, Node: "a",
			Steps: []string{"stop PostgreSQL on a", "restore it"}, DataLoss: "everything after the restore point",
		}, nil
	})
	f.On("GET /status", func(before int, _ *http.Request) (any, error) { return scenes[min(before, len(scenes)-1)], nil })
	return f
}

func TestRestoreShowsPlanAndProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		copying := &state.Activity{Step: state.StepRestore, Done: 400 * pg.MB, Total: 1200 * pg.MB}
		cloning := statusIn(5, restored("b"))
		cloning.Nodes[2].Activity = &state.Activity{Step: state.StepClone, Done: pg.GB, Total: 2 * pg.GB}
		f := restoring(t,
			statusIn(4, unchanged), statusIn(4, unchanged), // a ramd that is behind knows nothing of it yet
			statusIn(5, unchanged), // the old primary is still seen to run
			statusIn(5, restoringOnA(copying)), statusIn(5, restored()), cloning, statusIn(5, restored("b", "c")))
		got := ctltest.Typing(f, "demo\n").Run(context.Background(), "backup", "restore", "--to-point", "before-migration")
		want := `Restore the whole cluster demo
  to          restore point before-migration
  backup      20261122T030000Z-daily in repository main, 1.2 GB, stored as 400 MB (3.0 : 1)
  finished    FINISHED
  verified    never: ramctrl backup verify 20261122T030000Z-daily
  restorable  not known: the WAL in the repository could not be read
  primary     a; the other nodes are copied from it

Steps:
  1. stop PostgreSQL on a
  2. restore it

THIS DATA IS LOST:
  ! everything after the restore point

This replaces the data of the whole cluster. Type its name, demo, to confirm: 
Restoring:
  start node a: restoring
  done  a accepts writes on timeline 3 [0.4s]
  start node b: will follow a, now fenced
  start node c: will follow a, now fenced
  done  b follows a [0.2s]
  done  c follows a [0.4s]
Done: the cluster is restored to restore point before-migration, and node a is its primary on timeline 3, after 1.0s.
`
		lines := strings.Split(got.Stdout, "\n")
		for i, line := range lines {
			if strings.HasPrefix(line, "  finished") {
				lines[i] = "  finished    FINISHED" // depends on today
			}
		}
		if diff := cmp.Diff(want, strings.Join(lines, "\n")); diff != "" || got.Code != 0 || got.Stderr != "" {
			t.Errorf("exit code %d, %s\n%s", got.Code, got.Stderr, diff)
		}
		var sent api.RestoreRequest
		f.Sent("POST /backup/restore", &sent)
		wanted := api.RestoreRequest{Repository: "main", Backup: dailyID, Target: state.RecoveryTarget{RestorePoint: "before-migration"}, Node: "a", By: "ann@desk"}
		if diff := cmp.Diff(wanted, sent); diff != "" || f.Made("POST /backup/restore") != 2 {
			t.Errorf("what was shown is not what was asked for: %s", diff)
		}
	})
}

func TestRestoreNeedsTheNameOfTheCluster(t *testing.T) {
	for _, rule := range []struct {
		name  string
		typed *string
		args  []string
		made  int
		says  string
	}{
		{"no terminal", nil, nil, 1, "there is no terminal to ask for confirmation: add --auto-approve"},
		{"yes is not enough", new("yes\n"), nil, 1, "not confirmed: nothing was changed"},
		{"approved beforehand", nil, []string{"--auto-approve", "--detach"}, 2, "The restore has started. Follow it with: ramctrl status --watch"},
		{"typed", new("demo\n"), []string{"--detach"}, 2, "The restore has started."},
	} {
		t.Run(rule.name, func(t *testing.T) {
			f := restoring(t, statusIn(4, unchanged))
			got := ctltest.Operator{Cluster: f, Answers: rule.typed}.Run(t.Context(), append([]string{"backup", "restore"}, rule.args...)...)
			if f.Made("POST /backup/restore") != rule.made || (got.Code == 0) != (rule.made == 2) || !strings.Contains(got.Stdout+got.Stderr, rule.says) {
				t.Errorf("%+v", got)
			}
		})
	}
}

func TestRestoreRefusesAnUnreachableTargetBeforeItAsks(t *testing.T) {
	f := restoring(t, statusIn(4, unchanged))
	f.Always("POST /backup/restore", nil)
	f.On("POST /backup/restore", func(int, *http.Request) (any, error) {
		return nil, ctltest.Refusal{Status: http.StatusConflict, Message: "LSN 0/9000000 cannot be reached: what can be restored is LSN 0/5000100 to 0/7000000"}
	})
	got := ctltest.Typing(f, "demo\n").Run(t.Context(), "backup", "restore", "--to-lsn", "0/9000000")
	if got.Code != 1 || got.Stdout != "" || !strings.Contains(got.Stderr, "0/5000100 to 0/7000000") || f.Made("POST /backup/restore") != 1 {
		t.Errorf("%+v", got)
	}
}

func TestRestoreOutcomes(t *testing.T) {
	lost := statusIn(5, restored("b"))
	lost.Blocked = []reconcile.Obstacle{{Node: "c", Reason: "ramd on node c does not answer"}}
	for _, rule := range []struct {
		name   string
		scenes []status.Status
		args   []string
		code   int
		// outcome is that of -o json; says is on standard error.
		outcome, says string
	}{
		{"a wrong key is in the way", []status.Status{statusIn(5, blockedBy("node a: the key does not open it"))}, nil, 1, follow.Blocked, "the restore is stuck: node a: the key does not open it\nThe cluster keeps trying. Follow it with: ramctrl status --watch. Abort it with: ramctrl backup restore --abort"},
		{"a trouble that passes", []status.Status{statusIn(5, blockedBy("not yet")), statusIn(5, restoringOnA(nil)), statusIn(5, restored("b", "c"))}, nil, 0, follow.Done, ""},
		{"a lost host is not waited for", []status.Status{lost}, nil, 0, follow.Done, "Not all nodes are back yet: ramd on node c does not answer."},
		{"time is up", []status.Status{statusIn(5, restoringOnA(nil))}, []string{"--timeout", "2s"}, 1, follow.TimedOut, "the restore did not end before --timeout, and continues"},
		{"the old primary is not taken for the restored one", []status.Status{statusIn(5, func(s *status.Status) { s.Converged = true })}, []string{"--timeout", "2s"}, 1, follow.TimedOut, ""},
	} {
		t.Run(rule.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := restoring(t, append([]status.Status{statusIn(4, unchanged)}, rule.scenes...)...)
				got := ctltest.Operator{Cluster: f}.Run(context.Background(), append([]string{"backup", "restore", "--auto-approve", "-o", "json"}, rule.args...)...)
				var result restoreResult
				ctltest.DecodeOnly(t, got.Stdout, &result)
				if got.Code != rule.code || result.Outcome != rule.outcome || result.Primary != "a" || !strings.Contains(got.Stderr, rule.says) {
					t.Errorf("exit code %d, %+v\n%s", got.Code, result, got.Stderr)
				}
			})
		})
	}
}

func TestCtrlCLeavesARestoreRunning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(5*time.Second, cancel)
		f := restoring(t, statusIn(4, unchanged), statusIn(5, restoringOnA(nil)))
		got := ctltest.Operator{Cluster: f}.Run(ctx, "backup", "restore", "--auto-approve")
		want := "ramctrl: stopped following; the restore continues. Follow it with: ramctrl status --watch. Abort it with: ramctrl backup restore --abort\n"
		if got.Code != 1 || got.Stderr != want {
			t.Errorf("exit code %d, %q", got.Code, got.Stderr)
		}
	})
}

func TestRestoreAbort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		again := func(s *status.Status) { s.Converged = true }
		f := restoring(t, statusIn(5, restoringOnA(nil)), statusIn(6, restoringOnA(nil)), statusIn(6, again))
		f.On("POST /backup/restore", func(int, *http.Request) (any, error) { return api.RestoreAnswer{Node: "a"}, nil })
		got := ctltest.Typing(f, "yes\n").Run(context.Background(), "backup", "restore", "--abort")
		var sent api.RestoreRequest
		f.Sent("POST /backup/restore", &sent)
		if got.Code != 0 || !sent.Abort || sent.DryRun || !strings.Contains(got.Stdout, "Done: node a is the primary again") {
			t.Errorf("%+v, asked for %+v", got, sent)
		}
	})
	f := restoring(t, statusIn(4, unchanged))
	f.On("POST /backup/restore", func(int, *http.Request) (any, error) {
		return nil, ctltest.Refusal{Status: http.StatusConflict, Message: "no restore is under way"}
	})
	got := ctltest.Typing(f, "yes\n").Run(t.Context(), "backup", "restore", "--abort")
	if got.Code != 1 || got.Stdout != "" || !strings.Contains(got.Stderr, "no restore is under way") {
		t.Errorf("%+v", got)
	}
}
