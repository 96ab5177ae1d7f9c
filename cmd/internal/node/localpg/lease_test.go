package localpg

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/repositories"
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestTimeSpentWaitingCountsAgainstTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Manager{Server: &Server{}, Lease: &Lease{}}
		expires := time.Now().Add(time.Second)
		time.Sleep(900 * time.Millisecond) // a slow disk or another action delayed the renewal
		if err := m.RenewLease(t.Context(), 3, expires); err != nil {
			t.Fatal(err)
		}
		if remaining, err := m.Lease.remaining(3); remaining != 100*time.Millisecond || err != nil {
			t.Errorf("%s of the lease remain, %v; want 100ms", remaining, err)
		}
		if _, err := m.Lease.remaining(4); err == nil {
			t.Error("the lease of term 3 counts for term 4")
		}
		time.Sleep(100 * time.Millisecond)
		if _, err := m.Lease.remaining(3); err == nil {
			t.Error("a server could start with an expired lease")
		}
	})
}

func TestOnlySignificantLeaseChangesAreSentToTheGuard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		known := lease{3, time.Now().Add(5 * time.Second)}
		time.Sleep(time.Second)
		for _, test := range []struct {
			name  string
			newer lease
			want  bool
		}{
			{"one heartbeat later", lease{3, known.expires.Add(250 * time.Millisecond)}, false},
			{"a second later", lease{3, known.expires.Add(time.Second)}, true},
			{"another term", lease{4, known.expires.Add(250 * time.Millisecond)}, true},
			{"a shorter lease", lease{3, known.expires.Add(-time.Millisecond)}, true},
		} {
			if got := known.worthReplacingBy(test.newer); got != test.want {
				t.Errorf("%s: sent to the guard: %t, want %t", test.name, got, test.want)
			}
		}
		time.Sleep(5 * time.Second)
		if !known.worthReplacingBy(lease{3, known.expires.Add(time.Millisecond)}) || !(lease{}).worthReplacingBy(lease{0, time.Now()}) {
			t.Error("a lease is not sent to a guard that has no valid one")
		}
	})
}

func TestHoldExemptsStandbyAddresses(t *testing.T) {
	rec := &state.Record{Spec: &spec.Cluster{Nodes: []spec.Node{{Name: "a", Host: "10.0.0.1"}, {Name: "b", Host: "10.0.0.2"}}}}
	m := &clientHolder{}
	m.repositories = repositories.New(func() *state.Record { return rec }, t.TempDir())
	m.recordSenderAddrs([]pg.WALSender{
		{Application: pg.ApplicationName("b"), ClientAddr: "192.168.0.2"},
		{Application: "barman", ClientAddr: "192.168.0.9"},
	})
	m.recordSenderAddrs(nil) // the server has stopped
	if got, want := fmt.Sprint(m.hold(t.Context()).Except), "[10.0.0.1 192.168.0.2 10.0.0.2]"; got != want {
		t.Errorf("exempt addresses are %s, want %s", got, want)
	}
}
