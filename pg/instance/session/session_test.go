package session_test

import (
	"context"
	"net"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// Timeouts that an operator has set for all sessions must not apply to ramd's sessions. However, ramd may override only
// the settings that a version has, because PostgreSQL rejects a session with an unrecognized setting.
func TestSessionDisablesTimeoutsInEveryVersion(t *testing.T) {
	for major := pg.OldestKnownMajor; major <= pg.NewestKnownMajor; major++ {
		config, err := session.Config{SocketDir: "/state/run", Port: 5432, Major: major}.ConnConfig(pg.OwnSuperuser, pg.Database)
		if err != nil {
			t.Fatal(err)
		}
		for name := range config.RuntimeParams {
			if _, known := pg.LookupSetting(name, major); !known && name != "role" { // pg_settings does not list role
				t.Errorf("PostgreSQL %d has no parameter %s", major, name)
			}
		}
		for _, name := range []string{"statement_timeout", "lock_timeout", "idle_session_timeout", "transaction_timeout"} {
			if _, known := pg.LookupSetting(name, major); known && config.RuntimeParams[name] != "0" {
				t.Errorf("with PostgreSQL %d, %s applies to ramd's sessions", major, name)
			}
		}
	}
}

func TestLoginNamesAFailureToFork(t *testing.T) {
	config, err := pgx.ParseConfig("host=127.0.0.1 user=ramd sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}
	config.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			_, _ = pgproto3.NewBackend(server, server).ReceiveStartupMessage()
			_, _ = server.Write([]byte("Ecould not fork new process for connection\n\x00"))
		}()
		return client, nil
	}
	_, err = session.Login(t.Context(), config)
	if err == nil || err.Error() != pg.CannotFork || session.LoginFault(err) != pg.CannotFork {
		t.Errorf("got the error %v and the fault %q, want %q for both", err, session.LoginFault(err), pg.CannotFork)
	}
}
