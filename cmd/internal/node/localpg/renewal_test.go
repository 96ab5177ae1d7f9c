package localpg

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/reconcile/failover/liveness"
)

func TestTimeSpentWaitingCountsAgainstTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Manager{Server: &local.Server{}, Lease: &local.Lease{}}
		expires := time.Now().Add(time.Second)
		time.Sleep(900 * time.Millisecond) // a slow disk or another action delayed the renewal
		if err := m.RenewLease(t.Context(), liveness.Lease{Term: 3, Until: expires}); err != nil {
			t.Fatal(err)
		}
		if remaining, err := m.Lease.RemainingFor(3); remaining != 100*time.Millisecond || err != nil {
			t.Errorf("%s of the lease remain, %v; want 100ms", remaining, err)
		}
		if _, err := m.Lease.RemainingFor(4); err == nil {
			t.Error("the lease of term 3 counts for term 4")
		}
		time.Sleep(100 * time.Millisecond)
		if _, err := m.Lease.RemainingFor(3); err == nil {
			t.Error("a server could start with an expired lease")
		}
	})
}
