package logical

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
)

// maxStatement replaces the stall timeout of programs, which are idle while the server builds an index.
const maxStatement = 7 * 24 * time.Hour

// The sections of a dump. The first has the definitions that rows need, and the second the indexes, constraints and
// triggers, and the refreshes of materialized views.
const preData, postData = "--section=pre-data", "--section=post-data"

// withoutConfigurations returns the arguments that keep pg_dump from reading the configuration tables and sequences of
// extensions. It would read such a sequence even for a dump without data, and fail if it lacks the privilege.
func (d *database) withoutConfigurations(ctx context.Context) ([]string, error) {
	return d.list(ctx, `SELECT format('--exclude-table-data="%s"."%s"', replace(nspname, '"', '""'), replace(relname, '"', '""'))
		FROM `+storedRelations+` r WHERE condition IS NOT NULL`)
}

// dumpCommand returns the pg_dump of a schema into a file. args must exclude the rows.
func (m *Migration) dumpCommand(from pg.Conninfo, file string, args ...string) program.Command {
	connection, env := programLogin(from)
	return program.Command{
		Program: "pg_dump", MinStallTimeout: maxStatement, Env: append(env, transferOptions(nil)),
		Args: append(args, "--no-password", connection, "--format=custom", "--file="+file, "--no-sync", "--compress=0",
			"--lock-wait-timeout=2000", "--no-blobs", "--no-publications", "--no-subscriptions", "--no-security-labels",
			"--exclude-schema="+pg.MigrationPrefix+"????????", "--exclude-schema="+pg.GateSchema),
	}
}

// programLogin returns the argument and the environment with which a program logs in. Passwords must not appear on a
// command line (S8).
func programLogin(login pg.Conninfo) (argument string, env []string) {
	login = maps.Clone(login)
	if password, has := login["password"]; has {
		env = []string{"PGPASSWORD=" + password}
		delete(login, "password")
	}
	return "--dbname=" + login.String(), env
}

// inStaging returns the parameters of a login to a server for its staging database.
func (m *Migration) inStaging(login pg.Conninfo) pg.Conninfo {
	login = maps.Clone(login)
	login["dbname"] = m.name()
	login["application_name"] = applicationName
	return login
}

// dumpEntry is a line of pg_restore --list. Its object, which is the type, schema, name and owner, is the same in the dump
// of another server.
type dumpEntry struct{ line, object string }

var (
	entryLine = regexp.MustCompile(`(?m)^\d+; \d+ \d+ (.*)$`)
	// omittedObjects matches the objects that stay behind. The privileges on PostgreSQL's own objects are the provider's,
	// and may concern functions that only its servers have.
	omittedObjects = regexp.MustCompile(`^(ACL (pg_catalog|information_schema) |(COMMENT - )?EVENT TRIGGER |USER MAPPING )`)
)

// extensionEntries is a query for the name of each extension, with the beginning of each dumpEntry.object that belongs
// to it. Of its members, a dump has only the privileges and policies, which cannot be restored without them. The option
// --exclude-extension would omit those too, but is new in PostgreSQL 17.
const extensionEntries = `SELECT extname::text, prefix FROM pg_extension e, LATERAL (
	VALUES (format('EXTENSION - %s ', extname)), (format('COMMENT - EXTENSION %I ', extname))
	UNION ALL SELECT unnest(CASE
		WHEN c.oid IS NOT NULL THEN ARRAY[
			format('ACL %s %s %I ', nspname, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, relname),
			format('ACL %s COLUMN %I.', nspname, relname),
			format('POLICY %s %s ', nspname, relname), format('ROW SECURITY %s %s ', nspname, relname)]
		WHEN p.oid IS NOT NULL THEN ARRAY[format('ACL %s %s %I(%s) ', nspname,
			CASE prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END, proname, pg_get_function_identity_arguments(p.oid))]
		WHEN o.type = 'schema' THEN ARRAY[format('ACL - SCHEMA %s ', o.identity), format('DEFAULT ACL %s ', o.name)]
		ELSE ARRAY[format('ACL %s %s %s ', coalesce(o.schema, '-'), upper(translate(o.type, '-', ' ')), o.name)] END)
	FROM pg_depend d CROSS JOIN pg_identify_object(classid, objid, 0) o
	LEFT JOIN pg_class c ON classid = 'pg_class'::regclass AND c.oid = objid
	LEFT JOIN pg_proc p ON classid = 'pg_proc'::regclass AND p.oid = objid
	LEFT JOIN pg_namespace n ON n.oid = coalesce(relnamespace, pronamespace)
	WHERE refclassid = 'pg_extension'::regclass AND refobjid = e.oid AND deptype = 'e') entries(prefix)`

