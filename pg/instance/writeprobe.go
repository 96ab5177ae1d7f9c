package instance

import (
	"context"
	"fmt"

	"github.com/ramhq/ram/pg/instance/session"
)

// WriteProbe opens a new session and, on a primary, commits a WAL record that must be flushed to the local disk. It
// does not wait for standbys. If the server or its disk hangs, WriteProbe returns an error when ctx is done. It shares
// no session or lock with Probe, so neither delays the other.
func (mon *Monitor) WriteProbe(ctx context.Context) error {
	conn, err := mon.sessions.login().Connect(ctx)
	if err != nil {
		return fmt.Errorf("write probe: open a session: %w", err)
	}
	defer session.Close(conn)
	// The session has synchronous_commit = local.
	_, err = conn.Exec(ctx, "SELECT CASE WHEN pg_is_in_recovery() THEN NULL ELSE pg_logical_emit_message(true, 'ram', '') END")
	if err != nil {
		return fmt.Errorf("write probe: %w", err)
	}
	return nil
}
