package catalog_test

import (
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/spec"
)

func effectsOfFirstBlocks(t *testing.T, s *server) {
	s.node.SQL(t, `DO $$ BEGIN CREATE ROLE fb_staff; CREATE ROLE fb_team; CREATE ROLE fb_dba SUPERUSER;
		CREATE ROLE fb_app LOGIN CREATEDB IN ROLE fb_staff; ALTER ROLE fb_app SET search_path = sales;
		CREATE ROLE fb_guest LOGIN IN ROLE fb_team; CREATE ROLE fb_feed LOGIN REPLICATION IN ROLE pg_signal_backend; END $$`)
	s.node.SQL(t, "CREATE DATABASE fb OWNER fb_app")
	defer s.node.SQL(t, "DROP ROLE fb_staff, fb_team, fb_dba, fb_app, fb_guest, fb_feed")
	defer s.node.SQL(t, "DROP DATABASE fb WITH (FORCE)")
	applied := s.parse("")
	for blocks, want := range map[string][]string{
		`role "fb_app" { login = true }`: {
			"takes away from role fb_app: CREATEDB",
			"revokes or restricts the membership of role fb_app in fb_staff",
		},
		role("fb_app", "login = true", "createdb = true", `member_of = ["fb_staff"]`,
			`parameters = { search_path = "public" }`) + role("fb_staff"): {
			"takes a schema out of the search_path of the clients of role fb_app",
		},
		`role "fb_team" { member_of = ["postgres"] }`: {
			"lets role fb_team become a superuser", "lets role fb_guest become a superuser",
		},
		`database "fb" { owner = "postgres" }`: {"takes database fb away from its present owner"},
		// These describe the objects as they are.
		`role "fb_dba" { superuser = true }`: nil,
		"role \"fb_feed\" {\nlogin = true\nreplication = true\nmember_of = [\"pg_signal_backend\"]\n}": nil,
		`database "fb" {}`: nil,
	} {
		next := s.parse(blocks)
		var got []string
		for _, e := range impact.OfCatalog(applied, next, new(s.plan(next).Logins(applied))) {
			got = append(got, e.Text)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", blocks, diff)
		}
	}
}

func effectsWithDrift(t *testing.T, s *server) {
	s.node.SQL(t, "DO $$ BEGIN CREATE ROLE dr_team; CREATE ROLE dr_app LOGIN CREATEDB IN ROLE dr_team; END $$")
	defer s.node.SQL(t, "DROP ROLE dr_team, dr_app")
	const app = "role \"dr_app\" {\nlogin = true\n%s\n}\n"
	applied := s.parse(fmt.Sprintf(app, ""))
	for blocks, want := range map[string][]string{
		fmt.Sprintf(app, "") + `role "dr_other" {}`: nil,
		// The statements for a changed block are those of the new spec, whatever has caused the difference.
		fmt.Sprintf(app, "createdb = true"): {"revokes or restricts the membership of role dr_app in dr_team"},
	} {
		next := s.parse(blocks)
		plan, err := s.Plan(t.Context(), next, spec.PendingObjects(applied, next, nil))
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, e := range impact.OfCatalog(applied, next, new(plan.Logins(applied))) {
			got = append(got, e.Text)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", blocks, diff)
		}
	}
}
