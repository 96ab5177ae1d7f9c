package upgrade

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/datadir"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/serverlog"
)

// Findings are the results of Check. Each message ends with the action to take.
type Findings struct {
	// Problems would make the upgrade fail or lose data. Warnings would not.
	Problems, Warnings []string
}

func (f *Findings) problem(format string, args ...any) {
	f.Problems = append(f.Problems, fmt.Sprintf(format, args...))
}

// add records a non-nil error as a problem.
func (f *Findings) add(err error) {
	if err != nil {
		f.problem("%v", err)
	}
}

// The programs that pg_upgrade runs, in addition to those that program.Find requires.
var (
	oldPrograms = []string{"pg_controldata", "pg_ctl", "pg_resetwal"}
	newPrograms = append([]string{"pg_upgrade", "pg_dump", "pg_dumpall", "pg_restore", "psql", "vacuumdb"}, oldPrograms...)
)

func checkPrograms(b program.Binaries, names []string) error {
	missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return unix.Access(b.Path(name), unix.X_OK) == nil
	})
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("a major upgrade needs %s in %s: install the server and client packages of PostgreSQL %d",
		strings.Join(missing, ", "), b.Dir, b.Major)
}

// Check examines whether this host can be upgraded. It changes nothing, and takes about as long as one session in each
// database. connect opens a superuser session in a database of the local primary or standby; if it is nil, only files
// are examined. Rehearse finds the remaining problems.
func (h *Host) Check(ctx context.Context, to Target, connect Connector) Findings {
	c := checker{Host: h, to: to}
	c.add(checkPrograms(h.dir.Binaries, oldPrograms))
	c.add(checkPrograms(to.Binaries, newPrograms))
	// The paths that the upgrade creates must not exist yet.
	c.add(h.checkUnused(to.Binaries.Major))
	c.checkPaths()
	c.checkAutoConf()
	c.checkLimits()
	// checkSettings runs the new programs, and would repeat the problems of checkAutoConf.
	if len(c.Problems) == 0 {
		c.add(c.checkSettings(ctx))
	}
	c.findDirectories(ctx)
	for _, name := range []string{"shared_preload_libraries", "session_preload_libraries"} {
		for _, library := range pg.SplitList(to.Settings[name]) {
			c.checkLibrary(library, "parameter "+name)
		}
	}
	if connect != nil {
		err := c.checkObjects(ctx, connect)
		// A connection can time out just before ctx reports its deadline.
		if deadline, hasDeadline := ctx.Deadline(); hasDeadline && !time.Now().Before(deadline) {
			c.Warnings = append(c.Warnings, "not all databases could be checked in time: run ramctrl upgrade rehearse")
		} else if err != nil {
			c.problem("could not query PostgreSQL: %v; try again", err)
		}
	}
	c.checkSpace()
	return c.Findings
}

// recheck repeats the parts of Check whose result a client can change until the server stops. connect opens a session
// on a private server, which no client can reach. The error lists all problems.
func (h *Host) recheck(ctx context.Context, to Target, connect Connector) error {
	c := checker{Host: h, to: to, private: true}
	c.checkAutoConf()
	c.findDirectories(ctx)
	if err := c.checkObjects(ctx, connect); err != nil {
		return fmt.Errorf("check the stopped server: %w", err)
	}
	if len(c.Problems) > 0 {
		return errors.New(strings.Join(c.Problems, "; "))
	}
	return nil
}

// checker collects Findings.
type checker struct {
	*Host
	Findings
	to Target
	// private is set if the server under examination is a private one.
	private bool
	// libDir and shareDir belong to the new installation. They are empty if they are unknown.
	libDir, shareDir string
	// catalogs is the size of the system catalogs of all databases.
	catalogs pg.Bytes
	// columnVersions is set if a column in any database has pg.ColumnVersionOption.
	columnVersions bool
}

