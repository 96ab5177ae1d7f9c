package extract

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/session"
)

// maxStatement is how long pg_dump and pg_restore may be idle, for example while the server builds an index.
const maxStatement = 24 * time.Hour

// lockTableQuery returns max_locks_per_transaction, and a lower bound of the number by which PostgreSQL multiplies it to
// size its table of locks.
const lockTableQuery = `SELECT current_setting('max_locks_per_transaction')::bigint,
  current_setting('max_connections')::bigint + current_setting('max_prepared_transactions')::bigint`

// locksSetting returns the value of max_locks_per_transaction that a server needs to hold a number of locks, or zero if
// its present value suffices.
func locksSetting(ctx context.Context, conn *pgx.Conn, locks int64) (int64, error) {
	var setting, sessions int64
	if err := conn.QueryRow(ctx, lockTableQuery).Scan(&setting, &sessions); err != nil || locks <= setting*sessions {
		return 0, err
	}
	return locks/sessions + 1, nil
}

// prepareDump restarts the temporary server if pg_dump will need more locks. pg_dump locks all tables in one
// transaction, which the backed-up server may never have done.
func (e *extraction) prepareDump(ctx context.Context) error {
	// Tables and schemas are loaded with COPY, without pg_dump.
	if e.DumpFile == "" && !e.Object.IsDatabase() {
		return nil
	}
	var relations int64
	if err := e.source.QueryRow(ctx, "SELECT count(*) FROM pg_class").Scan(&relations); err != nil {
		return fmt.Errorf("read the recovered catalog: %w", err)
	}
	locks, err := locksSetting(ctx, e.source, relations)
	if err != nil || locks == 0 {
		return err
	}
	settings := map[string]string{"max_locks_per_transaction": strconv.FormatInt(locks, 10)}
	e.disconnect()
	if err := e.copy.Reconfigure(settings); err != nil {
		return err
	}
	return e.connect(ctx)
}

// dump writes the object to w in pg_dump's custom format. Unlike a plain script, that format cannot contain psql
// meta-commands.
func (e *extraction) dump(ctx context.Context, w io.Writer, args ...string) error {
	config := e.source.Config()
	source := pg.Conninfo{"host": config.Host, "port": strconv.Itoa(int(config.Port)), "user": config.User, "dbname": config.Database}
	args = append(args, "--format=custom", "--no-password", "--strict-names", "--dbname="+source.String())
	// Double quotes also disable the wildcards of a pattern.
	if e.Object.Table != "" {
		for _, t := range e.tables {
			args = append(args, "--table="+t.quoted())
		}
	} else if e.Object.Schema != "" {
		args = append(args, "--schema="+quote(e.Object.Schema))
	}
	// pg_dump disables the database's timeouts only after its first statements.
	options := "-c role=none -c session_replication_role=replica -c local_preload_libraries= " +
		"-c session_preload_libraries= -c statement_timeout=0"
	if e.Dir.Major >= 17 {
		options += " -c transaction_timeout=0"
	}
	return e.Dir.Run(ctx, program.Command{
		Program: "pg_dump", Args: args, Stdout: w, MinStallTimeout: maxStatement,
		Env: []string{"PGOPTIONS=" + options},
	})
}

// writeDump writes the dump in the workspace, where the disk limit applies, and then moves it to Options.DumpFile.
func (e *extraction) writeDump(ctx context.Context) error {
	temporary := filepath.Join(e.workspace.Path(), "dump")
	file, err := e.Dir.User.OpenOrCreate(temporary)
	if err != nil {
		return err
	}
	defer file.Close()
	hash := sha256.New()
	if err := e.dump(ctx, io.MultiWriter(file, hash, e.report(PhaseDump))); err != nil {
		return err
	}
	size, err := file.Seek(0, io.SeekCurrent)
	if err = errors.Join(err, file.Sync()); err != nil {
		return err
	}
	e.result.DumpSize, e.result.DumpSHA256 = pg.Bytes(size), hex.EncodeToString(hash.Sum(nil))
	return e.Dir.User.Rename(temporary, e.DumpFile)
}

