package recovery

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/pg/instance/session"
)

// CopyOptions specify the recovery of a Copy.
type CopyOptions struct {
	// Fetch must place tablespaces in directories that no other server uses.
	Fetch FetchFunc
	// DownloadsReads is set if Fetch provides files whose blocks are downloaded when they are read.
	DownloadsReads bool
	RecoveryOptions
	// NodeSettings are private.Recovery.Own. Settings count as such too, and all of them apply after the recovery.
	NodeSettings, Settings map[string]string
}

// Copy is a recovered backup that belongs to no cluster, with its running temporary server. It is not safe for
// concurrent use.
type Copy struct {
	// Recovered.Warnings name the libraries that the server lacks.
	Recovered datadir.Recovered
	server    *tempServer
	settings  map[string]string // CopyOptions.Settings
	libraries private.Libraries // those that the server should preload
}

// StartCopy recovers a backup in the Recoverer's own data directory, which must be empty, and starts a server on the
// Recoverer's own socket. That server is isolated as in Verify, and has no prepared transactions. It preloads the
// libraries of the backup, of its WAL and of the node, unless o.Settings has shared_preload_libraries. The caller must
// call Kill, and remove the directory.
//
// StartCopy returns a *TargetError if the available WAL does not contain the target, and ErrNewTablespace.
func (r *Recoverer) StartCopy(ctx context.Context, o CopyOptions) (*Copy, error) {
	if err := o.check(); err != nil {
		return nil, err
	}
	if err := r.fetch(ctx, r.dir.Path, o.Fetch); err != nil {
		return nil, err
	}
	if err := datadir.AllowTablespaces(r.dir.User, r.dir.Path, false); err != nil {
		return nil, err
	}
	own := map[string]string{}
	maps.Copy(own, o.NodeSettings)
	maps.Copy(own, o.Settings)
	own["dynamic_shared_memory_type"] = "mmap" // a killed server then leaves nothing in /dev/shm
	s := &tempServer{
		r: r, dir: r.dir.Path, aux: r.dir.State.SocketDir(), port: r.login().Port, progress: o.Progress,
		name: "server", logIsTemporary: true, own: &pg.ConfigFiles{Managed: pg.RenderConf("", own)},
		downloadsReads: o.DownloadsReads,
	}
	report(o.Progress, RecoveryProgress{Phase: PhaseRecover})
	recovered, err := r.recoverTo(ctx, s, o.RecoveryOptions)
	needsTablespace := err != nil && (tablespaceDenied.MatchString(err.Error()) ||
		tablespaceMissing.MatchString(err.Error()))
	if needsTablespace {
		return nil, fmt.Errorf("%w; %w, and its replay would write to the original location; "+
			"choose a later backup or an earlier target, or restore the backup as a new cluster", err, ErrNewTablespace)
	}
	if err != nil {
		return nil, err
	}
	if err := s.abortPrepared(); err != nil {
		return nil, err
	}
	recovered.Backup = o.Backup
	s.progress = nil
	maps.Copy(s.settings, o.Settings)
	c := &Copy{Recovered: recovered, server: s, settings: o.Settings}
	if !c.hasChosenLibraries() {
		c.libraries = s.knownLibraries()
	}
	if err := c.start(ctx); err != nil {
		return nil, err
	}
	return c, nil
}

// hasChosenLibraries reports whether CopyOptions.Settings determines the libraries.
func (c *Copy) hasChosenLibraries() bool {
	_, chosen := c.settings[private.PreloadSetting]
	return chosen
}

// start starts the server with c.libraries.
func (c *Copy) start(ctx context.Context) error {
	omitted, err := c.server.startWithLibraries(ctx, c.libraries)
	if err != nil {
		return fmt.Errorf("start the recovered server: %w", err)
	}
	c.Recovered.Warnings = ""
	if len(omitted) > 0 {
		c.Recovered.Warnings = strings.Join(omitted, "; ") + "; the tables and indexes of an extension may return wrong " +
			"results or lose changes without its library, so install it if a database uses it"
	}
	return nil
}

// PreloadFor restarts the server if it lacks the library of an extension in one of the databases. Such an extension was
// created after the backup. libraryOf returns the library that an extension needs, or an empty string. An empty name
// selects a default database, and a nil list all of them. A database that cannot be read is ignored.
func (c *Copy) PreloadFor(ctx context.Context, databases []string, libraryOf func(extension string) string) (err error) {
	if c.hasChosenLibraries() {
		return nil
	}
	if databases == nil {
		if databases, err = c.server.databases(ctx); err != nil {
			return err
		}
	}
	wanted := c.libraries
	for _, database := range databases {
		for _, extension := range c.extensionsIn(ctx, database) {
			if library := libraryOf(extension); library != "" {
				wanted = wanted.With(library)
			}
		}
	}
	if len(wanted) == len(c.libraries) {
		return ctx.Err()
	}
	c.libraries = wanted
	if err := c.server.stop(ctx); err != nil {
		return err
	}
	return c.start(ctx)
}

