package upgrade

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/pg/base/flock"
	"github.com/ramhq/ram/pg/guard"
	"github.com/ramhq/ram/pg/instance/private"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/session"
)

// supported returns the settings of a target that the new version's minor release has.
func (h *Host) supported(to Target) map[string]string {
	settings := map[string]string{}
	maps.Copy(settings, to.Settings)
	if _, set := settings[pg.OutputPluginsSetting]; set && !h.programs(to).HasSetting(pg.OutputPluginsSetting) {
		delete(settings, pg.OutputPluginsSetting)
	}
	return settings
}

// configured returns the settings of the old data directory.
func (h *Host) configured() (map[string]string, error) {
	files, err := h.dir.Conf.Read()
	if err != nil {
		return nil, err
	}
	return private.Configured(files)
}

// oldSettings returns the settings for a private server on the old data directory.
func (h *Host) oldSettings() (map[string]string, error) {
	all, err := h.configured()
	kept := private.ForUpgrade(all)
	// Without these, a checkpoint would remove WAL that is still needed after a rollback.
	for _, name := range []string{"archive_mode", "wal_keep_size"} {
		if value, set := all[name]; set {
			kept[name] = value
		}
	}
	return kept, err
}

// serverOptions writes the configuration of a private server, and returns the settings for its command line, which take
// precedence over postgresql.auto.conf. The empty archive_command makes a server with archive_mode keep its segments
// without archiving them.
func (h *Host) serverOptions(major int, settings map[string]string) (map[string]string, error) {
	options, err := private.WriteConfig(h.dir.User, h.work(fmt.Sprintf("private-%d.conf", major)), settings)
	if err != nil {
		return nil, err
	}
	options["archive_command"], options["jit"] = "", "off"
	if major >= 15 {
		options["archive_library"] = ""
	}
	if major >= 18 {
		options["io_method"] = "sync"
	}
	return options, nil
}

// shellOptions formats settings as pg_upgrade's options for a server, which pass through two shells.
func shellOptions(settings map[string]string) string {
	var words []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		words = append(words, fmt.Sprintf("-c %s='%s'", name, settings[name]))
	}
	return strings.Join(words, " ")
}

const (
	pollInterval = 5 * time.Millisecond
	// shutdownTimeout is how long a leftover private server may take to shut down. It is then killed once its checkpoint
	// has made no progress for as long.
	shutdownTimeout = time.Minute
)