// entriesOfExtensions returns the beginnings of the dump's entries for the extensions that omits selects.
func (d *database) entriesOfExtensions(ctx context.Context, omits func(extension string) bool) ([]string, error) {
	extensions, err := d.list(ctx, "SELECT extname::text FROM pg_extension")
	omitted := slices.DeleteFunc(extensions, func(name string) bool { return !omits(name) })
	if len(omitted) == 0 {
		return nil, err
	}
	return d.list(ctx, "SELECT prefix FROM ("+extensionEntries+") e WHERE extname = ANY ("+textArray(omitted)+")")
}

// listEntries returns the entries of a dump that are migrated. omitted is a result of entriesOfExtensions.
func (m *Migration) listEntries(ctx context.Context, dump string, omitted []string) ([]dumpEntry, error) {
	var list strings.Builder
	err := m.Cluster.Programs.Run(ctx, program.Command{Program: "pg_restore", Args: []string{"--list", dump}, Stdout: &list})
	if err != nil {
		return nil, err
	}
	var entries []dumpEntry
	for _, match := range entryLine.FindAllStringSubmatch(list.String(), -1) {
		entry := dumpEntry{line: match[0], object: match[1]}
		isOfExtension := slices.ContainsFunc(omitted, func(prefix string) bool { return strings.HasPrefix(entry.object, prefix) })
		if !isOfExtension && !omittedObjects.MatchString(entry.object) {
			entries = append(entries, entry)
		}
	}
	return entries, nil
}

func (m *Migration) leavesExtension(name string) bool {
	return m.leaves("extension "+name) || m.leaves("extension "+ident(name))
}

// isLeftExtension returns the condition of leavesExtension for a column extname.
func (m *Migration) isLeftExtension() string {
	return `(ARRAY[format('extension %s', extname), format('extension "%s"', extname)] && ` + textArray(m.LeaveBehind) + ")"
}

// restore runs pg_restore for some entries of a dump, in the staging database of a server. With an error, it returns the
// statements that the server has rejected, if any.
func (m *Migration) restore(
	ctx context.Context, dump string, entries []dumpEntry, login pg.Conninfo, args ...string,
) (failures restoreFailures, err error) {
	var lines strings.Builder
	for _, entry := range entries {
		lines.WriteString(entry.line + "\n")
	}
	list := dump + ".list"
	if err := m.Cluster.Programs.User.WriteFile(list, []byte(lines.String())); err != nil {
		return nil, err
	}
	connection, env := programLogin(m.inStaging(login))
	err = m.Cluster.Programs.Run(ctx, program.Command{
		Program: "pg_restore", MinStallTimeout: maxStatement, Line: failures.add,
		Args: append(args, "--no-password", "--no-tablespaces", "--use-list="+list, connection, dump),
		// The copy is made durable once, at its end.
		Env: append(env, transferOptions(map[string]string{"synchronous_commit": "off"})),
	})
	return failures, err
}

// restoreFailures collects the errors of pg_restore, each with the first line of its statement.
type restoreFailures []string

// add implements program.Command.Line. It returns true, so that the line also stays in the program's error.
func (r *restoreFailures) add(line string) bool {
	if _, message, isError := strings.Cut(line, "could not execute query: ERROR:"); isError {
		*r = append(*r, strings.TrimSpace(message))
	}
	if statement, isStatement := strings.CutPrefix(line, "Command was: "); isStatement && len(*r) > 0 {
		last := &(*r)[len(*r)-1]
		*last = fmt.Sprintf("%.120s: %s", strings.TrimRight(statement, " (;"), *last)
	}
	return true
}
