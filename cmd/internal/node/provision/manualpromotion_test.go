package provision

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/reconcile/state"
)

// Node a, the primary of term 2, returns. It receives its assignment before the Raft log.
func TestKeepWALReasonUsesLatestFailover(t *testing.T) {
	quorum := []state.SyncSet{{K: 1, Members: []string{"b", "c"}}}
	chosen := func(old, next string, acceptLoss bool) state.DecisionRecord {
		return state.DecisionRecord{
			Input:    state.FailoverInput{OldPrimary: state.OldPrimary{Node: old}, SyncSets: quorum, AcceptLoss: acceptLoss},
			Decision: state.Decision{Chosen: next},
		}
	}
	earlier := []state.DecisionRecord{chosen("a", "b", false), chosen("b", "a", false)}
	record := func(term, serial uint64, decisions ...state.DecisionRecord) *state.Record {
		return &state.Record{Term: term, Assignments: map[string]state.Assignment{"a": {Serial: serial}}, Decisions: append(earlier[:2:2], decisions...)}
	}
	before, during := record(2, 7), record(3, 8)
	const kept = "node b lacks these transactions"
	for _, c := range []struct {
		rule        string
		first, then *state.Record
		want        string
	}{
		{"not kept after a failover with a sync quorum", before, record(3, 9, chosen("a", "b", false)), ""},
		{"kept if an operator accepted data loss", during, record(3, 9, chosen("a", "b", true)), kept},
		{"kept if the Raft log does not arrive", during, during, kept},
	} {
		t.Run(c.rule, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				started := time.Now()
				m := &Provisioner{env: local.Environment{Node: "a", Repositories: repositories.New(func() *state.Record {
					if time.Since(started) < time.Second {
						return c.first
					}
					return c.then
				}, "")}}
				a := state.Assignment{
					Term: 3, Serial: 9,
					Duty: state.Follow{Upstream: &state.Upstream{Node: "b"}}.Duty(),
				}
				if got := m.keepWALReason(t.Context(), a); got != c.want {
					t.Errorf("the reason to keep WAL is %q, want %q", got, c.want)
				}
			})
		})
	}
}
