package instance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/session"
)

const (
	// databaseCheckTimeout limits the check of one database.
	databaseCheckTimeout = 30 * time.Second
	// maxFindings and maxIndexNames bound the size of a pg.DatabaseCheck, which is part of every report of the node.
	maxFindings   = 50
	maxIndexNames = 200
)

// See https://www.postgresql.org/docs/current/errcodes-appendix.html.
const (
	sqlStateInvalidParameter = "22023" // a locale that the operating system lacks
	sqlStateNotSupported     = "0A000" // an ICU locale in a build without ICU
	sqlStateNoDatabase       = "3D000"
	sqlStateDataCorrupted    = "XX001"
)

// These queries read only catalogs, and run no code of the database's users.
const (
	// pg_depend omits the collations that are built into PostgreSQL. A user can record any text as a version.
	usedCollationsQuery = `
SELECT oid, format('%s.%I', collnamespace::regnamespace, collname), left(coalesce(collversion, ''), 40) FROM pg_collation
WHERE collprovider <> 'd' AND oid IN (
  SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass
  UNION SELECT unnest(indcollation::oid[]) FROM pg_index
  UNION SELECT unnest(partcollation::oid[]) FROM pg_partitioned_table)
ORDER BY 2`

	defaultCollationQuery = `
SELECT left(coalesce(datcollversion, ''), 40), coalesce(pg_database_collation_actual_version(oid), '')
FROM pg_database WHERE datname = current_database()`

	// Before PostgreSQL 15, a database has no version of its own. initdb records one for each locale that it imports.
	importedDefaultCollationQuery = `
SELECT coalesce(min(collversion), ''), coalesce(min(pg_collation_actual_version(c.oid)), '')
FROM pg_database d JOIN pg_collation c ON lower(replace(collname, '-', '')) = lower(replace(datcollate, '-', ''))
WHERE datname = current_database() AND collprovider = 'c' AND collnamespace = 'pg_catalog'::regnamespace`

	// An index depends on the collations of its keys, and on those of the operators in its expressions and predicate.
	collationIndexesQuery = `
SELECT indexrelid::regclass::text FROM pg_index JOIN pg_class c ON c.oid = indexrelid
WHERE relkind = 'i' AND relpersistence <> 't'
  AND ($1::oid = ANY (indcollation::oid[]) OR concat(indexprs, indpred) LIKE '%:inputcollid ' || $1::oid || ' %')
ORDER BY 1`

	// The only function in pg_toast is the one with which ram 0.2 prewarms, and a host can do without it.
	librariesQuery = `
SELECT DISTINCT probin FROM pg_proc
WHERE prolang = (SELECT oid FROM pg_language WHERE lanname = 'c') AND pronamespace <> 'pg_toast'::regnamespace ORDER BY 1`

	// requirementsQuery returns the same digest in databases for which the other queries would examine the same locales
	// and libraries. The columns of locale providers differ between versions, so they are read from JSON.
	requirementsQuery = `
SELECT sha256(textsend(concat_ws(' ',
  to_jsonb(d) - '{oid,datname,datdba,datacl,datfrozenxid,datminmxid,dattablespace,datconnlimit,datistemplate}'::text[],
  (SELECT jsonb_agg(to_jsonb(c) - '{oid,collnamespace,collowner}'::text[] ORDER BY collname, oid) FROM pg_collation c
    WHERE oid IN (SELECT oid FROM (` + usedCollationsQuery + `) used)
      OR lower(replace(collname::text, '-', '')) = lower(replace(datcollate::text COLLATE "C", '-', ''))),
  (SELECT jsonb_agg(setconfig ORDER BY setrole) FROM pg_db_role_setting WHERE setdatabase = d.oid),
  to_jsonb(ARRAY(` + librariesQuery + `)))))::text
FROM pg_database d WHERE datname = current_database()`

	unloggedSequencesQuery = `SELECT oid::regclass::text FROM pg_class WHERE relkind = 'S' AND relpersistence = 'u' ORDER BY 1`
)

// defaultCollationOID is the entry of pg_collation that stands for the default collation of the database.
const defaultCollationOID = 100

