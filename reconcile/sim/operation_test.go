package sim_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/failover"
	"github.com/ramhq/ram/reconcile/operation"
	"github.com/ramhq/ram/reconcile/operation/adopt"
	"github.com/ramhq/ram/reconcile/operation/majorupgrade"
	"github.com/ramhq/ram/reconcile/operation/minorupgrade"
	"github.com/ramhq/ram/reconcile/operation/release"
	"github.com/ramhq/ram/reconcile/operation/restore"
	"github.com/ramhq/ram/reconcile/operation/secrets"
	"github.com/ramhq/ram/reconcile/operation/switchover"
	"github.com/ramhq/ram/reconcile/operation/tlsrollout"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// operationCase describes how to run one kind of operation.
type operationCase struct {
	// start brings a new world into the state in which the operation is in progress.
	start func(t *testing.T, w *sim.World)
	// reached reports whether the goal of the operation has been reached.
	reached func(w *sim.World) bool
}

func operationCases() map[state.OperationKind]operationCase {
	rotated := state.Secrets{AdminToken: "admin", PeerToken: "peer", Superuser: "super", Replication: "replication"}
	replacing := func(kind state.FailoverKind) sim.Starter {
		return func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
			return switchover.Start(rec, obs, kind, "", failover.Consent{}), nil
		}
	}
	prewarming := func(w *sim.World) { w.DatabaseSize = 1 << 30 }
	replaced := func(w *sim.World) bool {
		return slices.ContainsFunc(w.Record.Decisions, func(d state.DecisionRecord) bool { return d.Decision.Chosen != "a" })
	}
	return map[state.OperationKind]operationCase{
		minorupgrade.Name: {
			running(func(w *sim.World) { w.InstallRelease() }, func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
				return minorupgrade.Start(rec, minorupgrade.PlanOf(rec, obs), nil)
			}),
			func(w *sim.World) bool { return len(w.OutdatedServers()) == 0 },
		},
		majorupgrade.Name: {
			impliedBy(func(c *spec.Cluster) { c.Postgres.Version, c.Postgres.RollbackWindow = 18, spec.Duration(time.Second) }),
			func(w *sim.World) bool {
				return w.Versions()["a"] == 18 && w.Versions()["b"] == 18 && w.Versions()["c"] == 18
			},
		},
		restore.Name: {
			running((*sim.World).TakeBackup, func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
				node := rec.Spec.Nodes[rec.LastEvent%2].Name
				return restore.Start(rec, obs, restore.Request{Source: backupEnd, Node: node})
			}),
			(*sim.World).IsRestored,
		},
		secrets.Name: {
			running(func(*sim.World) {}, func(rec *state.Record, _ state.Observed) (state.StateChange, error) {
				return secrets.Start(rec, rotated)
			}),
			func(w *sim.World) bool { return slices.Equal(w.Record.AcceptedSecrets(), []state.Secrets{rotated}) },
		},
		switchover.Name:         {running(prewarming, replacing(state.KindSwitchover)), replaced},
		switchover.FailoverName: {running(func(*sim.World) {}, replacing(state.KindFailover)), replaced},
		switchover.ScheduledName: {
			running(prewarming, func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
				return switchover.Schedule(rec, "", obs.Now.Add(100*time.Millisecond), "ann"), nil
			}),
			replaced,
		},
		release.Name: {
			impliedBy(func(c *spec.Cluster) { c.ReleaseTo = spec.ReleaseToService }),
			func(w *sim.World) bool { return w.Unmanaged() == 3 && w.KeptAllWrites() },
		},
		adopt.Name: {
			func(t *testing.T, w *sim.World) {
				w.StartExistingCluster(999)
				w.Rounds(5)
				accept(t, w, parse(t, operationSpec+"; existing=999"))
			},
			func(w *sim.World) bool {
				return w.Unmanaged() == 0 && w.Record.SystemID == 999 && (w.KeptAllWrites() || w.Failovers() > 0)
			},
		},
		tlsrollout.Name: {
			impliedBy(func(c *spec.Cluster) { c.Postgres.TLS = spec.TLSOff }),
			func(w *sim.World) bool { return w.Record.Assignments["c"].TLS == state.TLSOff },
		},
	}
}

