package sim_test

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/sim"
)

// Commits, force-pushes, approvals, suspensions and overrides arrive while leaders crash, are partitioned and are
// replaced.
func TestGitSourceKeepsItsRulesWhileLeadersChange(t *testing.T) {
	revisions := 0
	for seed := range seeds(t, 24, 4) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			c := reconciletest.MustSpec(t, "a b c")
			w := sim.New(seed, c)
			accept(t, w, c)
			converge(t, w)
			w.OnlyFaults(sim.LeaderMoves, sim.RamdDies, sim.RamdStarts, sim.Isolated, sim.NetworkWorks, sim.MessagesLost)
			if err := w.FollowGit(); err != nil {
				t.Fatal(err)
			}
			if err := w.Run(2000, 40); err != nil {
				t.Fatal(err)
			}
			if err := w.SyncGit(maxRounds); err != nil {
				t.Fatal(err)
			}
			converge(t, w)
			n, err := w.CheckGit()
			if err != nil {
				t.Fatal(err)
			}
			revisions += n
		})
	}
	if t.Logf("%d revisions came from commits", revisions); revisions == 0 {
		t.Error("no commit was applied")
	}
}
