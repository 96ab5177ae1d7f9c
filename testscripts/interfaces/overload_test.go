package interfaces

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// It does not run in parallel with the other tests of its package, because it occupies the processors.
func TestStatusNamesTheStatementThatHasLostItsIndex(t *testing.T) {
	testenv.Nightly(t)
	s := cluster.Spec{
		Nodes: []string{"a"}, Postgres: "resources { cpus = 1 }\n",
	}
	c := cluster.New(t, s.String())
	c.Start("a")
	c.Apply("")
	c.AwaitConverged()
	viewer := c.CreateToken("create", "dashboard", "--role", "viewer")
	c.Exec("a", "CREATE UNLOGGED TABLE public.users AS SELECT i::text AS email FROM generate_series(1, 300000) i")
	c.Exec("a", "CREATE INDEX by_email ON public.users (md5(email))")

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for range 4 {
		conn := c.Connect("a").PgConn()
		clients.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				query := fmt.Sprintf("SELECT * FROM public.users WHERE md5(email) = '%s%d' -- %[1]s", planted, i)
				if err := conn.Exec(t.Context(), query).Close(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	c.Exec("a", "DROP INDEX public.by_email")

	const statement = "SELECT * FROM public.users WHERE md5(email) = ?"
	awaitCondition(c, "a", "overloaded", "the top wait event is", statement)
	stop()
	checkShown := func(args ...string) {
		t.Helper()
		r := c.CtlAs(viewer, args...)
		t.Log(r.Stdout)
		cluster.CheckContains(t, strings.Join(strings.Fields(r.Stdout), " "), "overloaded", statement)
		if strings.Contains(r.Stdout, planted) {
			t.Errorf("a viewer sees a literal: %s", r)
		}
	}
	checkShown("status")
	c.AwaitEvent(0, "overloaded")
	checkShown("events")

	c.Kill9("a")
	c.Start("a")
	c.AwaitConverged()
	checkShown("sessions", "--since", "1h")
}
