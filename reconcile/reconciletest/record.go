package reconciletest

import (
	"encoding/json"
	"maps"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Apply returns the cluster state after cmd. It fails the test if cmd is rejected.
func Apply(t *testing.T, rec *state.Record, cmd state.Command) *state.Record {
	t.Helper()
	next, err := state.Transition(rec, cmd)
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// PauseRecord pauses the cluster on behalf of the operator "ann".
func PauseRecord(rec *state.Record) { rec.Pause = &state.Pause{By: "ann"} }

// WithoutSyncQuorum removes the sync sets, so that commits wait for no standby.
func WithoutSyncQuorum(rec *state.Record) { rec.Sync = state.SyncState{} }

// AllowDegraded sets on_standby_loss to degrade and removes the sync sets.
func AllowDegraded(rec *state.Record) {
	c := *rec.Spec
	c.Replication.OnStandbyLoss = spec.OnStandbyLossDegrade
	rec.Spec = &c
	WithoutSyncQuorum(rec)
}

// BeginFailover begins a failover from node a.
func BeginFailover(rec *state.Record) {
	rec.Term, rec.Primary = rec.Term+1, ""
	rec.Failover = &state.Failover{Kind: state.KindFailover, Phase: state.PhaseChoose, OldPrimary: "a"}
}

// JSON returns the JSON form of v.
func JSON(t *testing.T, v any) string {
	t.Helper()
	b, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// WantRejected checks that cmd is rejected with an error that contains the substring because, and that rec is unchanged.
func WantRejected(t *testing.T, rec *state.Record, cmd state.Command, because string) {
	t.Helper()
	before := JSON(t, rec)
	next, err := state.Transition(rec, cmd)
	if err == nil || !strings.Contains(err.Error(), because) {
		t.Errorf("got %v, want an error that contains %q", err, because)
	}
	if next != rec || JSON(t, rec) != before {
		t.Errorf("a rejected command changed the cluster state")
	}
}

// WithRestart returns a copy of rec in which the latest assignment of node requests a restart.
func WithRestart(rec *state.Record, node string) *state.Record {
	next, a := *rec, rec.Assignments[node]
	a.Serial++
	a.Restart = a.Serial
	next.Assignments = maps.Clone(rec.Assignments)
	next.Assignments[node] = a
	return &next
}

// SendersFor returns the WAL senders of a primary to which all other nodes are connected.
func SendersFor(rec *state.Record) (senders []pg.WALSender) {
	for _, n := range rec.Spec.Nodes {
		if n.Name != rec.Primary {
			senders = append(senders, pg.WALSender{Application: pg.ApplicationName(n.Name), State: "streaming"})
		}
	}
	return senders
}
