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
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/session"
)

// sourceTimeouts let libpq detect that the source host has become unreachable.
var sourceTimeouts = pg.Conninfo{
	"connect_timeout": "10", "keepalives_idle": "10", "keepalives_interval": "5", "keepalives_count": "3",
	"tcp_user_timeout": "30000",
}

// checkSource verifies the system identifier of the source and that this node can replicate from it, to avoid copying
// gigabytes needlessly.
func (d dir) checkSource(ctx context.Context, o CloneOptions) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	conn, err := connectToReplicate(ctx, o.Source, o.Password)
	if err != nil {
		return fmt.Errorf("connect to the source of the clone: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	results, err := conn.Exec(ctx, "IDENTIFY_SYSTEM").ReadAll()
	if err != nil {
		return fmt.Errorf("read the system identifier of the source: %w", err)
	}
	if len(results) == 0 || len(results[0].Rows) == 0 {
		return errors.New("read the system identifier of the source: IDENTIFY_SYSTEM returned no row")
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

// cloneSource has the properties of a source that determine the options of pg_basebackup.
type cloneSource struct {
	// tablespaces are the locations outside the data directory.
	tablespaces []string
	hasZstd     bool
	// mistakesFiles is set if the server would take the files of an extension for damaged relations.
	mistakesFiles bool
}

// recognizesRelations is the first major version that verifies page checksums only in the files of relations.
const recognizesRelations = 17

// nonRelationQuery is datadir.NonRelationFiles for a server on another host. The name of a database's directory has the
// form of a relation's.
const nonRelationQuery = `WITH parents(path) AS (
  SELECT 'base' UNION ALL
  SELECT concat_ws('/', 'pg_tblspc', t, v) FROM pg_ls_dir('pg_tblspc') t, pg_ls_dir('pg_tblspc/' || t, true, false) v
  WHERE v = (SELECT format('PG_%s_%s', current_setting('server_version_num')::int / 10000, catalog_version_no)
    FROM pg_control_system())
), directories(path) AS (
  SELECT 'global' UNION ALL SELECT path FROM parents UNION ALL SELECT path || '/' || oid FROM parents, pg_database
)
SELECT EXISTS (SELECT FROM directories, pg_ls_dir(path, true, false) name WHERE name !~ $1)`

// slotTimeout is how long a clone waits for an interrupted clone or a stopped standby to release the slot.
const slotTimeout = time.Minute

// prepareSource describes the source, and waits until a base backup of it can begin. With an error, it returns the
// properties that it could read.
func (d dir) prepareSource(ctx context.Context, o CloneOptions) (source cloneSource, err error) {
	conn, err := d.connectToSource(ctx, o)
	if err != nil {
		return source, err
	}
	defer session.Close(conn)
	limited, cancel := context.WithTimeout(ctx, 2*slotTimeout)
	defer cancel()
	// In-place tablespaces have relative locations.
	err = conn.QueryRow(limited, `SELECT
		ARRAY(SELECT l FROM pg_tablespace, pg_tablespace_location(oid) AS l WHERE l LIKE '/%' ORDER BY oid),
		EXISTS (SELECT FROM pg_settings WHERE name = 'wal_compression' AND 'zstd' = ANY (enumvals))`,
	).Scan(&source.tablespaces, &source.hasZstd)
	if err != nil {
		return source, fmt.Errorf("list the tablespaces: %w", err)
	}
	if d.Major < recognizesRelations {
		if err := conn.QueryRow(limited, nonRelationQuery, datadir.PostgresFilePattern()).Scan(&source.mistakesFiles); err != nil {
			return source, fmt.Errorf("list the files of the databases: %w", err)
		}
	}
	// If the slot stays in use, pg_basebackup reports that.
	clock.PollFor(limited, slotTimeout, 250*time.Millisecond, func() bool {
		const query = "SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND active)"
		var inUse bool
		err = conn.QueryRow(limited, query, o.Slot).Scan(&inUse)
		return err != nil || !inUse
	})
	if err != nil || o.Primary == nil {
		return source, err
	}
	return source, AwaitRestartpoint(ctx, conn, 0, func(ctx context.Context) error {
		return CheckpointPrimary(ctx, d.Major, o.Primary, o.SuperuserPassword)
	})
}

// connectToSource opens a superuser's session on the source of a clone.
func (d dir) connectToSource(ctx context.Context, o CloneOptions) (*pgx.Conn, error) {
	login := RewindOptions{Source: maps.Clone(o.Source), Password: o.SuperuserPassword}
	login.Source["application_name"] = cloneApplication
	return login.connect(ctx, d.Major)
}

// AcceptsPassword reports whether a server accepts a replication connection with the given password. It returns an
// error if the connection fails for any reason other than a wrong password.
func AcceptsPassword(ctx context.Context, source pg.Conninfo, password string) (bool, error) {
	conn, err := connectToReplicate(ctx, source, password)
	switch {
	case session.HasCode(err, invalidPassword):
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
	maps.Copy(source, to)
	delete(source, "gssencmode") // pgx does not support GSSAPI encryption, and would send this as a setting
	config, err := session.ParseConninfo(source)
	if err != nil {
		return nil, err
	}
	return pgconn.ConnectConfig(ctx, &config.Config)
}
