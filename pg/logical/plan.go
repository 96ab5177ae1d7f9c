package logical

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/session"
)

// Scratch describes the temporary server into which Inspect restores the origin's schema and some rows.
type Scratch struct {
	// Dir is replaced, and removed afterwards. Its path must be short enough for a socket.
	Dir string
	// Settings are those of the cluster, of which the server needs the libraries.
	Settings map[string]string
	// Timeout limits its work. What it has not tried by then is a warning.
	Timeout time.Duration
}

// Inspect finds everything that prevents the migration, or that would differ afterwards. It changes nothing on the
// origin, and needs no server of the cluster. It returns an error if the origin cannot be read.
func (m *Migration) Inspect(ctx context.Context, target Target, scratch Scratch) (Findings, error) {
	origin, err := m.connect(ctx, OnOrigin)
	if err != nil {
		return Findings{}, err
	}
	defer origin.close()
	f, err := origin.inspect(ctx, target)
	if err != nil || f.Encoding == "" { // its version is not supported
		return f, err
	}
	limited, cancel := context.WithTimeout(ctx, scratch.Timeout)
	defer cancel()
	blockers := len(f.Blockers)
	err = m.rehearse(limited, origin, target, scratch, &f)
	switch {
	case err == nil:
	case limited.Err() != nil && ctx.Err() == nil:
		f.warn("the schema is too large to be tried within %s, so only the copy shows whether PostgreSQL %d accepts it",
			scratch.Timeout, target.Major)
	case blockers > 0: // a missing right makes pg_dump fail too
		f.warn("whether PostgreSQL %d accepts the schema is not known until the other problems are solved", target.Major)
	default:
		return f, fmt.Errorf("restore the origin's schema into a temporary server: %w", err)
	}
	return f, nil
}

// Reach returns an error unless the origin can be reached. If hasCopy is set, it must also have the migration's schema.
func (m *Migration) Reach(ctx context.Context, hasCopy bool) error {
	origin, err := m.connect(ctx, OnOrigin)
	if err != nil {
		return err
	}
	defer origin.close()
	if !hasCopy {
		return nil
	}
	_, err = origin.readToken(ctx)
	if errors.Is(err, ErrSuperseded) { // a plan may be made from an earlier stage
		return nil
	}
	if errors.Is(err, errNoSchema) {
		return fmt.Errorf("%s is not the server that was copied, because it lacks schema %s: correct host and port",
			m.Origin.Host, m.name())
	}
	return err
}

// onScratch names the temporary server in messages.
const onScratch Side = "temporary server"

// scratchPort only names the socket in Scratch.Dir.
const scratchPort = 5432

// rehearse dumps the origin's schema and restores it into a temporary server. Whatever that server rejects becomes a
// blocker in f; an error means that the rehearsal itself has failed.
func (m *Migration) rehearse(ctx context.Context, origin *database, target Target, scratch Scratch, f *Findings) error {
	programs := m.Cluster.Programs
	if err := programs.User.RemoveAll(scratch.Dir); err != nil {
		return err
	}
	defer programs.User.RemoveAll(scratch.Dir) // otherwise the next rehearsal removes it
	if err := m.writeLogin(scratch.Dir); err != nil {
		return err
	}
	dump := filepath.Join(scratch.Dir, "schema")
	command := m.dumpCommand(m.Origin.conninfo(scratch.Dir), dump, "--schema-only")
	err := origin.yielding(ctx, func(ctx context.Context) error { return programs.Run(ctx, command) })
	if err != nil {
		return err
	}
	server, err := startScratch(ctx, programs, scratch)
	if err != nil {
		return err
	}
	defer server.Kill()
	login := session.Config{
		SocketDir: scratch.Dir, Port: scratchPort, Major: programs.Binaries.Major, LoginCache: new(session.LoginCache),
	}
	conn, err := login.Connect(ctx)
	if err != nil {
		return err
	}
	admin := &database{Conn: conn, migration: m, side: onScratch}
	defer admin.close()

	missing, err := m.checkExtensions(ctx, origin, admin, f)
	if err != nil {
		return err
	}
	// pg_restore needs every role to which the dump refers.
	if err := m.createPlaceholders(ctx, origin, admin); err != nil {
		return err
	}
	for _, role := range target.Roles { // the owner may be one that the origin lacks
		if err := admin.run(ctx, "DO $ram$ BEGIN EXECUTE "+literal("CREATE ROLE "+ident(role))+
			"; EXCEPTION WHEN duplicate_object OR reserved_name THEN END $ram$"); err != nil {
			return err
		}
	}
	if err := conn.PgConn().Exec(ctx, target.Create(m.name(), f.Properties)).Close(); err != nil {
		if ctx.Err() != nil {
			return ctx.Err() // a timeout says nothing about the database
		}
		f.block("the database cannot be created (%v): install its locale on every node, or declare another one", err)
		return nil
	}
	omits := func(name string) bool { return m.leavesExtension(name) || slices.Contains(missing, name) }
	omitted, err := origin.entriesOfExtensions(ctx, omits)
	if err != nil {
		return err
	}
	entries, err := m.listEntries(ctx, dump, omitted)
	if err != nil {
		return err
	}
	failures, err := m.restore(ctx, dump, entries, pg.NodeConninfo(scratch.Dir, scratchPort, pg.Superuser))
	// Otherwise the rejected statements explain the error of pg_restore, and are findings.
	if err != nil && (ctx.Err() != nil || len(failures) == 0) {
		return err
	}
	rejected := f.addRejectedExtensions(m, failures)
	// The objects that need such an extension fail too, and have no remedy of their own.
	if len(rejected) == 0 {
		f.addFailures(failures, programs.Binaries)
	}

	restored, err := m.connectUnprivileged(ctx, login)
	if err != nil {
		return err
	}
	defer restored.close()
	// Other findings name the missing extensions.
	reduced := *m
	reduced.LeaveBehind = slices.Clone(m.LeaveBehind)
	for _, name := range slices.Concat(missing, rejected) {
		reduced.LeaveBehind = append(reduced.LeaveBehind, "extension "+name)
	}
	r := rehearsal{Migration: &reduced, scratch: restored, findings: f}
	return origin.yielding(ctx, r.run)
}

