package derived_test

import (
	"testing"

	"github.com/ramhq/ram/pg/instance/derived"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestAScanRejectsWhatWouldRunAsTheSuperuser(t *testing.T) {
	t.Parallel()
	conn := connect(t, pgtest.StartPrimaryOf(t, 18))
	run := func(statements string) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), statements); err != nil {
			t.Fatal(err)
		}
	}
	run("CREATE ROLE app; CREATE TABLE public.items AS SELECT 1 AS n; ALTER TABLE public.items OWNER TO app")
	var oid uint32
	if err := conn.QueryRow(t.Context(), "SELECT 'public.items'::regclass::oid").Scan(&oid); err != nil {
		t.Fatal(err)
	}
	scan := func() error { return derived.BeginScan(t.Context(), conn, "public.items", oid, "app") }
	if err := scan(); err != nil {
		t.Fatal(err)
	}

	// This stands for a function that one of the table's functions has created while the query was planned.
	run("CREATE FUNCTION pg_temp.planted() RETURNS int SECURITY DEFINER LANGUAGE sql AS 'SELECT 1'")
	pgtest.WantError(t, scan(), nil, "has changed the session")
	run("DROP FUNCTION pg_temp.planted")

	run("ALTER TABLE public.items RENAME TO moved; CREATE VIEW public.items AS SELECT ctid, n FROM public.moved")
	pgtest.WantError(t, scan(), nil, "renamed or replaced")
}
