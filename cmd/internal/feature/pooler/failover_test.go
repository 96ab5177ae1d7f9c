package pooler

import (
	"database/sql"
	"fmt"
	"maps"
	"testing"

	_ "github.com/lib/pq"

	"github.com/ramhq/ram/pg/pgtest"
)

// The old primary neither responds nor closes its connections, as if its host were lost.
func TestLibPQDoesNotRepeatAStatementOfALostPrimary(t *testing.T) {
	h := newHost(t)
	h.server.SQL(t, "CREATE TABLE public.sales (n int)")
	h.server.SQL(t, "GRANT ALL ON public.sales TO app")
	next := h.server.StartStandby(t, "b")
	h.server.SQL(t, "ALTER SYSTEM SET synchronous_standby_names = 'absent'")
	h.reloadServer("synchronous_standby_names", "absent")
	db, err := sql.Open("postgres", fmt.Sprintf(
		"host=127.0.0.1 port=%d user=app password=secret dbname=postgres sslmode=disable binary_parameters=yes", h.pooler.Port))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	inserted := make(chan error, 1)
	go func() {
		_, err := db.Exec("INSERT INTO public.sales VALUES ($1)", 1)
		inserted <- err
	}()
	const count = "SELECT count(*) FROM public.sales"
	pgtest.WaitFor(t, "the standby has the commit", func() bool { return next.SQL(t, count) == "1" })

	next.SQL(t, "SELECT pg_promote()::text")
	rec := *h.rec.Load()
	promoted := rec.Assignments["a"]
	promoted.Server.Port = next.Config.Port
	rec.Assignments = maps.Clone(rec.Assignments)
	rec.Assignments["b"] = promoted
	rec.Primary = "b"
	h.rec.Store(&rec)
	if err := <-inserted; err == nil {
		t.Error("the statement has succeeded, although its outcome is unknown")
	}
	if rows := next.SQL(t, count); rows != "1" {
		t.Errorf("the row exists %s times", rows)
	}
}
