package session_test

import (
	"testing"

	"github.com/ramhq/ram/pg/instance/session"
	"github.com/ramhq/ram/pg/pgtest"
)

func TestVerifiesAcceptsVerifierFromPostgreSQL(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	n := pgtest.NewPrimary(t).MustStart(t)
	n.SQL(t, "CREATE ROLE other PASSWORD 'secret'")
	stored := n.SQL(t, "SELECT rolpassword FROM pg_authid WHERE rolname = 'other'")
	if !session.Verifies(stored, "secret") || session.Verifies(stored, "Secret") {
		t.Errorf("%s is not recognized", stored)
	}
	for _, broken := range []string{"", "md5abc", "SCRAM-SHA-256$x:y$z", "SCRAM-SHA-256$0:AAAA$a:b", "SCRAM-SHA-256$4096:%$a:b"} {
		if session.Verifies(broken, "secret") {
			t.Errorf("%q is accepted", broken)
		}
	}
}
