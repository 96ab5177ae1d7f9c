package specimport

import (
	"context"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// server is the configuration and state read from a running server.
type server struct {
	// host and port are the address that ramctrl connected to.
	host string
	port int
	// started helps to identify the server, regardless of how it was reached. It is zero for a server that is known
	// only from Patroni's files.
	started time.Time

	major     int
	systemID  string
	standby   bool
	hostname  string
	osUser    string
	superuser string
	binDir    string
	dataDir   string
	confDir   string // directory of postgresql.conf
	settings  map[string]setting
	hba       []hbaLine
	ident     []hbaLine
	receivers []receiver
	slots     []slot
	upstream  pg.Conninfo // standby only; without the password
	ownSlot   string      // standby only; its slot on the upstream
	priority  int         // failover priority

	// From Patroni: the port of its REST API, and user-defined tags.
	healthPort int
	// copiedFrom is the host whose settings were copied because this server could not be read.
	copiedFrom string
	tags       map[string]string
}

// setting is the state of one parameter on a server.
type setting struct {
	value        string // as SHOW prints it
	defaultValue string // PostgreSQL's own default
	set          bool   // by a file, the command line or the environment, and not by default
	source       string // where it is set; empty for a default
	pendingValue string // a different value in a file, pending a restart
}

// receiver is a client that streams WAL from a server.
type receiver struct {
	address, name, slot string
	replays             bool // true for a standby; false for pg_receivewal or a subscription
}

// slot is a replication slot.
type slot struct {
	name, plugin, database string
	active                 bool
	neverUsed              bool // it retains no WAL
}

const identityQuery = `
SELECT pg_postmaster_start_time(), current_setting('server_version_num')::int / 10000,
  (SELECT system_identifier::text FROM pg_control_system()), pg_is_in_recovery(), current_setting('is_superuser') = 'on',
  current_user, (SELECT rolname FROM pg_roles WHERE oid = 10)`

// readServer reads everything from a server that a spec can describe.
func readServer(ctx context.Context, conn *pgx.Conn) (*server, error) {
	s := &server{host: conn.Config().Host, port: int(conn.Config().Port), priority: spec.DefaultPriority}
	var isSuperuser bool
	var role string
	err := conn.QueryRow(ctx, identityQuery).Scan(&s.started, &s.major, &s.systemID, &s.standby,
		&isSuperuser, &role, &s.superuser)
	switch {
	case err != nil:
		return nil, err
	case !isSuperuser:
		return nil, fmt.Errorf("role %s is not a superuser, and cannot read the configuration: "+
			"connect as one, such as user=postgres", role)
	}
	for _, read := range []func(context.Context, *pgx.Conn) error{s.readSettings, s.readHBA, s.readReceivers, s.readSlots, s.readHost} {
		if err := read(ctx, conn); err != nil {
			return nil, err
		}
	}
	s.shorten()
	return s, nil
}

// settingsQuery reads the server's parameters. A role, database or session setting hides the value in the configuration
// files, so the query also reads pg_file_settings. It uses reset_val where SHOW is misleading: TCP settings are shown
// as 0 over a Unix socket, and archive_command is shown as disabled if archive_mode is off.
const settingsQuery = `
SELECT s.name, coalesce(CASE WHEN s.name LIKE 'tcp_%' OR s.name = 'archive_command' THEN s.reset_val
  ELSE current_setting(s.name, true) END, ''), coalesce(s.boot_val, ''),
  s.source, coalesce(s.sourcefile, ''), coalesce(s.sourceline, 0), s.pending_restart,
  coalesce(f.setting, ''), coalesce(f.sourcefile, ''), coalesce(f.sourceline, 0)
FROM pg_settings s LEFT JOIN (
  SELECT DISTINCT ON (lower(name)) name, setting, sourcefile, sourceline FROM pg_file_settings ORDER BY lower(name), seqno DESC
) f ON lower(f.name) = lower(s.name)
WHERE s.context <> 'internal'
UNION ALL
SELECT name, setting, '', 'configuration file', sourcefile, sourceline, false, '', '', 0 FROM pg_file_settings f
WHERE name LIKE '%.%' AND applied AND NOT EXISTS (SELECT FROM pg_settings s WHERE lower(s.name) = lower(f.name))`

func (s *server) readSettings(ctx context.Context, conn *pgx.Conn) error {
	s.settings = map[string]setting{}
	rows, err := conn.Query(ctx, settingsQuery)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var name, source, file, written, writtenIn string
		var line, writtenAt int
		var pending bool
		var current setting
		if err := rows.Scan(&name, &current.value, &current.defaultValue, &source, &file, &line, &pending, &written, &writtenIn, &writtenAt); err != nil {
			return err
		}
		switch source {
		case "configuration file":
			current.set, current.source = true, fileLine(file, line)
		case "command line":
			current.set, current.source = true, source
		case "environment variable":
			current.set = name != "max_stack_depth" // max_stack_depth derives from the kernel's limit
			current.source = "environment of the server"
		case "database", "user", "database user", "client", "session":
			// This session overrides the server's value, which is therefore taken from the configuration files.
			current.set = writtenIn != ""
			current.source = fileLine(writtenIn, writtenAt)
			current.value = written
		}
		if pending && writtenIn != "" {
			current.pendingValue = written
		}
		s.settings[name] = current
	}
	return rows.Err()
}

