package instance_test

import (
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/pg/instance"
	"github.com/ramhq/ram/pg/instance/serverlog"
	"github.com/ramhq/ram/pg/pgtest"
)

// After a power failure, a primary may have WAL that no other server has. It must still be recognized as a former
// primary if it is killed during crash recovery.
func TestWasPrimaryAfterKillDuringRecovery(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	b := pgtest.New(t, "b").MustClone(t, a)
	b.SetUpstream(t, a)
	b.MustStart(t)
	a.SQL(t, "CREATE TABLE public.rows (n int PRIMARY KEY)")
	a.SQL(t, "INSERT INTO public.rows SELECT generate_series(1, 300000)")
	pgtest.WaitFor(t, "the rows on b", func() bool { return b.SQL(t, "SELECT count(*) > 0 FROM public.rows") == "true" })

	for _, server := range []struct {
		*pgtest.Node
		name, state string
		wasPrimary  bool
	}{
		{a, "the primary", "in crash recovery", true},
		{b, "the standby", "in archive recovery", false},
	} {
		crashInRecovery(t, server.Node)
		for range 5 {
			if pgtest.Inspect(t, server.Node).ControlState == server.state {
				break
			}
			server.MustStart(t) // it finished recovery before it was killed, so repeat with more WAL
			server.SQL(t, "INSERT INTO public.rows SELECT max(n) + generate_series(1, 300000) FROM public.rows")
			crashInRecovery(t, server.Node)
		}
		if data := pgtest.Inspect(t, server.Node); data.ControlState != server.state || data.WasPrimary() != server.wasPrimary {
			t.Errorf("%s is %q, and was a primary: %v", server.name, data.ControlState, data.WasPrimary())
		}
	}
}

// crashInRecovery kills a server, and kills it again while it replays its WAL.
func crashInRecovery(t *testing.T, n *pgtest.Node) {
	t.Helper()
	pgtest.Crash(t, n)
	logged := serverlog.Size(sysuser.User{}, n.LogFile())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = n.Process.Start(t.Context(), instance.StartOptions{}) // a standby may accept connections before it is killed
	}()
	pgtest.WaitFor(t, "the server to replay WAL", func() bool {
		return strings.Contains(strings.Join(serverlog.Read(sysuser.User{}, n.LogFile(), logged), "\n"), "redo starts at")
	})
	pgtest.Crash(t, n)
	pgtest.WaitClosed(t, "Start to return", ended)
}