func (c *checker) checkPaths() {
	for _, path := range []string{c.dir.Path, c.socketDir, c.dir.Binaries.Dir, c.to.Binaries.Dir} {
		splitsList := path == c.socketDir && strings.Contains(path, ",") // unix_socket_directories is a list
		if strings.ContainsAny(path, "\"'`$\\\n") || splitsList {
			c.problem("pg_upgrade cannot pass the path %q to a shell: use one without quotes, backslashes, commas and $", path)
		}
	}
	var parent, base unix.Stat_t
	err := c.dir.User.Do(func() error { return unix.Stat(filepath.Join(c.dir.Path, "base"), &base) })
	if err == nil && unix.Stat(filepath.Dir(c.dir.Path), &parent) == nil && base.Dev != parent.Dev {
		c.problem("hard links cannot be created next to %s, because its files are on another file system than %s: "+
			"change data_dir to a directory inside that file system", c.dir.Path, filepath.Dir(c.dir.Path))
	}
	if err := c.dir.User.CheckWritable(filepath.Dir(c.dir.Path)); err != nil {
		c.problem("the new data directory cannot be created in %s: %v; make it writable for system user %s",
			filepath.Dir(c.dir.Path), err, c.dir.User.Name)
	}
}

// checkSpace checks that there is room for a copy of the catalogs, their new version, the dump, the bundle, and the WAL
// generated by restoring the dump.
func (c *checker) checkSpace() {
	c.checkSpaceIn(filepath.Dir(c.dir.Path), 4*c.catalogs+100*pg.MB)
	// That WAL then moves to the disk of the old version's WAL, which is kept for a rollback.
	if wal := datadir.LinkedWAL(c.dir.User, c.dir.Path); wal != "" {
		c.checkSpaceIn(wal, c.catalogs+32*pg.MB)
	}
}

func (c *checker) checkSpaceIn(dir string, need pg.Bytes) {
	var s unix.Statfs_t
	if unix.Statfs(dir, &s) != nil {
		return
	}
	if free := pg.Bytes(s.Bavail) * pg.Bytes(s.Bsize); free < need {
		c.problem("the upgrade needs about %s in %s, but %s are free: free some space", need.Human(), dir, free.Human())
	}
}

// checkAutoConf checks the parameters that were set with ALTER SYSTEM, which the drift policy may keep.
func (c *checker) checkAutoConf() {
	files, err := c.dir.Conf.Read()
	c.add(err)
	entries, _ := pg.ParseConf(files.Auto) // the drift check reports a syntax error
	for _, entry := range entries {
		c.checkParameter(entry.Name, entry.Value, "ALTER SYSTEM")
	}
}

// checkSettings has the new version read the node's settings, and adds a problem for each one that it rejects. They are
// tried individually after a failure, because PostgreSQL's message does not always name the parameter. An error means
// that the settings could not be tested.
func (c *checker) checkSettings(ctx context.Context) error {
	files, err := c.dir.Conf.Read()
	if err = errors.Join(err, c.dir.State.Prepare()); err != nil {
		return err
	}
	// These are the target's settings, except one that its minor release may lack.
	settings := c.supported(c.to)
	altered, _ := private.Configured(pg.ConfigFiles{Auto: files.Auto}) // the drift check reports a syntax error
	maps.Copy(settings, altered)
	path := filepath.Join(c.socketDir, "upgrade-"+rand.Text()+".conf") // checks run concurrently
	defer c.dir.User.Remove(path)
	all, err := c.rejection(ctx, path, settings)
	if all == "" {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		remedy := "change it in the spec"
		if _, isAltered := altered[name]; isAltered {
			remedy = "run ALTER SYSTEM RESET " + name
		}
		if reason, _ := c.rejection(ctx, path, map[string]string{name: settings[name]}); reason != "" {
			c.problem("PostgreSQL %d rejects the value of %s (%s): %s", c.to.Binaries.Major, name, reason, remedy)
		}
	}
	// After a timeout, each call of rejection has added the same warning.
	c.Warnings = slices.Compact(c.Warnings)
	if len(c.Problems) == 0 {
		// No setting is rejected by itself, so the cause is their combination.
		c.problem("PostgreSQL %d rejects the parameters (%s): change them in the spec", c.to.Binaries.Major, all)
	}
	return nil
}

