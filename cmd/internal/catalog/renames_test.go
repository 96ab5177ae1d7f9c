package catalog_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/spec"
)

// renamesAreAtomic renames a role and its database, while the latter cannot be renamed for a reason that no
// comparison shows.
func renamesAreAtomic(t *testing.T, s *server) {
	s.apply(s.parse(role("first") + database("first")))
	renamed := s.parse(role("second", `renamed_from = "first"`) + database("second", `renamed_from = "first"`))
	pending := spec.PendingObjects(s.spec, renamed, nil)
	// The sessions of ramd's own role are not counted, so this one is like a client that connects at the last moment.
	late := s.session("first")
	rest, done, err := s.Converge(t.Context(), renamed, pending)
	if err != nil || len(done) > 0 {
		t.Errorf("got the error %v and these statements, want neither:\n%s", err, script(done))
	}
	contains(t, fmt.Sprint(rest.Problems), "is being accessed by other users")
	contains(t, fmt.Sprint(rest.Waiting()), "role.second", "database.second")
	_ = late.Close(t.Context())

	// A database that cannot be read is renamed with its role too.
	unreadable := s.Server
	unreadable.Connect = func(ctx context.Context, database string) (*pgx.Conn, error) {
		if database == "first" {
			database = "no_such"
		}
		return s.Connect(ctx, database)
	}
	_, done, err = unreadable.Converge(t.Context(), renamed, pending)
	if err != nil {
		t.Fatal(err)
	}
	contains(t, script(done), `ALTER ROLE "first" RENAME`, `ALTER DATABASE "first" RENAME`)
}
