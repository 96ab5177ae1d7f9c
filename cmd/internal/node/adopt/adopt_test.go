package adopt

import (
	"testing"

	"github.com/ramhq/ram/reconcile/state"
)

func TestFailedAdoptionIsRetriedInALaterRun(t *testing.T) {
	const reason = "no memory"
	for _, c := range []struct {
		name       string
		original   Original
		assignedIn uint64
		want       string
	}{
		{"no retry with the assignment that failed", Original{Failed: reason, RolledBack: true, Run: 3}, 3, reason},
		{"a retry with the assignment of a later run", Original{Failed: reason, RolledBack: true, Run: 3}, 4, ""},
		{"no retry before the rollback is complete", Original{Failed: reason, Run: 3}, 4, reason},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got, _ := c.original.failureFor(state.Adoption{Run: c.assignedIn}); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}
