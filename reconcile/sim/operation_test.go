package sim_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile"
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
		return func(rec *state.Record, _ state.Observed) (state.StateChange, error) {
			return switchover.Start(rec, kind, "", failover.Consent{}), nil
		}
	}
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
				return restore.Start(rec, obs, latest, node, "ann")
			}),
			(*sim.World).IsRestored,
		},
		secrets.Name: {
			running(func(*sim.World) {}, func(rec *state.Record, _ state.Observed) (state.StateChange, error) {
				return secrets.Start(rec, rotated)
			}),
			func(w *sim.World) bool { return slices.Equal(w.Record.AcceptedSecrets(), []state.Secrets{rotated}) },
		},
		switchover.Name:         {running(func(*sim.World) {}, replacing(state.KindSwitchover)), replaced},
		switchover.FailoverName: {running(func(*sim.World) {}, replacing(state.KindFailover)), replaced},
		switchover.ScheduledName: {
			running(func(*sim.World) {}, func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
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

// latest is the source of a restore to the end of the archive, in a cluster whose primary archives its WAL.
var latest = state.RestoreSource{Repository: "main", Backup: "x", ArchivedUpTo: 1}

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
	for _, kind := range reconcile.OperationKinds {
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
		for seed := range seeds(t, 48, 4) {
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
				case op.Outcome != state.OutcomeDone && kind.NeverSuspended: // faults may make a switchover or failover fail
				case op.Outcome != state.OutcomeDone || !c.reached(w):
					t.Errorf("%+v\n%s", op, w.Transcript(150))
				}
			})
		}
	})
}

// Clients commit until the previous primary shuts down, and its archiver runs until the server exits.
func TestARestoreOnAnotherNodeWaitsForThePreviousPrimary(t *testing.T) {
	for seed := range uint64(16) {
		w, lost := sim.New(seed, parse(t, operationSpec)), seed%4 == 0
		running((*sim.World).TakeBackup, func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
			return restore.Start(rec, obs, latest, "b", "ann")
		})(t, w)
		if lost {
			w.InjectFault(sim.HostDies, "a")
		}
		for ticks := 0; !strings.Contains(w.Transcript(100), "b: restore for assignment"); ticks++ {
			if err := w.Run(1, 0); err != nil || ticks == 2000 {
				t.Fatalf("seed %d: the restore has not begun: %v\n%s", seed, err, w.Transcript(100))
			}
		}
		if server := w.Observed().Nodes["a"].Report.Server; !lost && server.State != pg.ServerStopped {
			t.Fatalf("seed %d: the restore began while node a was %s\n%s", seed, server.State, w.Transcript(100))
		}
		if op := ended(t, w, &restore.Kind); op.Outcome != state.OutcomeDone || !w.IsRestored() || (op.Warning != "") != lost {
			t.Fatalf("seed %d: %+v\n%s", seed, op, w.Transcript(100))
		}
		for name, a := range w.Record.Assignments {
			if a.Data.KeepOldCopy {
				t.Errorf("seed %d: node %s would still archive WAL after losing the primary role", seed, name)
			}
		}
	}
}

// A restore that began during a failover cannot be canceled, so another restore must be able to replace it at any point.
func TestARestoreSupersedesOneThatCannotBeCanceled(t *testing.T) {
	restoreOn := func(node string) sim.Starter {
		return func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
			return restore.Start(rec, obs, latest, node, "ann")
		}
	}
	superseded := 0
	for seed := range uint64(24) {
		w, node := sim.New(seed, parse(t, operationSpec)), []string{"a", "b", "c"}[seed%3]
		running((*sim.World).TakeBackup, func(rec *state.Record, _ state.Observed) (state.StateChange, error) {
			return switchover.Start(rec, state.KindFailover, "", failover.Consent{}), nil
		})(t, w)
		if err := w.Operate(restoreOn("b")); err != nil {
			t.Fatal(err)
		}
		w.Rounds(int(seed / 3))
		if _, restoring := restore.InProgress(w.Record); restoring {
			superseded++
		}
		if err := w.Operate(restoreOn(node)); err != nil {
			t.Fatal(err)
		}
		if op := ended(t, w, &restore.Kind); op.Outcome != state.OutcomeDone || w.Record.Primary != node || !w.IsRestored() {
			t.Fatalf("seed %d: %+v\n%s", seed, op, w.Transcript(150))
		}
	}
	if superseded == 0 {
		t.Error("the first restore had always finished")
	}
}

