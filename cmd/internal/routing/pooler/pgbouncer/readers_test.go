package pgbouncer

import (
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/routing/pooling"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

func TestDrainReadersWaitsForRerouting(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a, b := pgtest.Pair(t)
	ensureLogin(t, a)
	s := Settings{
		Config:  pooling.Config{Pooler: spec.NewPooler(), Dir: testenv.TempDir(t), Reads: true},
		Servers: []pooling.Server{{Node: "a", Host: "127.0.0.1", Port: a.Config.Port}, {Node: "b", Host: "127.0.0.1", Port: b.Config.Port}},
		Primary: "a", Readers: pooling.Readers{Standbys: []string{"b"}, MaxLag: pg.GB}, Password: loginPassword,
	}
	p := newProcess(s, io.Discard, zerolog.Nop())
	t.Cleanup(p.close)
	if err := p.apply(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	readAt := func(node string) bool { return p.status(t.Context()).Server == node }
	leave := func() time.Duration {
		began := time.Now()
		pgtest.WaitFor(t, "the standby responds in time", func() bool {
			return b.Clients.DrainReaders(t.Context(), state.PoolerRole) == nil
		})
		return time.Since(began)
	}
	// The pooler reports that readers have left by opening a new session on the standby.
	sessions := "SELECT count(*)::text FROM pg_stat_activity WHERE application_name = 'ramd' AND usename = '" +
		state.PoolerRole + "'"
	pgtest.WaitFor(t, "the pooler reports that readers have left", func() bool {
		pgtest.WaitFor(t, "clients read from the standby", func() bool { return readAt("b") })
		t.Logf("readers left within %s", leave())
		return readAt("a") && b.SQL(t, sessions) != "0"
	})

	pgtest.WaitFor(t, "the readers return", func() bool { return readAt("b") })
	runFakeBouncer(t, p)
	c := listenAsPgBouncer(t, s.Config)
	left := make(chan time.Duration, 1)
	go func() { left <- leave() }()
	pgtest.WaitClosed(t, "PgBouncer is about to load its configuration", c.firstLogin)
	select {
	case took := <-left:
		if took < time.Second {
			t.Errorf("the standby stops after %s, although PgBouncer still routes readers to it", took)
		}
		c.unblock()
	case <-time.After(500 * time.Millisecond):
		c.unblock()
		<-left
	}
	pgtest.WaitFor(t, "clients read from the primary", func() bool { return readAt("a") })
}

// TestFaultsWithoutFailover has the case of a host that is lost.
func TestTheHostOfASlowOrStoppedServerIsNotLost(t *testing.T) {
	server, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	address := netip.MustParseAddrPort(server.Addr().String())
	if isHostLost(t.Context(), address) {
		t.Error("the host of a server that accepts no connection counts as lost")
	}
	server.Close()
	if isHostLost(t.Context(), address) {
		t.Error("the host of a stopped server counts as lost")
	}
}