// databaseQuery returns the options of CREATE DATABASE for a copy of the current database, its owner, and its
// privileges as parts of GRANT statements. The columns for locales differ between versions.
const databaseQuery = `
SELECT format('ENCODING %L LC_COLLATE %L LC_CTYPE %L', pg_encoding_to_char(encoding), datcollate, datctype)
    || CASE j->>'datlocprovider'
      WHEN 'c' THEN ' LOCALE_PROVIDER libc'
      WHEN 'b' THEN format(' LOCALE_PROVIDER builtin BUILTIN_LOCALE %L', j->>'datlocale')
      WHEN 'i' THEN format(' LOCALE_PROVIDER icu ICU_LOCALE %L', coalesce(j->>'datlocale', j->>'daticulocale'))
        || coalesce(' ICU_RULES ' || quote_literal(j->>'daticurules'), '')
      ELSE '' END
    || format(' TABLESPACE %I', (SELECT spcname FROM pg_tablespace WHERE oid = dattablespace)),
  datdba, pg_get_userbyid(datdba),
  ARRAY(SELECT format('GRANT %s ON DATABASE %I TO %s', privilege_type, $1::text,
      CASE grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(grantee)) END)
    FROM aclexplode(coalesce(datacl, acldefault('d', datdba))) WHERE grantee <> datdba)
FROM pg_database d, to_jsonb(d) j WHERE datname = current_database()`

// loadDatabase restores the database under the staging name, with connections allowed only for superusers, and then
// renames the database. Unlike loadTables it restores all definitions, so code written by the objects' owners runs in a
// superuser's session.
func (e *extraction) loadDatabase(ctx context.Context) (err error) {
	d, staging := e.Destination, quote(e.Destination.Staging)
	var options string
	var owner role
	var grants []string
	if err := e.source.QueryRow(ctx, databaseQuery, d.Staging).Scan(&options, &owner.oid, &owner.name, &grants); err != nil {
		return fmt.Errorf("read the recovered catalog: %w", err)
	}
	// Disable the parts of the recovered database that cannot work, or would change data, in a copy beside the
	// original.
	if err := e.prepareCopy(ctx); err != nil {
		return err
	}
	created, err := e.createMissingRoles(ctx)
	if err != nil {
		return err
	}
	e.warn("roles that no longer existed were created, without login or memberships; declare them in the spec to use them",
		slices.Clone(created))
	owner.recreated = slices.Contains(created, owner.name)
	defer func() {
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), commitTimeout)
			defer cancel()
			err = errors.Join(fmt.Errorf("load %s: %w", d.Name, err), d.DropStaging(ctx), d.dropRoles(ctx, created))
		}
	}()
	if err := d.DropStaging(ctx); err != nil { // a killed run may have left it
		return err
	}
	if err := d.execute(ctx, "CREATE DATABASE "+staging+" TEMPLATE template0 CONNECTION LIMIT 0 "+options); err != nil {
		return err
	}
	// TimescaleDB needs a setting during pg_restore. Without that extension, setRestoring returns an empty statement.
	if err := d.execute(ctx, e.setRestoring("on")); err != nil {
		return err
	}
	// progress is a writer that only counts bytes.
	progress := e.report(PhaseLoad)
	dump := func(ctx context.Context, w io.Writer) error {
		return e.dump(ctx, io.MultiWriter(w, progress), "--compress=0", "--no-subscriptions")
	}
	// The transaction begins before pg_restore does, so that a failover during the restore aborts the rename. A new
	// primary may lack some of the data that pg_restore has written.
	return d.transaction(ctx, func(conn *pgx.Conn) error {
		if err := pipe(ctx, dump, e.restoreStaging); err != nil {
			return err
		}
		if err := d.finish(ctx, conn, "DATABASE "+staging, owner); err != nil {
			return err
		}
		_, err := conn.Exec(ctx, fmt.Sprintf(
			"REVOKE ALL ON DATABASE %[1]s FROM PUBLIC; %[2]s; %[4]s; "+
				"ALTER DATABASE %[1]s CONNECTION LIMIT -1; ALTER DATABASE %[1]s RENAME TO %[3]s",
			staging, strings.Join(grants, "; "), quote(d.Name.Database), e.setRestoring("DEFAULT")))
		return err
	})
}

// restoreStaging runs pg_restore on the staging database.
func (e *extraction) restoreStaging(ctx context.Context, dump io.Reader) error {
	primary, err := e.Destination.Primary(ctx)
	if err != nil {
		return err
	}
	to := maps.Clone(primary)
	to["dbname"] = e.Destination.Staging
	delete(to, "password") // passwords must not appear on a command line (S8)
	return e.Dir.Run(ctx, program.Command{
		Program: "pg_restore", Args: []string{"--exit-on-error", "--no-password", "--dbname=" + to.String()},
		Env: []string{"PGPASSWORD=" + primary["password"]}, Stdin: dump, MinStallTimeout: maxStatement,
	})
}

// DropStaging drops the staging database if it exists. The database is left behind if a node is lost during an
// extraction. DropStaging returns an error if the connection or the statement fails.
func (d Destination) DropStaging(ctx context.Context) error {
	return d.execute(ctx, "DROP DATABASE IF EXISTS "+quote(d.Staging)+" WITH (FORCE)")
}

func (d Destination) execute(ctx context.Context, statement string) error {
	conn, err := d.connectParent(ctx)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	_, err = conn.Exec(ctx, statement)
	return err
}