func fileLine(file string, line int) string {
	if file == "" {
		return ""
	}
	return file + ":" + strconv.Itoa(line)
}

// shorten removes the configuration and data directory prefixes from the sources.
func (s *server) shorten() {
	s.confDir = path.Dir(s.text("config_file"))
	short := func(source string) string {
		return strings.TrimPrefix(strings.TrimPrefix(source, s.confDir+"/"), s.text("data_directory")+"/")
	}
	for name, current := range s.settings {
		current.source = short(current.source)
		s.settings[name] = current
	}
	for _, lines := range [][]hbaLine{s.hba, s.ident} {
		for i := range lines {
			lines[i].source = short(lines[i].source)
		}
	}
}

// text returns the value of a setting, regardless of its source.
func (s *server) text(name string) string { return s.settings[name].value }

const receiversQuery = `
SELECT coalesce(host(r.client_addr), ''), coalesce(r.application_name, ''), coalesce(s.slot_name, ''),
  r.replay_lsn IS NOT NULL AND s.slot_type IS DISTINCT FROM 'logical'
FROM pg_stat_replication r LEFT JOIN pg_replication_slots s ON s.active_pid = r.pid
WHERE r.state <> 'backup' ORDER BY r.client_addr, r.application_name, r.pid`

func (s *server) readReceivers(ctx context.Context, conn *pgx.Conn) (err error) {
	rows, err := conn.Query(ctx, receiversQuery)
	if err != nil {
		return err
	}
	s.receivers, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (r receiver, err error) {
		err = row.Scan(&r.address, &r.name, &r.slot, &r.replays)
		return r, err
	})
	return err
}

func (s *server) readSlots(ctx context.Context, conn *pgx.Conn) error {
	rows, err := conn.Query(ctx, `SELECT slot_name, coalesce(plugin, ''), coalesce(database, ''), active,
		restart_lsn IS NULL AND slot_type = 'physical' AND NOT active AND wal_status IS NULL
		FROM pg_replication_slots WHERE NOT temporary ORDER BY slot_name`)
	if err != nil {
		return err
	}
	s.slots, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (r slot, err error) {
		err = row.Scan(&r.name, &r.plugin, &r.database, &r.active, &r.neverUsed)
		return r, err
	})
	return err
}

const hostQuery = `
SELECT coalesce((SELECT setting FROM pg_config() WHERE name = 'BINDIR'), ''),
  coalesce(pg_read_file('/etc/hostname', 0, 1000, true), ''),
  coalesce(substring(pg_read_file('/proc/self/status', 0, 10000, true) FROM 'Uid:\s+(\d+)'), ''),
  coalesce(pg_read_file('/etc/passwd', 0, 1000000, true), '')`

// readHost reads the server's binary directory, host name, system user and data directory, and the upstream of a
// standby. If the host's files are unreadable, the spec uses the defaults; only a lost connection is an error.
func (s *server) readHost(ctx context.Context, conn *pgx.Conn) error {
	var uid, users string
	if err := conn.QueryRow(ctx, hostQuery).Scan(&s.binDir, &s.hostname, &uid, &users); err != nil && conn.IsClosed() {
		return err
	}
	s.hostname, _, _ = strings.Cut(strings.TrimSpace(s.hostname), ".")
	for line := range strings.Lines(users) {
		if fields := strings.Split(line, ":"); len(fields) > 3 && fields[2] == uid {
			s.osUser = fields[0]
		}
	}
	s.dataDir = s.text("data_directory")
	if !s.standby {
		return nil
	}
	upstream, err := pg.ParseConninfo(s.text("primary_conninfo"))
	if err != nil {
		return nil
	}
	delete(upstream, "password")
	s.upstream, s.ownSlot = upstream, s.text("primary_slot_name")
	return nil
}
