package extract

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

// Destination is a new object on the primary.
type Destination struct {
	// Primary returns the parameters of a superuser connection to the current primary, including the password.
	Primary func(context.Context) (pg.Conninfo, error)
	// Major is the primary's major version.
	Major int
	// Name is the name of the new object, which must be of the same kind as the extracted object.
	Name pg.ObjectName
	// Comment becomes the object's comment. It must be unique to this extraction: Run succeeds immediately if the
	// object already exists with this comment, so that it can be repeated after a crash.
	Comment string
	// Staging is the temporary name of a database while it is loaded. It must be unique to this extraction too.
	Staging string
}

// commitTimeout limits the duration of a commit and of the cleanup after a failure. Canceling the extraction does not
// interrupt either.
const commitTimeout = time.Minute

// connect opens a session in which triggers do not fire and commits wait for the synchronous standbys.
func (d Destination) connect(ctx context.Context, database string) (*pgx.Conn, error) {
	primary, err := d.Primary(ctx)
	if err != nil {
		return nil, err
	}
	config, err := session.ParseConninfo(primary)
	if err != nil {
		return nil, err
	}
	if !strings.HasPrefix(config.Host, "/") {
		config.RequireAuth = pg.SCRAM // another process may be listening on the port, and must not receive the password
	}
	config.Database, config.RuntimeParams = database, pg.SessionSettings(d.Major)
	maps.Copy(config.RuntimeParams, map[string]string{
		"application_name": "ramd extract", "synchronous_commit": "on", "session_replication_role": "replica",
		"lc_monetary": "C", "xmloption": "content",
	})
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("connect to the primary: %w", err)
	}
	return conn, nil
}

// connectParent opens a session in which the object can be created. For a new database, that is the database postgres
// or, if it has been dropped, template1. invalidCatalogName is the SQLSTATE for a database that does not exist.
func (d Destination) connectParent(ctx context.Context) (*pgx.Conn, error) {
	if d.Name.IsDatabase() {
		conn, err := d.connect(ctx, pg.Database)
		if session.HasCode(err, invalidCatalogName) {
			return d.connect(ctx, "template1")
		}
		return conn, err
	}
	conn, err := d.connect(ctx, d.Name.Database)
	if session.HasCode(err, invalidCatalogName) {
		err = fmt.Errorf("the primary has no %s; create it, extract the whole database, or use --file",
			pg.ObjectName{Database: d.Name.Database})
	}
	return conn, err
}

// destinationQuery returns whether schema $2 exists, and the comment of the object. The comment is null if the object
// does not exist.
const destinationQuery = `
SELECT n.oid IS NOT NULL, CASE
  WHEN $2 = '' THEN (SELECT coalesce(shobj_description(oid, 'pg_database'), '') FROM pg_database WHERE datname::text = $1)
  WHEN $3 = '' THEN (SELECT coalesce(obj_description(n.oid, 'pg_namespace'), '') WHERE n.oid IS NOT NULL)
  ELSE (SELECT coalesce(obj_description(oid, 'pg_class'), '') FROM pg_class WHERE relnamespace = n.oid AND relname::text = $3) END
FROM (SELECT) one LEFT JOIN pg_namespace n ON n.nspname::text = $2`

// check reports whether this extraction has already created the object. Otherwise it returns an error if the object
// cannot be created. That error only serves to fail early: the statements that create the object never replace an
// existing object.
func (d Destination) check(ctx context.Context) (loaded bool, err error) {
	conn, err := d.connectParent(ctx)
	if err != nil {
		return false, err
	}
	defer session.Close(conn)
	var hasSchema bool
	var comment *string
	err = conn.QueryRow(ctx, destinationQuery, d.Name.Database, d.Name.Schema, d.Name.Table).Scan(&hasSchema, &comment)
	switch {
	case err != nil:
		return false, err
	case comment != nil && *comment == d.Comment:
		return true, nil
	case comment != nil:
		return false, fmt.Errorf("%s %w; choose another name with --as", d.Name, ErrExists)
	case d.Name.Table != "" && !hasSchema:
		return false, fmt.Errorf("the primary has no %s; create it, or name another one with --as SCHEMA.TABLE",
			pg.ObjectName{Schema: d.Name.Schema})
	}
	return false, nil
}

// transaction calls create in one transaction, and commits it unless ctx is done.
func (d Destination) transaction(ctx context.Context, create func(*pgx.Conn) error) error {
	conn, err := d.connectParent(ctx)
	if err != nil {
		return err
	}
	defer session.Close(conn) // rolls back an uncommitted transaction
	if _, err := conn.Exec(ctx, "BEGIN"); err != nil {
		return err
	}
	if err := create(conn); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), commitTimeout)
	defer cancel()
	if _, err := conn.Exec(ctx, "COMMIT"); err != nil {
		return fmt.Errorf("commit: %w; if %s exists, it is complete", err, d.Name)
	}
	return nil
}

// SwitchWAL commits a transaction on the primary and switches to a new WAL segment, so that the current segment is
// archived. A recovery to a target time stops only at a later commit, so afterwards any earlier time can be reached.
// SwitchWAL returns the end of that WAL, or an error if the connection or a statement fails. It ignores Name.
func (d Destination) SwitchWAL(ctx context.Context) (pg.LSN, error) {
	// The empty name makes connectParent use a default database.
	d.Name = pg.ObjectName{}
	conn, err := d.connectParent(ctx)
	if err != nil {
		return 0, err
	}
	defer session.Close(conn)
	if _, err := conn.Exec(ctx, "SET synchronous_commit = local; SELECT pg_current_xact_id()"); err != nil {
		return 0, err
	}
	var end pg.LSN
	err = conn.QueryRow(ctx, "SELECT pg_switch_wal()").Scan(&end)
	return end, err
}

// role is a role of the recovered cluster.
type role struct {
	oid  uint32
	name string
	// recreated is set if this extraction has created the role of that name on the primary.
	recreated bool
}

// ownerQuery returns the name of the role with OID $1 if that name is still $2, and otherwise the name of the bootstrap
// superuser. A new role of the same name must not gain access to the data, unless $3 is true.
const ownerQuery = `SELECT pg_get_userbyid(coalesce((SELECT oid FROM pg_roles WHERE (oid = $1 OR $3) AND rolname::text = $2), 10))`

// finish sets the owner and the comment of a new object. object is in SQL syntax, such as "TABLE t".
func (d Destination) finish(ctx context.Context, conn *pgx.Conn, object string, original role) error {
	var owner string
	if err := conn.QueryRow(ctx, ownerQuery, original.oid, original.name, original.recreated).Scan(&owner); err != nil {
		return err
	}
	_, err := conn.Exec(ctx, fmt.Sprintf("ALTER %[1]s OWNER TO %[2]s; COMMENT ON %[1]s IS %[3]s",
		object, quote(owner), literal(d.Comment)))
	return err
}

func quote(name string) string { return pgx.Identifier{name}.Sanitize() }

// literal quotes a string for a session with standard_conforming_strings.
func literal(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