// CheckDatabases compares the requirements of each database that accepts connections with this host. If sequences is
// set, it also reads every unlogged sequence, which only a primary can do. It opens one session at a time. The first
// failure is returned in the Error field, and does not keep other databases from being checked. CheckDatabases is safe
// for concurrent use.
//
// The host can change at any time. Of the unchanged databases that had the same requirements in the previous call, one
// is therefore checked. The others are skipped if it has no findings.
func (mon *Monitor) CheckDatabases(ctx context.Context, sequences bool) pg.DatabaseCheck {
	c := databaseChecker{Monitor: mon, sequences: sequences}
	databases, err := c.begin(ctx)
	if err != nil {
		return pg.DatabaseCheck{Error: fmt.Sprintf("check the databases: %v", err)}
	}
	earlier := *cmp.Or(mon.requirements.Load(), new(requirementsByDatabase))
	known := requirementsByDatabase{}
	met := map[string]bool{} // the digests of the requirements that this call has found the host to meet
	for _, database := range databases {
		previous := earlier[database]
		// A stamp (session.CatalogStamp) shows whether the catalogs of a database may have changed since it was taken.
		stillMet := met[previous.digest] && c.stamps[database].Unchanged(previous.stamp)
		if stillMet && !sequences {
			known[database] = previous
			continue
		}
		findingsBefore := c.findings
		digest, err := c.check(ctx, database)
		if err != nil && c.found.Error == "" {
			c.found.Error = fmt.Sprintf("check database %s: %v", database, err)
		}
		passed := err == nil && c.findings == findingsBefore
		if passed && digest != "" {
			known[database] = requirements{c.stamps[database], digest}
			met[digest] = true
		}
	}
	mon.requirements.Store(&known)
	c.found.CollationVersions = slices.Compact(slices.Sorted(slices.Values(c.found.CollationVersions)))
	return c.found
}

// requirementsByDatabase has the databases in which a check had no findings. It is never modified once it is stored.
type requirementsByDatabase map[string]requirements

// requirements is the result of requirementsQuery, with a stamp from before the query ran.
type requirements struct {
	stamp  session.CatalogStamp
	digest string
}

// databaseChecker holds the state of one call of CheckDatabases.
type databaseChecker struct {
	*Monitor
	sequences bool
	// role is the superuser that the server accepts. libDir is the value of $libdir.
	role, libDir string
	found        pg.DatabaseCheck
	indexNames   int // in found
	findings     int // including those that found omits
	stamps       map[string]session.CatalogStamp
}

// begin sets role, libDir and stamps, and returns the databases that accept connections.
func (c *databaseChecker) begin(ctx context.Context) (databases []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, databaseCheckTimeout)
	defer cancel()
	err = c.sessions.withSession(ctx, func(conn *pgx.Conn) error {
		c.role = conn.Config().User
		if err := conn.QueryRow(ctx, "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'").Scan(&c.libDir); err != nil {
			return err
		}
		c.stamps, err = session.ReadCatalogStamps(ctx, conn)
		if err != nil {
			return err
		}
		databases, err = session.Databases(ctx, conn)
		return err
	})
	return databases, err
}

// check checks one database, and returns the digest of its requirements, or an empty string if it admits no session.
func (c *databaseChecker) check(ctx context.Context, database string) (digest string, err error) {
	ctx, cancel := context.WithTimeout(ctx, databaseCheckTimeout)
	defer cancel()
	config, err := c.sessions.login().ConnConfig(c.role, database)
	if err != nil {
		return "", err
	}
	config.RuntimeParams["lock_timeout"] = "1s"
	conn, err := session.Login(ctx, config)
	switch {
	case session.HasCode(err, sqlStateNoDatabase): // it was dropped or renamed meanwhile
		return "", nil
	case lacksDatabaseLocale(err):
		c.add(pg.Incompatibility{Kind: pg.LocaleMissing, Database: database})
		return "", nil
	case err != nil:
		return "", err
	}
	defer session.Close(conn)
	err = errors.Join(conn.QueryRow(ctx, requirementsQuery).Scan(&digest),
		c.checkCollations(ctx, conn, database), c.checkLibraries(ctx, conn, database))
	if err != nil || !c.sequences {
		return digest, err
	}
	return digest, c.checkSequences(ctx, conn, database)
}

// lacksDatabaseLocale reports whether a login failed because the host lacks the locale of the database. The error has no
// SQLSTATE of its own, and its message may be translated.
func lacksDatabaseLocale(err error) bool {
	server, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return false
	}
	lacksLibcLocale := server.Routine == "CheckMyDatabase" && strings.Contains(server.Detail, "setlocale()")
	return lacksLibcLocale || server.Routine == "report_newlocale_failure"
}

// add counts a finding, and adds it to the result within the limits of maxFindings and maxIndexNames.
func (c *databaseChecker) add(x pg.Incompatibility) {
	if c.findings++; c.findings <= maxFindings {
		x.Indexes = x.Indexes[:min(len(x.Indexes), maxIndexNames-c.indexNames)]
		c.indexNames += len(x.Indexes)
		c.found.Incompatibilities = append(c.found.Incompatibilities, x)
	}
}

// usedCollation is a row of usedCollationsQuery.
type usedCollation struct {
	OID            uint32
	Name, Recorded string
}