// extensionsIn returns nil if the database cannot be read. Its user then gets the same error.
func (c *Copy) extensionsIn(ctx context.Context, database string) []string {
	conn, err := c.Connect(ctx, database)
	if err != nil {
		return nil
	}
	defer session.Close(conn)
	rows, _ := conn.Query(ctx, "SELECT extname FROM pg_catalog.pg_extension ORDER BY 1")
	extensions, _ := pgx.CollectRows(rows, pgx.RowTo[string])
	return extensions
}

// tablespaceMissing matches PostgreSQL's messages if the location of a new tablespace is unusable on this host.
var tablespaceMissing = regexp.MustCompile(`directory "/.*" does not exist|could not set permissions on directory`)

// Connect opens a superuser session, in a default database if database is empty. Triggers do not fire in it. The caller
// must close it.
func (c *Copy) Connect(ctx context.Context, database string) (*pgx.Conn, error) {
	return c.server.session(ctx, database)
}

// Reconfigure restarts the server with additional settings.
func (c *Copy) Reconfigure(ctx context.Context, settings map[string]string) error {
	if err := c.server.stop(ctx); err != nil {
		return err
	}
	maps.Copy(c.server.settings, settings)
	return c.server.start(ctx)
}

// Kill kills the server, if it is running.
func (c *Copy) Kill() { c.server.process.Kill() }

// DetachSubscriptions is the part of Isolate that keeps DROP SUBSCRIPTION from dropping a slot of the original cluster.
func (c *Copy) DetachSubscriptions(ctx context.Context) (warnings []string, err error) {
	return c.server.runReview(ctx, "", detachSubscriptions)
}

// Isolate disables subscriptions and scheduled jobs as RestoreOptions.Copy does, and returns the warnings.
func (c *Copy) Isolate(ctx context.Context) (warnings []string, err error) {
	return c.server.review(ctx, true)
}

// withoutWorkers are common libraries that start no background workers.
var withoutWorkers = private.Libraries{"auto_explain", "pg_stat_statements", "pgaudit"}

// Release shuts the server down, and leaves a durable data directory that pg_ctl can start. The configuration of the
// backup is replaced, except for its libraries, because it would archive to the original cluster. Only PostgreSQL's
// system user can log in, as the given role or as the role with its own name.
func (c *Copy) Release(ctx context.Context, superuser string) error {
	s, as := c.server, c.server.r.dir.User
	if err := s.stop(ctx); err != nil {
		return err
	}
	needed := s.sources
	needed.Own = nil
	settings := needed.Settings()
	for name := range settings {
		settings[name] = s.settings[name] // the recovery may have raised it
	}
	settings["min_wal_size"] = max(80*pg.MB, 2*s.segmentSize).String()
	settings["max_wal_size"] = max(pg.GB, 2*s.segmentSize).String()
	maps.Copy(settings, s.forQueries)
	if mayRunJobs := private.LibrariesOf(s.forQueries).Without(withoutWorkers); len(mayRunJobs) > 0 {
		// The background workers of a library would run the jobs of the original cluster.
		settings["max_worker_processes"] = "0"
		settings["max_logical_replication_workers"] = "0"
	}
	maps.Copy(settings, c.settings)
	ident := fmt.Sprintf("owner %[1]q %[1]q\nowner %[1]q %[2]q\n", as.Name, superuser)
	in := func(name string) string { return filepath.Join(s.dir, name) }
	err := errors.Join(
		as.WriteFile(in("postgresql.conf"), []byte(pg.RenderConf("the settings that this copy needs", settings))),
		as.WriteFile(in(pg.HBAFile), []byte("local all all peer map=owner\n")),
		as.WriteFile(in(pg.IdentFile), []byte(ident)),
		datadir.AllowTablespaces(as, s.dir, true),
	)
	for _, name := range []string{datadir.ManagedConf, datadir.MarkerFile, "postmaster.opts"} {
		err = errors.Join(err, datadir.RemoveIfExists(as, in(name)))
	}
	if err != nil {
		return err
	}
	return s.r.flushTree(s.dir)
}
