package instance

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/guard"
)

const (
	// loginGrace is how long a login in progress may take to show its role. It may be that of a standby, for which the
	// first commit will wait.
	loginGrace = 50 * time.Millisecond
	loginPoll  = 5 * time.Millisecond
)

// applicationsQuery lists the processes whose purpose is known, and whether each serves an application. A WAL sender can run
// SQL only if it has a database. From PostgreSQL 18 on, a login in progress is listed too, without a role.
const applicationsQuery = `
SELECT pid, is_client AND datid IS NOT NULL AND NOT coalesce(
  usename = ANY ($1) OR usename = $2 AND application_name = 'ramd' AND client_addr IS NULL, false)
FROM pg_stat_activity, LATERAL (SELECT backend_type IN ('client backend', 'walsender')) c (is_client)
WHERE usesysid IS NOT NULL OR NOT is_client`

// Disconnect terminates all sessions of a standby, except ramd's own and those of the given roles. That includes the logins
// in progress, which pg_stat_activity does not show, and to which the previous pg_hba.conf still applies. The server must
// already have loaded rules that reject new sessions.
//
// It does not wait for the processes to exit. Their current transactions are read-only, and they begin no others.
func (c *Clients) Disconnect(ctx context.Context, except []string) error {
	postmaster, _ := c.process.postmaster()
	// undecided begins with all children of the postmaster that may serve a client. Those that pg_stat_activity
	// identifies, or that exit, are removed. Any that remain after loginGrace are logins in progress.
	undecided := guard.PossibleSessions(postmaster)
	var unwanted []int
	err := c.sessions.withCachedSession(ctx, func(conn *pgx.Conn) error {
		deadline := time.Now().Add(loginGrace)
		for {
			var pid int
			var isApplication bool
			rows, _ := conn.Query(ctx, applicationsQuery, except, pg.Superuser)
			_, err := pgx.ForEachRow(rows, []any{&pid, &isApplication}, func() error {
				undecided = slices.DeleteFunc(undecided, func(other int) bool { return other == pid })
				if isApplication && !slices.Contains(unwanted, pid) {
					unwanted = append(unwanted, pid)
				}
				return nil
			})
			// Signal 0 only checks that the process exists.
			hasExited := func(pid int) bool { return !guard.Signal(c.cfg.DataDir, pid, 0) }
			undecided = slices.DeleteFunc(undecided, hasExited)
			if err != nil || len(undecided) == 0 || time.Now().After(deadline) {
				return err
			}
			if err := sleep(ctx, loginPoll); err != nil {
				return err
			}
		}
	})
	if err != nil {
		return fmt.Errorf("terminate the sessions of applications: %w", err)
	}
	for _, pid := range slices.Concat(unwanted, undecided) {
		guard.Signal(c.cfg.DataDir, pid, syscall.SIGTERM)
	}
	c.logger.Info().Int("sessions", len(unwanted)).Int("logins", len(undecided)).Msg("disconnected the applications")
	return nil
}
