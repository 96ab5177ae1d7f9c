package localpg

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// loginError returns the error of a login that the server rejects.
func loginError(t *testing.T, code, message string) error {
	t.Helper()
	config, err := pgconn.ParseConfig("host=127.0.0.1 user=ramd sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}
	config.DialFunc = func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			backend := pgproto3.NewBackend(server, server)
			_, _ = backend.ReceiveStartupMessage()
			backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: code, Message: message})
			_ = backend.Flush()
		}()
		return client, nil
	}
	_, err = pgconn.ConnectConfig(t.Context(), config)
	return err
}

func TestPermanentLoginErrors(t *testing.T) {
	for _, rule := range []struct {
		code, message string
		permanent     bool
	}{
		{"58P01", `could not open shared memory segment "/PostgreSQL.1": No such file or directory`, true},
		{"42501", `could not open file "global/pg_filenode.map": Permission denied`, true},
		{"XX001", "invalid page in block 0 of relation global/1260", true},
		{"53200", "out of memory", true},
		{"53200", "out of shared memory", false},
		{"53000", `could not open file "base/5/1259": Too many open files`, true},
		{"53300", "sorry, too many clients already", false},
		{"28P01", `password authentication failed for user "ramd"`, false},
		{"42501", `permission denied to set parameter "session_preload_libraries"`, false},
		{"57P03", "the database system is shutting down", false},
	} {
		if got := session.LoginFault(loginError(t, rule.code, rule.message)); (got != "") != rule.permanent {
			t.Errorf("%+v: got %q", rule, got)
		}
	}
	if got := session.LoginFault(&pgconn.PgError{Code: "XX000", Message: "a statement has failed"}); got != "" {
		t.Errorf("an error after the login: got %q", got)
	}
}

func TestLoginFailureNeedsTwoRejectionsByOneServer(t *testing.T) {
	var h loginHistory
	broken, began := loginError(t, "58P01", "missing"), time.Now()
	for i, step := range []struct {
		pid  int
		err  error
		want time.Duration
	}{{1, broken, 0}, {1, broken, time.Second}, {1, broken, 2 * time.Second}, {2, broken, 0}, {2, nil, 0}, {2, broken, 0}} {
		h.record(step.pid, step.err, began.Add(time.Duration(i)*time.Second))
		got := h.report(pg.Server{State: pg.ServerRunning, PID: step.pid})
		if (got == nil) != (step.want == 0) || got != nil && got.For != step.want {
			t.Errorf("login %d: got %+v, want a duration of %s", i, got, step.want)
		}
	}
}