// The cancellation arrives after each event of a restore, so also just after the node has replaced its data.
func TestARestoreCanBeCanceledAtAnyTime(t *testing.T) {
	late := 0
	for seed := range sim.Seeds(t, max(40, seedCount(t, 120, 4))) {
		w, node := sim.New(seed, parse(t, operationSpec)), []string{"a", "b"}[seed%2]
		running((*sim.World).TakeBackup, func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
			return restore.Start(rec, obs, latest, node, "ann")
		})(t, w)
		if err := w.Run(int(seed/2%20), 0); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		accepted := w.Operate(sim.Cancel(restore.Name)) == nil
		if err := w.Run(200, 0); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		op := ended(t, w, &restore.Kind)
		if done := op.Outcome == state.OutcomeDone; done != w.IsRestored() || done && accepted != (op.Warning != "") {
			t.Fatalf("seed %d: %+v\n%s", seed, op, w.Transcript(100))
		}
		if op.Warning != "" {
			late++
		}
	}
	if late == 0 {
		t.Error("no cancellation came too late")
	}
}

// The primary replaces its data while its agent cannot read the data directory, so the leader accepts the cancellation.
func TestTheDataOfACanceledRestoreIsNeverStarted(t *testing.T) {
	unnoticed := 0
	for seed := range uint64(40) {
		w := sim.New(seed, parse(t, operationSpec))
		running((*sim.World).TakeBackup, func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
			return restore.Start(rec, obs, latest, "a", "ann")
		})(t, w)
		run := func(ticks int) {
			if err := w.Run(ticks, 0); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		run(int(seed / 2))
		w.InjectFault(sim.ProbesFail, "a")
		run(50)
		_ = w.Operate(sim.Cancel(restore.Name)) // it is rejected if the leader has seen the restored data
		for ticks := 0; ticks < 50 && w.Record.MinGeneration > 1; ticks++ {
			run(1)
		}
		if seed%2 == 1 { // without a successor, the leader would restart the primary
			w.InjectFault(sim.Isolated, "b")
		}
		w.InjectFault("probes work", "a")
		replaced := strings.Contains(w.Transcript(1000), "a: restored to")
		run(500)
		canceled := ended(t, w, &restore.Kind).Outcome == state.OutcomeCanceled
		if canceled == w.IsRestored() {
			t.Fatalf("seed %d: canceled and restored are both %t\n%s", seed, canceled, w.Transcript(100))
		}
		if canceled && replaced {
			unnoticed++
		}
	}
	if unnoticed == 0 {
		t.Error("the data was never replaced unnoticed")
	}
}

// Only node c has the latest writes of the primary, which is lost just after a restore was canceled.
func TestACanceledRestoreLosesNoAcknowledgedWrite(t *testing.T) {
	for _, node := range []string{"a", "c"} {
		w, desired := sim.New(1, parse(t, operationSpec)), parse(t, operationSpec)
		desired.Replication.OnStandbyLoss = spec.OnStandbyLossDegrade
		accept(t, w, desired)
		converge(t, w)
		w.TakeBackup()
		w.InjectFault(sim.Isolated, "b")
		w.Rounds(3)
		start := func(rec *state.Record, obs state.Observed) (state.StateChange, error) {
			return restore.Start(rec, obs, latest, node, "ann")
		}
		if err := errors.Join(w.Operate(start), w.Operate(sim.Cancel(restore.Name))); err != nil {
			t.Fatal(err)
		}
		for restoring := true; restoring; _, restoring = restore.InProgress(w.Record) {
			if err := w.Run(1, 0); err != nil {
				t.Fatal(err)
			}
		}
		w.InjectFault(sim.HostDies, "a")
		w.InjectFault("server hangs", "c")
		w.InjectFault(sim.NetworkWorks, "b")
		if err := w.Run(1500, 0); err != nil {
			t.Fatal(err)
		}
		if w.Record.Primary == "b" {
			t.Fatalf("node b was chosen without the promise of node c\n%s", w.Transcript(100))
		}
		if op := ended(t, w, &restore.Kind); op.Outcome != state.OutcomeCanceled {
			t.Errorf("%+v\n%s", op, w.Transcript(100))
		}
	}
}
