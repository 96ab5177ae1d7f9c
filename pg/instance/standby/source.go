package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/session"
)

// sourceTimeouts let libpq detect that the source host has become unreachable.
var sourceTimeouts = pg.Conninfo{
	"connect_timeout": "10", "keepalives_idle": "10", "keepalives_interval": "5", "keepalives_count": "3",
	"tcp_user_timeout": "30000",
}

// conninfo returns Source with default timeouts. The application name must not be that of a node: pg_basebackup
// acknowledges the WAL that it receives, so it would count as that node's synchronous standby, although a failed clone
// is discarded.
func (o CloneOptions) conninfo() pg.Conninfo {
	c := pg.Conninfo{}
	for _, from := range []pg.Conninfo{sourceTimeouts, o.Source} {
		for keyword, value := range from {
			c[keyword] = value
		}
	}
	delete(c, "password")
	c["application_name"] = "ramd clone"
	return c
}

// checkSource verifies the system identifier of the source, to avoid copying gigabytes from the wrong server.
func (d dir) checkSource(ctx context.Context, o CloneOptions) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	conn, err := connectToReplicate(ctx, o.Source, o.Password)
	if err != nil {
		return fmt.Errorf("connect to the source of the clone: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	results, err := conn.Exec(ctx, "IDENTIFY_SYSTEM").ReadAll()
	if err != nil || len(results) == 0 || len(results[0].Rows) == 0 {
		return fmt.Errorf("read the system identifier of the source: %w", err)
	}
	id, err := pg.ParseSystemID(string(results[0].Rows[0][0]))
	if err != nil {
		return err
	}
	if id != o.SystemID {
		return datadir.WrongSystem("the server at "+o.Source["host"]+":"+o.Source["port"], id, o.SystemID)
	}
	return nil
}

// AcceptsPassword reports whether a server accepts a replication connection with the given password. It returns an
// error if the connection fails for any reason other than a wrong password.
func AcceptsPassword(ctx context.Context, source pg.Conninfo, password string) (bool, error) {
	conn, err := connectToReplicate(ctx, source, password)
	var pgErr *pgconn.PgError
	switch {
	case errors.As(err, &pgErr) && pgErr.Code == invalidPassword:
		return false, nil
	case err != nil:
		return false, err
	}
	return true, conn.Close(ctx)
}

// invalidPassword is the SQLSTATE of a failed password authentication.
const invalidPassword = "28P01"

func connectToReplicate(ctx context.Context, to pg.Conninfo, password string) (*pgconn.PgConn, error) {
	source := pg.Conninfo{
		"replication": "yes", "dbname": "replication", "sslmode": "prefer", "password": password,
		pg.RequireAuth: pg.SCRAM,
	}
	for keyword, value := range to {
		source[keyword] = value
	}
	delete(source, "gssencmode") // pgx does not support GSSAPI encryption, and would send this as a setting
	return pgconn.Connect(ctx, source.String())
}

// mapTablespaces chooses a directory for each tablespace of the source. If the source cannot be queried, the
// tablespaces keep their paths.
func (d dir) mapTablespaces(ctx context.Context, o CloneOptions) map[string]string {
	locations, err := d.tablespacesAt(ctx, o)
	if err != nil {
		d.Logger.Warn().Err(err).Msg("could not query the tablespaces of the source; they keep their paths")
		return nil
	}
	find, places := d.TablespaceLocator(o.Generation), make(map[string]string)
	for _, location := range locations {
		places[location] = find(location)
	}
	return places
}

func (d dir) tablespacesAt(ctx context.Context, o CloneOptions) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	source := maps.Clone(o.Source)
	source["application_name"] = "ramd clone"
	conn, err := RewindOptions{Source: source, Password: d.SuperuserPassword()}.connect(ctx, d.Major)
	if err != nil {
		return nil, err
	}
	defer session.Close(conn)
	// Tablespaces inside the data directory have relative paths.
	rows, err := conn.Query(ctx, `SELECT l FROM pg_tablespace, pg_tablespace_location(oid) AS l WHERE l LIKE '/%' ORDER BY oid`)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}