// rejection writes settings to the file at path, and returns why the new version rejects them, or an empty string.
func (c *checker) rejection(ctx context.Context, path string, settings map[string]string) (string, error) {
	if err := c.dir.User.WriteFile(path, []byte(pg.RenderConf("written by ramd for a check", settings))); err != nil {
		return "", err
	}
	var lines []string
	// With -C, the server prints a setting and exits before it checks its data directory.
	err := c.programs(c.to).Run(ctx, program.Command{
		Program: "postgres", Args: []string{"-C", "port", "-c", "config_file=" + path, "-c", "lc_messages=C", "-D", "/"},
		Line: func(text string) bool { lines = append(lines, text); return true },
	})
	switch messages := serverlog.ErrorLines(lines); {
	case err == nil:
		return "", nil
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		c.Warnings = append(c.Warnings, "the parameters could not be checked in time: run ramctrl upgrade rehearse")
		return "", nil
	case len(messages) == 0:
		return "", fmt.Errorf("could not check the parameters: %w; try again", err)
	default:
		return strings.Join(messages[:max(1, len(messages)-1)], "; "), nil // the last one only names the file
	}
}

// checkParameter checks a parameter that was set outside the spec, with the given command.
func (c *checker) checkParameter(name, value, command string) {
	major := c.to.Binaries.Major
	was, existed := pg.LookupSetting(name, c.dir.Major)
	setting, exists := pg.LookupSetting(name, major)
	switch {
	case !existed: // pg_settings does not list it, as is the case for role
	case !exists:
		c.problem("PostgreSQL %d has no parameter %s: run %s RESET %s", major, name, command, name)
	case setting.Check(value) != nil && was.Check(value) == nil:
		// A value that fails the check for the old version too is not a consequence of the upgrade.
		c.problem("PostgreSQL %d rejects the value of %s (%v): run %s RESET %s",
			major, name, setting.Check(value), command, name)
	}
}

func (c *checker) findDirectories(ctx context.Context) {
	dirs, err := c.programs(c.to).Directories(ctx)
	if err != nil {
		c.Warnings = append(c.Warnings, fmt.Sprintf("the extensions of PostgreSQL %d were not checked on this host (%v): "+
			"make sure that they are installed", c.to.Binaries.Major, err))
		return
	}
	c.libDir = dirs.Libraries
	c.shareDir = dirs.Shared
}

// checkLibrary checks that the new version has a shared library. The argument user describes the object that needs the
// library.
func (c *checker) checkLibrary(library, user string) {
	name := strings.TrimPrefix(library, "$libdir/")
	if c.libDir != "" && !program.HasLibrary(c.to.Settings["dynamic_library_path"], c.libDir, name) {
		c.problem("%s needs the library %s, which is not in %s: install its package for PostgreSQL %d",
			user, name, c.libDir, c.to.Binaries.Major)
	}
}

func (c *checker) checkObjects(ctx context.Context, connect Connector) error {
	if err := inSession(ctx, connect, "", func(conn *pgx.Conn) error { return c.checkCluster(ctx, conn) }); err != nil {
		return err
	}
	err := inDatabases(ctx, connect, func(name string, conn *pgx.Conn) error { return c.checkDatabase(ctx, name, conn) })
	if c.columnVersions && pg.ParseRelease(c.to.Binaries.Version) < pg.FirstWithColumnVersions(c.to.Binaries.Major) {
		c.problem("%s", columnVersionProblem(c.to))
	}
	return err
}

// columnVersionProblem explains why columns with pg.ColumnVersionOption cannot be upgraded to a release. The option
// belongs to PostgreSQL's checks of composite values, so ram does not remove it.
func columnVersionProblem(to Target) string {
	remedy := fmt.Sprintf("a release of PostgreSQL %d from November 2026 or later", to.Binaries.Major)
	if first := pg.FirstWithColumnVersions(to.Binaries.Major); first != 0 {
		remedy = fmt.Sprintf("PostgreSQL %s or later", first)
	}
	return fmt.Sprintf("PostgreSQL %s was released before the minor release that this cluster has run, and rejects the "+
		"column option %s that it stores: install %s", to.Binaries.Version, pg.ColumnVersionOption, remedy)
}