// checkCollations adds a finding for the default collation, and for each collation in use, whose version on this host
// differs from the recorded one. It also adds one for a collation whose locale the host lacks.
func (c *databaseChecker) checkCollations(ctx context.Context, conn *pgx.Conn, database string) error {
	query, byDefault := defaultCollationQuery, pg.Incompatibility{Kind: pg.CollationChanged, Database: database}
	if c.cfg.Major < 15 {
		query = importedDefaultCollationQuery
	}
	if err := conn.QueryRow(ctx, query).Scan(&byDefault.Recorded, &byDefault.Actual); err != nil {
		return err
	}
	if err := c.compareVersions(ctx, conn, defaultCollationOID, byDefault); err != nil {
		return err
	}
	rows, _ := conn.Query(ctx, usedCollationsQuery)
	collations, err := pgx.CollectRows(rows, pgx.RowToStructByPos[usedCollation])
	if err != nil {
		return err
	}
	for _, used := range collations {
		x := pg.Incompatibility{Kind: pg.CollationChanged, Database: database, Name: used.Name, Recorded: used.Recorded}
		// libc reports its version even for a locale that it lacks. Only a comparison loads the locale.
		err := conn.QueryRow(ctx, "SELECT coalesce(pg_collation_actual_version($1), ''), 'a' < 'b' COLLATE "+used.Name,
			used.OID).Scan(&x.Actual, nil)
		switch {
		case session.HasCode(err, sqlStateInvalidParameter, sqlStateNotSupported):
			c.add(pg.Incompatibility{Kind: pg.LocaleMissing, Database: database, Name: used.Name})
		case err != nil:
			return err
		default:
			if err := c.compareVersions(ctx, conn, used.OID, x); err != nil {
				return err
			}
		}
	}
	return nil
}

// compareVersions adds x with the indexes of the collation if its two versions differ. Some collations, such as C and
// C.UTF-8, have no version.
func (c *databaseChecker) compareVersions(ctx context.Context, conn *pgx.Conn, collation uint32, x pg.Incompatibility) (err error) {
	if x.Actual == "" {
		return nil
	}
	c.found.CollationVersions = append(c.found.CollationVersions, x.Actual)
	if x.Recorded == "" || x.Recorded == x.Actual {
		return nil
	}
	rows, _ := conn.Query(ctx, collationIndexesQuery, collation)
	x.Indexes, err = pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return err
	}
	x.IndexCount = len(x.Indexes)
	c.add(x)
	return nil
}

// checkLibraries looks for the files without loading them, because loading runs their code.
func (c *databaseChecker) checkLibraries(ctx context.Context, conn *pgx.Conn, database string) error {
	var searchPath string
	if err := conn.QueryRow(ctx, "SHOW dynamic_library_path").Scan(&searchPath); err != nil {
		return err
	}
	rows, _ := conn.Query(ctx, librariesQuery)
	libraries, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, name := range libraries {
		if !slices.ContainsFunc(c.libraryFiles(name, searchPath), c.mayExist) {
			c.add(pg.Incompatibility{Kind: pg.LibraryMissing, Database: database, Name: name})
		}
	}
	return err
}

// libraryFiles returns the paths at which PostgreSQL looks for a library. From version 18 on, it also searches
// dynamic_library_path for a name that begins with $libdir/.
//
// See https://www.postgresql.org/docs/current/xfunc-c.html#XFUNC-C-DYNLOAD.
func (c *databaseChecker) libraryFiles(name, searchPath string) (files []string) {
	paths := []string{name}
	if c.cfg.Major >= 18 {
		name = strings.TrimPrefix(name, "$libdir/")
	}
	if !strings.Contains(name, "/") {
		for _, dir := range filepath.SplitList(searchPath) {
			paths = append(paths, dir+"/"+name)
		}
	}
	for _, path := range paths {
		if rest, found := strings.CutPrefix(path, "$libdir"); found {
			path = c.libDir + rest
		} else if !filepath.IsAbs(path) {
			path = filepath.Join(c.cfg.DataDir, path)
		}
		files = append(files, path, path+".so")
	}
	return files
}

// mayExist checks a path with the privileges of PostgreSQL's user, because the path comes from the catalog.
func (c *databaseChecker) mayExist(path string) bool {
	err := c.dir.User.Do(func() error {
		_, err := os.Stat(path)
		return err
	})
	return !errors.Is(err, fs.ErrNotExist)
}

// checkSequences reads each sequence in its own transaction, because the lock table may be too small for all of them.
// It skips a sequence that was dropped meanwhile or is locked.
func (c *databaseChecker) checkSequences(ctx context.Context, conn *pgx.Conn, database string) error {
	rows, _ := conn.Query(ctx, unloggedSequencesQuery)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, name := range names {
		if len(c.found.BrokenSequences) == maxFindings {
			break
		}
		_, err := conn.Exec(ctx, "SELECT pg_sequence_last_value($1::text::regclass)", name)
		if err == nil {
			continue
		}
		server, fromServer := errors.AsType[*pgconn.PgError](err)
		if !fromServer {
			return err
		}
		// read_seq_tuple is the routine that rejects an invalid page of a sequence. Other errors of the server are
		// ignored.
		if server.Routine == "read_seq_tuple" || server.Code == sqlStateDataCorrupted {
			c.found.BrokenSequences = append(c.found.BrokenSequences, pg.BrokenSequence{Database: database, Name: name})
		}
	}
	return err
}