const operationSpec = "a b c"

// running returns a start function that calls prepare on a converged cluster and then requests the operation.
func running(prepare func(*sim.World), starter sim.Starter) func(*testing.T, *sim.World) {
	return func(t *testing.T, w *sim.World) {
		accept(t, w, parse(t, operationSpec))
		converge(t, w)
		prepare(w)
		w.Rounds(3)
		if err := w.Operate(starter); err != nil {
			t.Fatal(err)
		}
	}
}

// impliedBy returns a start function for an operation that is implied by a spec change.
func impliedBy(change func(*spec.Cluster)) func(*testing.T, *sim.World) {
	return func(t *testing.T, w *sim.World) {
		accept(t, w, parse(t, operationSpec))
		converge(t, w)
		next := parse(t, operationSpec)
		change(next)
		accept(t, w, next)
		w.Rounds(1)
	}
}

// forOperations runs a test for every kind of operation, and fails for a kind without a case.
func forOperations(t *testing.T, test func(*testing.T, *operation.Kind, operationCase)) {
	for _, kind := range planner.OperationKinds {
		t.Run(string(kind.Name), func(t *testing.T) {
			t.Parallel()
			c, found := operationCases()[kind.Name]
			if !found {
				t.Fatal("add the kind to operationCases")
			}
			test(t, kind, c)
		})
	}
}

// ended recovers the cluster and returns the latest operation of a kind, which must have finished.
func ended(t *testing.T, w *sim.World, kind *operation.Kind) state.Operation {
	t.Helper()
	if kind.Name == majorupgrade.Name {
		awaitUpgrade(t, w)
	}
	if err := errors.Join(w.Recover(convergeTicks), w.CheckReplay()); err != nil {
		t.Fatal(err)
	}
	for _, op := range slices.Backward(w.Record.Operations) {
		if op.Kind == kind.Name && !op.InProgress() {
			if !slices.Contains(kind.Phases, op.Phase) {
				t.Errorf("phase %+v is not in the table", op.Phase)
			}
			return op
		}
	}
	t.Fatalf("no %s has ended\n%s", kind.Name, w.Transcript(100))
	return state.Operation{}
}

func TestEveryOperationReachesItsGoal(t *testing.T) {
	forOperations(t, func(t *testing.T, kind *operation.Kind, c operationCase) {
		w := sim.New(1, parse(t, operationSpec))
		c.start(t, w)
		if c.reached(w) {
			t.Fatal("the goal is reached at the start")
		}
		if op := ended(t, w, kind); op.Outcome != state.OutcomeDone || !c.reached(w) {
			t.Errorf("%+v\n%s", op, w.Transcript(100))
		}
	})
}

// Hosts, daemons, servers, the network and the leader fail while the operation runs. In every third seed, an operator
// tries to cancel it.
func TestEveryOperationSurvivesFaults(t *testing.T) {
	forOperations(t, func(t *testing.T, kind *operation.Kind, c operationCase) {
		for seed := range seeds(t, 20, 4) {
			t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
				w := sim.New(seed, parse(t, operationSpec))
				c.start(t, w)
				w.OnlyFaults(sim.HostDies, sim.HostStarts, sim.RamdDies, sim.RamdStarts, sim.ServerDies, sim.LeaderMoves,
					sim.Isolated, sim.NetworkWorks, sim.MessagesLost)
				if err := w.Run(int(seed%16), 60); err != nil {
					t.Fatal(err)
				}
				if seed%3 == 0 {
					t.Log("cancel:", w.Operate(sim.Cancel(kind.Name)))
				}
				if err := w.Run(400, 40); err != nil {
					t.Fatal(err)
				}
				switch op := ended(t, w, kind); {
				case op.Outcome == state.OutcomeCanceled && seed%3 == 0:
				case op.Outcome != state.OutcomeDone && kind.NeverSuspended && kind != &restore.Kind:
					// faults may make a switchover or a failover fail
				case op.Outcome != state.OutcomeDone || !c.reached(w):
					t.Errorf("%+v\n%s", op, w.Transcript(150))
				}
			})
		}
	})
}
