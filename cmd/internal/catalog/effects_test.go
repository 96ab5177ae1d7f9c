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

// cr_lead has passed CONNECT and a membership on to cr_deputy, and that role to two others. cr_both also has them
// from a superuser.
func cascadingRevocations(t *testing.T, s *server) {
	lead := func(attributes string) string {
		return role("cr_lead") + database("cr", "grant {\nrole = \"cr_lead\"\non = \"database\"\n"+attributes+"\n}")
	}
	for name, blocks := range map[string]string{
		"the privilege is revoked":    lead(`privileges = []`),
		"the grant option is revoked": lead(`privileges = ["connect"]`),
		"the grant option stays":      lead("privileges = [\"all\"]\ngrant_option = true"),
		"the admin option is revoked": role("cr_lead", `member_of = ["cr_group"]`) + role("cr_group"),
		"the grantor is dropped":      role("cr_lead", `ensure = "absent"`),
	} {
		s.part(name, func(t *testing.T, s *server) {
			s.node.SQL(t, "CREATE DATABASE cr")
			defer s.node.SQL(t, "DROP ROLE IF EXISTS cr_group, cr_app, cr_both, cr_deputy, cr_lead")
			defer s.node.SQL(t, "DROP DATABASE cr WITH (FORCE)")
			s.exec("cr", `CREATE ROLE cr_lead; CREATE ROLE cr_deputy; CREATE ROLE cr_app; CREATE ROLE cr_both;
				CREATE ROLE cr_group ROLE cr_both ADMIN cr_lead;
				GRANT CONNECT ON DATABASE cr TO cr_lead, cr_both WITH GRANT OPTION;
				SET ROLE cr_lead;
				GRANT CONNECT ON DATABASE cr TO cr_deputy WITH GRANT OPTION;
				GRANT cr_group TO cr_deputy WITH ADMIN OPTION;
				SET ROLE cr_deputy;
				GRANT CONNECT ON DATABASE cr TO cr_app, cr_both;
				GRANT cr_group TO cr_app, cr_both`)
			s.applyAsPlanned(s.parse(blocks))
		})
	}
}
