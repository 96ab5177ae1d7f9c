package standby_test

import (
	"strconv"
	"testing"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/standby"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestImpostorSourceGetsNoPassword(t *testing.T) {
	n := pgtest.StartPrimary(t)
	system := pgtest.Inspect(t, n).SystemID
	port := pgtest.FreePort(t)
	impostor, _ := pgtest.Impersonate(t, "127.0.0.1:"+strconv.Itoa(port))
	source := pg.NodeConninfo("127.0.0.1", port, pg.Superuser)
	clone := pgtest.New(t, "b").Clone(t.Context(),
		standby.CloneOptions{Generation: 2, SystemID: system, Source: source, Password: "secret"})
	n.MustStop(t)
	rewind := n.Rewind(t.Context(), standby.RewindOptions{Generation: 1, Term: 2, Source: source, Password: "secret"})
	connected, reported := impostor.Clients()
	if clone == nil || rewind == nil || len(connected) == 0 || len(reported) > 0 {
		t.Errorf("connected: %v, sent the password: %v; %v; %v", connected, reported, clone, rewind)
	}
}
