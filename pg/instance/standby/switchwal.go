package standby

import (
	"context"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// SwitchPrimaryWAL connects to the primary as a superuser and completes its WAL segment, so that it is archived. It
// returns a position that the archive then reaches, or an error if either step fails.
func SwitchPrimaryWAL(ctx context.Context, major int, primary pg.Conninfo, password string) (end pg.LSN, err error) {
	conn, err := RewindOptions{Source: primary, Password: password}.connect(ctx, major)
	if err != nil {
		return 0, err
	}
	defer session.Close(conn)
	if err := conn.QueryRow(ctx, "SELECT pg_switch_wal()").Scan(&end); err != nil {
		return 0, fmt.Errorf("switch the WAL segment on the primary: %w", err)
	}
	return end, nil
}
