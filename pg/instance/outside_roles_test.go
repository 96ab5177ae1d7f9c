package instance_test

import (
	"testing"

	"github.com/ramhq/ram/pg/instance/outside"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestDropRolesSkipsInvalidDatabases(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	a := pgtest.StartPrimary(t)
	a.SQL(t, "CREATE ROLE obsolete")
	a.SQL(t, "CREATE DATABASE broken")
	a.SQL(t, "UPDATE pg_database SET datconnlimit = -2 WHERE datname = 'broken'") // as an interrupted DROP DATABASE leaves it
	conn, err := a.Session().Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context())
	if err := outside.DropRoles(t.Context(), conn, "obsolete"); err != nil {
		t.Fatal(err)
	}
	if got := a.SQL(t, "SELECT count(*) FROM pg_roles WHERE rolname = 'obsolete'"); got != "0" {
		t.Error("the role still exists")
	}
}
