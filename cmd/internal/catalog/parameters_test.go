package catalog_test

import (
	"fmt"
	"testing"

	"github.com/ramhq/ram/spec"
)

func undeclaredParameters(t *testing.T, s *server) {
	// blocks declares a role and a database of one name, and gives all three kinds of block the same parameters.
	blocks := func(name, parameters, more string) *spec.Cluster {
		settings := fmt.Sprintf("role_settings %q {\n%s\n}", name, parameters)
		return s.parse(role(name, parameters, more) + database(name, parameters, more, settings))
	}
	set := func(name, setting string) {
		s.exec("", fmt.Sprintf("ALTER ROLE %[1]s SET %[2]s; ALTER DATABASE %[1]s SET %[2]s; "+
			"ALTER ROLE %[1]s IN DATABASE %[1]s SET %[2]s", name, setting))
	}
	want := func(config string) {
		t.Helper()
		s.wantTrue("", "(SELECT count(*) = 3 FROM pg_db_role_setting WHERE setconfig = '"+config+"')")
	}
	s.apply(blocks("own", `parameters = { work_mem = "5MB" }`, ""))
	set("own", "search_path = mine")
	set("own", "work_mem = '6MB'")
	s.applyAsPlanned(s.spec)
	want("{work_mem=5MB,search_path=mine}")

	// A removed parameter is reset, even if a revision that renames its object follows before it is applied.
	removed, renamed := blocks("own", "", ""), blocks("own2", "", `renamed_from = "own"`)
	pending := spec.PendingObjects(removed, renamed, spec.PendingObjects(s.spec, removed, nil))
	plan, err := s.Plan(t.Context(), renamed, pending)
	if err != nil {
		t.Fatal(err)
	}
	rest, _, err := s.Converge(t.Context(), renamed, plan.Unfinished)
	if err != nil || len(rest.Unfinished) > 0 {
		t.Fatalf("got error %v and unfinished %q, want neither", err, rest.Unfinished)
	}
	s.spec = renamed
	want("{search_path=mine}")

	// It then belongs to the application, also when the block changes.
	set("own2", "work_mem = '7MB'")
	s.applyAsPlanned(blocks("own2", "", "connection_limit = 9"))
	want("{search_path=mine,work_mem=7MB}")
}
