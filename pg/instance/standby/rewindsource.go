package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/session"
)

// rewindSource describes the primary that is the source of a rewind.
type rewindSource struct {
	role, database string // used by ramd to log in
	systemID       pg.SystemID
	timeline       pg.Timeline
	flushed        pg.LSN // the end of its WAL when it was queried
	// historyFile is the content of the timeline's history file, which is empty for timeline 1.
	historyFile string
	history     pg.TimelineHistory
	entries     []string // the names in the top level of its data directory
}

// checkSystem returns datadir.ErrWrongSystem unless the source belongs to the same cluster as a control file.
func (s rewindSource) checkSystem(o RewindOptions, control pg.ControlData) error {
	if control.SystemID == s.systemID {
		return nil
	}
	return datadir.WrongSystem("the server at "+o.Source["host"]+":"+o.Source["port"], s.systemID, control.SystemID)
}

// conninfo returns Source with default timeouts and ramd's session settings. The source has the same major version as
// this node.
func (o RewindOptions) conninfo(major int) pg.Conninfo {
	c := pg.Conninfo{"application_name": "ramd rewind", "options": pg.CommandLineOptions(pg.SessionSettings(major))}
	maps.Copy(c, sourceTimeouts)
	maps.Copy(c, o.Source)
	delete(c, "password")
	return c
}

// errSourceStandby is returned if the source is not a primary.
var errSourceStandby = errors.New("the source is in recovery; the source of a rewind must be a primary")

// readRewindSource reads the primary's system identifier, timeline and history.
func (d dir) readRewindSource(ctx context.Context, o RewindOptions) (rewindSource, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	conn, err := o.connect(ctx, d.Major)
	if err != nil {
		return rewindSource{}, err
	}
	defer session.Close(conn)
	source, _, err := queryRewindSource(ctx, conn)
	return source, err
}

// prepareRewindSource requests a checkpoint if the primary has had none since its promotion. Its control file has the
// old timeline until then, and pg_rewind before version 16 would wrongly conclude that no rewind is needed. Later
// versions get the checkpoint too, because they copy files that may not yet have all changes from before the last common
// checkpoint. There is no timeout, because the checkpoint may have to write all of shared_buffers.
func (d dir) prepareRewindSource(ctx context.Context, o RewindOptions) error {
	conn, err := o.connect(ctx, d.Major)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	_, upToDate, err := queryRewindSource(ctx, conn)
	if err != nil || upToDate {
		return err
	}
	if err := checkpoint(ctx, conn); err != nil {
		return err
	}
	_, upToDate, err = queryRewindSource(ctx, conn)
	if err != nil || upToDate {
		return err
	}
	return errors.New("the timeline in the primary's control file still differs from that of its WAL after a checkpoint")
}

// connect opens a superuser session. It omits libpq-specific options, which pgx would send to the server as settings.
func (o RewindOptions) connect(ctx context.Context, major int) (*pgx.Conn, error) {
	c := o.conninfo(major)
	maps.DeleteFunc(c, func(keyword, _ string) bool {
		return strings.HasPrefix(keyword, "keepalives") || keyword == "tcp_user_timeout" || keyword == "gssencmode"
	})
	c["password"], c[pg.RequireAuth] = o.Password, pg.SCRAM
	// Connect tries ramd's superuser roles and default databases in turn.
	conn, err := new(session.LoginCache).Connect(ctx, func(ctx context.Context, role, database string) (*pgx.Conn, error) {
		c["user"], c["dbname"] = role, database
		config, err := session.ParseConninfo(c)
		if err != nil {
			return nil, err
		}
		return pgx.ConnectConfig(ctx, config)
	})
	if err != nil {
		return nil, fmt.Errorf("connect to the primary: %w", err)
	}
	return conn, nil
}

// CheckpointPrimary connects to the primary as a superuser and performs an immediate checkpoint. It returns an error if
// either step fails.
func CheckpointPrimary(ctx context.Context, major int, primary pg.Conninfo, password string) error {
	conn, err := RewindOptions{Source: primary, Password: password}.connect(ctx, major)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	return checkpoint(ctx, conn)
}

func checkpoint(ctx context.Context, conn *pgx.Conn) error {
	if _, err := conn.Exec(ctx, "CHECKPOINT"); err != nil {
		return fmt.Errorf("checkpoint on the primary: %w", err)
	}
	return nil
}

// queryRewindSource reads the identity and the timeline history of a primary. upToDate reports whether its control file
// has the current timeline, which it lacks until the first checkpoint after a promotion. It returns errSourceStandby
// for a server in recovery.
func queryRewindSource(ctx context.Context, conn *pgx.Conn) (source rewindSource, upToDate bool, err error) {
	var recovery bool
	var id, inControl, inWAL, flushed int64
	err = conn.QueryRow(ctx, `SELECT s.r, (SELECT system_identifier FROM pg_control_system()),
		(SELECT timeline_id FROM pg_control_checkpoint()),
		CASE WHEN s.r THEN 0 ELSE ('x' || substr(pg_walfile_name(pg_current_wal_flush_lsn()), 1, 8))::bit(32)::int END,
		CASE WHEN s.r THEN 0 ELSE (pg_current_wal_flush_lsn() - '0/0')::bigint END, ARRAY(SELECT pg_ls_dir('.'))
		FROM (SELECT pg_is_in_recovery() AS r OFFSET 0) s`).
		Scan(&recovery, &id, &inControl, &inWAL, &flushed, &source.entries)
	if err != nil {
		return source, false, fmt.Errorf("read the timeline of the primary: %w", err)
	}
	if recovery {
		return source, false, errSourceStandby
	}
	source.role, source.database = conn.Config().User, conn.Config().Database
	source.systemID, source.timeline = pg.SystemID(id), pg.Timeline(inWAL)
	source.flushed = pg.LSN(flushed)
	if source.timeline > 1 {
		err = conn.QueryRow(ctx, "SELECT pg_read_file($1)", "pg_wal/"+source.timeline.HistoryFileName()).Scan(&source.historyFile)
		if err != nil {
			return source, false, fmt.Errorf("read the history of the primary's timeline: %w", err)
		}
	}
	source.history, err = pg.ParseTimelineHistory(source.timeline, source.historyFile)
	return source, inControl == inWAL, err
}