// checkDatabase checks that the new installation has the extensions and libraries of one database, and checks its
// publications. It also updates columnVersions and catalogs. OIDs from 16384 on are those of user-defined objects.
func (c *checker) checkDatabase(ctx context.Context, database string, conn *pgx.Conn) error {
	extensions, extensionsErr := column(ctx, conn, "SELECT extname FROM pg_extension ORDER BY 1")
	for _, name := range extensions {
		if c.shareDir == "" || name == "pgraft" { // ramd installs pgraft
			continue
		}
		searchPath := c.to.Settings["extension_control_path"]
		if !program.IsInstalled(searchPath, "$system", c.shareDir, "extension/"+name+".control") {
			c.problem("database %s has the extension %s, which PostgreSQL %d lacks on this host: install its package, "+
				"or drop the extension", database, name, c.to.Binaries.Major)
		}
	}
	libraries, librariesErr := column(ctx, conn, `SELECT DISTINCT probin FROM pg_proc
		WHERE oid >= 16384 AND probin IS NOT NULL AND prolang = (SELECT oid FROM pg_language WHERE lanname = 'c') ORDER BY 1`)
	for _, library := range libraries {
		c.checkLibrary(library, "database "+database)
	}
	var versioned bool
	versionsErr := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_attribute, unnest(attoptions) o
		WHERE attrelid >= 16384 AND NOT attisdropped AND starts_with(o, '`+pg.ColumnVersionOption+`='))`).Scan(&versioned)
	c.columnVersions = c.columnVersions || versioned
	var size int64
	err := conn.QueryRow(ctx, `SELECT sum(pg_total_relation_size(oid))::bigint FROM pg_class
		WHERE oid < 16384 AND relkind = 'r' AND NOT `+dataRelations).Scan(&size)
	c.catalogs += pg.Bytes(size)
	return errors.Join(extensionsErr, librariesErr, versionsErr, err, c.checkPublications(ctx, database, conn))
}

// A rule finds objects that prevent or affect an upgrade.
type rule struct {
	// query returns the names of the objects. text is the format of the message for each of them.
	query, text string
	// before limits the rule to earlier versions of the old server. Zero means no limit.
	before int
	// onStandby is set if the objects are not replicated, so that standbys are checked too. warns is set if the objects
	// do not prevent the upgrade.
	onStandby, warns bool
	// needsClients is set if the query examines connections, which a private server does not have.
	needsClients bool
	// declared is the warning that replaces text if the object is one of Target.Slots.
	declared string
}

// rules mostly find objects that a rehearsal would miss, because a schema-only copy lacks them, and that pg_upgrade
// would discard silently.
var rules = []rule{
	{
		query: "SELECT datname FROM pg_database WHERE NOT datallowconn AND datname <> 'template0' OR datconnlimit = -2",
		text:  "database %s does not accept connections, which pg_upgrade requires: allow them, or drop the database",
	},
	{
		query: "SELECT rolname FROM pg_roles WHERE oid = 10 AND NOT (rolcanlogin AND rolsuper)",
		text:  "pg_upgrade logs in as the bootstrap superuser: run ALTER ROLE %s LOGIN SUPERUSER",
	},
	{
		query: "SELECT quote_literal(gid) FROM pg_prepared_xacts",
		text:  "pg_upgrade cannot carry over the prepared transaction %s: run COMMIT PREPARED or ROLLBACK PREPARED",
	},
	{
		query: "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary",
		text: "the logical replication slot %s would be lost, because pg_upgrade keeps such slots only from PostgreSQL 17 " +
			"on, and no consumer has confirmed all its changes on the primary: let its consumer catch up, or drop the slot",
		before: pg.SlotUpgradeVersion,
		declared: "the logical replication slot %s is created again; the upgrade is rolled back unless its consumer " +
			"confirms all changes during the write pause",
		onStandby: true,
	},
	{
		query:        "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary AND NOT active",
		needsClients: true,
		text: "the logical replication slot %s has no consumer, and the upgrade fails unless all its changes have been " +
			"received: start the consumer, or drop the slot",
	},
	{
		query: "SELECT subname FROM pg_subscription", before: 17,
		text: "subscription %s would lose its position, because pg_upgrade keeps it only from PostgreSQL 17 on: " +
			"drop it, and subscribe again after the upgrade",
	},
	{
		query: "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary " +
			"AND NOT starts_with(slot_name, '" + pg.SlotPrefix + "')",
		text: "the consumer of the physical replication slot %s cannot continue on the new version: " +
			"initialize it again afterwards",
		warns: true,
	},
	{
		// The names of the origins that belong to subscriptions begin with pg_.
		query: "SELECT roname FROM pg_replication_origin WHERE NOT starts_with(roname, 'pg_')",
		text: "pg_upgrade discards the replication origin %s: stop the program that uses it, record the result of " +
			"pg_replication_origin_progress, and create and advance the origin again afterwards",
		warns: true,
	},
	{
		query: "SELECT name FROM pg_settings WHERE name = 'track_commit_timestamp' AND setting = 'on'",
		text: "pg_upgrade discards the commit timestamps that %s has recorded, so pg_xact_commit_timestamp will return " +
			"null for existing rows: copy those that you need into a column first",
		warns: true,
	},
}

// checkCluster checks the objects that belong to no database.
func (c *checker) checkCluster(ctx context.Context, conn *pgx.Conn) error {
	var isStandby bool
	if err := conn.QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&isStandby); err != nil {
		return err
	}
	for _, r := range rules {
		otherVersion := r.before != 0 && c.dir.Major >= r.before
		leftToPrimary := isStandby && !r.onStandby
		lacksClients := c.private && r.needsClients
		if otherVersion || leftToPrimary || lacksClients {
			continue
		}
		names, err := column(ctx, conn, r.query+" ORDER BY 1")
		if err != nil {
			return err
		}
		for _, name := range names {
			switch {
			case r.declared != "" && slices.Contains(c.to.Slots, name):
				c.Warnings = append(c.Warnings, fmt.Sprintf(r.declared, name))
			case r.warns:
				c.Warnings = append(c.Warnings, fmt.Sprintf(r.text, name))
			default:
				c.problem(r.text, name)
			}
		}
	}
	plugins, err := pairs(ctx, conn, "SELECT slot_name, plugin FROM pg_replication_slots WHERE plugin IS NOT NULL")
	for _, slot := range slices.Sorted(maps.Keys(plugins)) {
		c.checkLibrary(plugins[slot], "replication slot "+slot)
		if pg.ParseRelease(c.to.Binaries.Version).RestrictsOutputPlugins() && !pg.PermitsOutputPlugin(c.to.Settings, plugins[slot]) {
			c.problem("PostgreSQL %s does not permit the plugin %s of replication slot %s: declare the slot in the spec, "+
				"or add the plugin to the parameter %s", c.to.Binaries.Version, plugins[slot], slot, pg.OutputPluginsSetting)
		}
	}
	// The settings of roles and databases are replicated, so only the primary checks them.
	if err != nil || isStandby {
		return err
	}
	var command, assignment string
	rows, _ := conn.Query(ctx, `SELECT
			CASE WHEN setrole = 0 AND setdatabase <> 0 THEN 'ALTER DATABASE ' || quote_ident(datname)
			ELSE 'ALTER ROLE ' || coalesce(quote_ident(rolname), 'ALL')
				|| coalesce(' IN DATABASE ' || quote_ident(datname), '') END,
			unnest(setconfig)
		FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase LEFT JOIN pg_roles r ON r.oid = setrole
		ORDER BY 1, 2`)
	_, err = pgx.ForEachRow(rows, []any{&command, &assignment}, func() error {
		name, value, _ := strings.Cut(assignment, "=")
		c.checkParameter(name, value, command)
		return nil
	})
	return err
}