// lock terminates all processes that remain from an earlier call, and returns a locked file for new processes to
// inherit. The caller must close the file.
//
// The servers that pg_upgrade starts can outlive both pg_upgrade and ramd, and so can a pg_ctl that is about to start a
// server. All these processes inherit the lock, so acquiring it proves that none is left. The servers are shut down
// cleanly if possible, because crash recovery would empty the unlogged tables of the old data directory.
func (h *Host) lock(ctx context.Context) (*os.File, error) {
	if err := h.makeWorkDir(); err != nil {
		return nil, err
	}
	file, err := h.dir.User.OpenOrCreate(h.work("lock"))
	if err != nil {
		return nil, err
	}
	for deadline := time.Now().Add(shutdownTimeout); ; {
		// A timeout of zero makes one attempt.
		if err = flock.Lock(file, 0); !errors.Is(err, flock.ErrLocked) {
			break
		}
		for _, dir := range []string{h.dir.Path, h.newDir()} {
			switch port := guard.Port(dir); {
			case port != 0 && port != h.port: // the node's own server
			case time.Now().After(deadline):
				_ = guard.StopUnguarded(ctx, dir, guard.Fast, shutdownTimeout) // it fails only when ctx is done
			case port != 0:
				guard.Signal(dir, guard.Postmaster(dir), syscall.SIGINT)
			}
		}
		if !clock.Sleep(ctx, 10*pollInterval) {
			err = fmt.Errorf("processes of an interrupted pg_upgrade are still running: %w", ctx.Err())
			break
		}
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	// Remove the stale lock file, because PostgreSQL would mistake any process with the ID in that file for a server.
	_ = h.dir.User.Remove(filepath.Join(h.socketDir, ".s.PGSQL."+strconv.Itoa(h.port)+".lock"))
	return file, nil
}

// Connector opens a superuser session in a database, or in ramd's default database if the name is empty. The caller
// must close the session.
type Connector = func(ctx context.Context, database string) (*pgx.Conn, error)

// withServer starts a private server on the data directory, calls fn once it accepts connections, and shuts it down.
func (h *Host) withServer(
	ctx context.Context, programs program.Runner, settings map[string]string, fn func(Connector) error,
) error {
	// -b selects binary upgrade mode, as pg_upgrade does. Without it, autovacuum would run even though it is turned off
	// if a table is old enough, and would change files that must stay equal to those of the standbys. See
	// https://www.postgresql.org/docs/current/routine-vacuuming.html#VACUUM-FOR-WRAPAROUND.
	configure := func() (map[string]string, error) { return h.serverOptions(programs.Binaries.Major, settings) }
	return h.runServer(ctx, programs, []string{"-b"}, configure, fn)
}

// runServer is withServer with the postmaster's arguments, and a function that does the work of serverOptions.
func (h *Host) runServer(
	ctx context.Context, programs program.Runner, args []string, configure func() (map[string]string, error),
	fn func(Connector) error,
) error {
	lock, err := h.lock(ctx)
	if err != nil {
		return err
	}
	defer lock.Close()
	options, err := configure()
	if err != nil {
		return err
	}
	command := program.Command{Args: args, Inherit: lock, DeathSignal: syscall.SIGINT, MinStallTimeout: maxIdle}
	server := private.Start(private.Options{
		Programs: programs, DataDir: h.dir.Path, SocketDir: h.socketDir, Port: h.port, Overrides: options,
		Command: command, Logger: h.dir.Logger,
	})
	if err = server.AwaitReady(ctx); err == nil {
		login := session.Config{
			SocketDir: h.socketDir, Port: h.port, Major: programs.Binaries.Major, LoginCache: new(session.LoginCache),
		}
		err = fn(login.ConnectTo)
	}
	// The server is not killed if ctx is done, because crash recovery would empty the unlogged tables.
	if failure := server.Stop(context.WithoutCancel(ctx)); failure != nil && ctx.Err() == nil {
		return failure
	}
	return err
}

// maxIdle replaces the stall timeout for programs that wait for their child processes.
const maxIdle = 24 * time.Hour

// inSession calls fn with a session in one database.
func inSession(ctx context.Context, connect Connector, database string, fn func(*pgx.Conn) error) error {
	conn, err := connect(ctx, database)
	if err != nil {
		return err
	}
	defer session.Close(conn)
	return fn(conn)
}

// inDatabases calls fn with a session in each database that accepts connections, in the order of their names. It stops
// at the first error.
func inDatabases(ctx context.Context, connect Connector, fn func(database string, conn *pgx.Conn) error) error {
	var names []string
	err := inSession(ctx, connect, "", func(conn *pgx.Conn) (err error) {
		names, err = session.Databases(ctx, conn)
		return err
	})
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := inSession(ctx, connect, name, func(conn *pgx.Conn) error { return fn(name, conn) }); err != nil {
			return fmt.Errorf("database %s: %w", name, err)
		}
	}
	return nil
}

// column returns the only column of a query's result.
func column(ctx context.Context, conn *pgx.Conn, query string) ([]string, error) {
	rows, _ := conn.Query(ctx, query) // CollectRows returns the error
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// pairs returns the result of a query as a map from its first column to its second.
func pairs(ctx context.Context, conn *pgx.Conn, query string) (map[string]string, error) {
	found := map[string]string{}
	var key, value string
	rows, _ := conn.Query(ctx, query) // ForEachRow returns the error
	_, err := pgx.ForEachRow(rows, []any{&key, &value}, func() error {
		found[key] = value
		return nil
	})
	return found, err
}
