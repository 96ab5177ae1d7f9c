package standby

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// rewindSource describes the primary that is the source of a rewind.
type rewindSource struct {
	role, database string // used by ramd to log in
	systemID       pg.SystemID
	timeline       pg.Timeline
	history        string // the history file of the timeline; empty for timeline 1
}

// conninfo returns Source with default timeouts and ramd's session settings. The source has the same major version as
// this node.
func (o RewindOptions) conninfo(major int) pg.Conninfo {
	c := pg.Conninfo{"application_name": "ramd rewind", "options": pg.CommandLineOptions(pg.SessionSettings(major))}
	for _, from := range []pg.Conninfo{sourceTimeouts, o.Source} {
		for keyword, value := range from {
			c[keyword] = value
		}
	}
	delete(c, "password")
	return c
}

// errSourceStandby is returned if the source is not a primary.
var errSourceStandby = errors.New("the source is in recovery; the source of a rewind must be a primary")

// readRewindSource reads the primary's system identifier, timeline and history, after requesting a checkpoint if
// necessary. After a promotion, the control file has the old timeline until the next checkpoint, and pg_rewind before
// version 16 would wrongly conclude that no rewind is needed.
func (d dir) readRewindSource(ctx context.Context, o RewindOptions) (found rewindSource, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	conn, err := o.connect(ctx, d.Major)
	if err != nil {
		return rewindSource{}, fmt.Errorf("connect to the primary: %w", err)
	}
	defer session.Close(conn)
	defer func() { found.role, found.database = conn.Config().User, conn.Config().Database }()
	source, upToDate, err := queryRewindSource(ctx, conn)
	if err == nil && !upToDate {
		if _, err := conn.Exec(ctx, "CHECKPOINT"); err != nil {
			return rewindSource{}, fmt.Errorf("checkpoint on the primary: %w", err)
		}
		source, upToDate, err = queryRewindSource(ctx, conn)
		if err == nil && !upToDate {
			err = errors.New("the timeline in the primary's control file still differs from that of its WAL after a checkpoint")
		}
	}
	return source, err
}

// connect opens a superuser session. It omits libpq-specific options, which pgx would send to the server as settings.
func (o RewindOptions) connect(ctx context.Context, major int) (*pgx.Conn, error) {
	c := o.conninfo(major)
	for keyword := range c {
		if strings.HasPrefix(keyword, "keepalives") || keyword == "tcp_user_timeout" || keyword == "gssencmode" {
			delete(c, keyword)
		}
	}
	c["password"], c[pg.RequireAuth] = o.Password, pg.SCRAM
	return new(session.LoginCache).Connect(ctx, func(ctx context.Context, role, database string) (*pgx.Conn, error) {
		c["user"], c["dbname"] = role, database
		return pgx.Connect(ctx, c.String())
	})
}

// CheckpointPrimary connects to the primary as a superuser and performs an immediate checkpoint. It returns an error if
// either step fails.
func CheckpointPrimary(ctx context.Context, major int, primary pg.Conninfo, password string) error {
	conn, err := RewindOptions{Source: primary, Password: password}.connect(ctx, major)
	if err != nil {
		return fmt.Errorf("connect to the primary: %w", err)
	}
	defer session.Close(conn)
	if _, err := conn.Exec(ctx, "CHECKPOINT"); err != nil {
		return fmt.Errorf("checkpoint on the primary: %w", err)
	}
	return nil
}

func queryRewindSource(ctx context.Context, conn *pgx.Conn) (source rewindSource, upToDate bool, err error) {
	var recovery bool
	var id, inControl, inWAL int64
	err = conn.QueryRow(ctx, `SELECT s.r, (SELECT system_identifier FROM pg_control_system()),
		(SELECT timeline_id FROM pg_control_checkpoint()),
		CASE WHEN s.r THEN 0 ELSE ('x' || substr(pg_walfile_name(pg_current_wal_flush_lsn()), 1, 8))::bit(32)::int END
		FROM (SELECT pg_is_in_recovery() AS r OFFSET 0) s`).Scan(&recovery, &id, &inControl, &inWAL)
	if err != nil {
		return source, false, fmt.Errorf("read the timeline of the primary: %w", err)
	}
	if recovery {
		return source, false, errSourceStandby
	}
	source.systemID, source.timeline = pg.SystemID(id), pg.Timeline(inWAL)
	if source.timeline > 1 {
		err = conn.QueryRow(ctx, "SELECT pg_read_file($1)", fmt.Sprintf("pg_wal/%08X.history", uint32(inWAL))).Scan(&source.history)
		if err != nil {
			return source, false, fmt.Errorf("read the history of the primary's timeline: %w", err)
		}
	}
	return source, inControl == inWAL, nil
}