// extensionFailure matches an element of restoreFailures about an extension, and captures its name and the error.
var extensionFailure = regexp.MustCompile(`^CREATE EXTENSION IF NOT EXISTS "?([^ "]+).*?: (.*)`)

// addRejectedExtensions adds a blocker for each extension that is installed, but cannot be created in a copy, and returns
// their names. pg_cron, for example, accepts only the database that a parameter names.
func (f *Findings) addRejectedExtensions(m *Migration, failures restoreFailures) (names []string) {
	for _, failure := range failures {
		if match := extensionFailure.FindStringSubmatch(failure); match != nil {
			object := "extension " + match[1]
			f.requireConsent(m, object, fmt.Sprintf("%s cannot be created in a copy (%s): drop it on the origin", object, match[2]))
			names = append(names, match[1])
		}
	}
	return names
}

// addFailures adds the blockers for the statements of the schema that a server has rejected.
func (f *Findings) addFailures(failures restoreFailures, server program.Binaries) {
	// PostgreSQL itself stores this option, so changing the table is no remedy.
	others := slices.DeleteFunc(slices.Clone(failures), func(text string) bool {
		return strings.Contains(text, pg.ColumnVersionOption)
	})
	if first := pg.FirstWithColumnVersions(server.Major); first != 0 && len(others) < len(failures) {
		f.block("PostgreSQL %s was released before the origin's minor release, and rejects the column option %s that it "+
			"stores: install PostgreSQL %s or later", server.Version, pg.ColumnVersionOption, first)
		failures = others
	}
	for _, failure := range firstOf(failures) {
		f.block("PostgreSQL %d rejects a part of the schema (%s): change or drop that object on the origin", server.Major, failure)
	}
}

func startScratch(ctx context.Context, programs program.Runner, scratch Scratch) (*private.Server, error) {
	data := filepath.Join(scratch.Dir, "data")
	err := programs.Run(ctx, program.Command{Program: "initdb", Args: []string{
		"--pgdata", data, "--username", pg.Superuser, "--auth", "trust", "--encoding", "UTF8", "--locale", "C", "--no-sync",
	}})
	if err != nil {
		return nil, err
	}
	// Like the servers of pg_upgrade, this one needs the cluster's libraries and capacities to restore a schema.
	settings := private.ForUpgrade(scratch.Settings)
	settings["fsync"] = "off"
	overrides, err := private.WriteConfig(programs.User, filepath.Join(scratch.Dir, "postgresql.conf"), settings)
	if err != nil {
		return nil, err
	}
	server := private.Start(private.Options{
		Programs: programs, DataDir: data, SocketDir: scratch.Dir, Port: scratchPort, Overrides: overrides,
	})
	if err := server.AwaitReady(ctx); err != nil {
		server.Kill()
		return nil, errors.Join(err, server.Wait())
	}
	return server, nil
}

// checkExtensions compares the origin's extensions with those that are installed. It returns the missing ones. An
// extension in Migration.LeaveBehind counts as missing; any other missing one blocks the migration.
func (m *Migration) checkExtensions(ctx context.Context, origin, scratch *database, f *Findings) (missing []string, err error) {
	type extension struct{ Name, Version string }
	used, err := rowsOf[extension](ctx, origin, "SELECT extname::text, extversion FROM pg_extension ORDER BY 1")
	if err != nil {
		return nil, err
	}
	available, err := rowsOf[extension](ctx, scratch, "SELECT name::text, coalesce(default_version, '') FROM pg_available_extensions")
	for _, e := range used {
		i := slices.IndexFunc(available, func(a extension) bool { return a.Name == e.Name })
		object := "extension " + e.Name
		switch {
		case i < 0 || m.leaves(object):
			missing = append(missing, e.Name)
			f.requireConsent(m, object, object+" is not installed in the cluster: install its package on every node")
		case available[i].Version != e.Version:
			f.warn("%s arrives in version %s instead of %s: read its release notes", object, available[i].Version, e.Version)
		}
	}
	return missing, err
}
