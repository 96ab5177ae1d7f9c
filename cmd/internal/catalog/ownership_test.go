package catalog_test

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/spec"
)

func dropsWithOwner(t *testing.T, s *server) {
	const absent, owned, passed = `ensure = "absent"`, `owner = "founder"`, `owner = "buyer"`
	s.apply(s.parse(role("founder", "login = true") + role("buyer") + database("closed", owned) +
		database("sold", owned, `schema "Old" { `+owned+` }`, `schema "stock" { `+owned+` }`)))
	s.exec("closed", "SET ROLE founder; CREATE TABLE public.t ()")
	s.exec("sold", `SET ROLE founder; CREATE TABLE "Old".t (id serial); CREATE VIEW stock.v AS TABLE "Old".t;
		CREATE TABLE stock.kept (lost "Old".t); CREATE PUBLICATION news`)
	c := s.parse(role("founder", absent) + role("buyer") + database("closed", absent) + database("sold", passed,
		`schema "Old" { `+absent+` }`, `schema "stock" { `+passed+` }`, `publication "news" { `+absent+` }`))
	contains(t, fmt.Sprint(s.plan(c).Problems), "owns 1 object in database sold")

	s.exec("sold", "ALTER TABLE stock.kept OWNER TO buyer")
	plan := s.plan(c)
	if len(plan.Problems)+len(plan.Conflicts) > 0 {
		t.Errorf("the plan is blocked: %q %v", plan.Problems, plan.Conflicts)
	}
	for _, statement := range plan.Hold([]string{spec.DatabasePath("closed")}, true).Statements {
		if statement.RequireNoObjectsOf != "" || statement.SQL == `DROP ROLE "founder"` {
			t.Errorf("%s does not wait for the held drop of the database", statement.SQL)
		}
	}
	s.applyAsPlanned(c)
	s.wantTrue("sold", "to_regrole('founder') IS NULL", "to_regclass('stock.kept') IS NOT NULL")
}
