package logical

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/sys/unix"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/instance/session"
)

// Migration describes one migration at one moment. Its methods do not modify it, and may be called concurrently.
type Migration struct {
	// ID is eight hexadecimal digits, which are part of the names of the migration's objects.
	ID string
	// Serial and Term are the fencing token. Neither ever decreases. A side rejects changes under a token that is lower
	// than one which it has seen, so a process that was suspended or partitioned cannot undo later work.
	Serial, Term uint64
	// Serving is the side that accepts the applications.
	Serving Side
	Origin  Origin
	Cluster Cluster
	// WALLimit is the WAL that the migration's slots may retain on either side.
	WALLimit pg.Bytes
	// LeaveBehind has the names of the objects that may stay behind, and of the differences that are accepted.
	LeaveBehind []string
	// Progress, if not nil, receives the progress of long work. The sizes are estimates, and zero if unknown.
	Progress func(activity string, done, total pg.Bytes)
	// OnCopyRetains, if not nil, periodically receives the WAL that the slot of Copy retains. Its result replaces WALLimit,
	// which may change in the hours of a copy.
	OnCopyRetains func(retained pg.Bytes) (limit pg.Bytes)
}

// Side is one of the two databases. Its value names it in messages.
type Side string

// The sides of a migration.
const (
	OnOrigin  Side = "origin"
	OnCluster Side = "cluster"
)

// Origin has the parameters for logging in to the foreign server, always with verified TLS.
type Origin struct {
	Host                     string
	Port                     int
	Database, User, Password string
	// CAs are the PEM certificates that verify the server.
	CAs []byte
}

// Cluster describes the local primary.
type Cluster struct {
	Database string
	// Connect opens a superuser session with pg.SessionSettings. An empty name stands for any database.
	Connect func(ctx context.Context, database string) (*pgx.Conn, error)
	// Login has the parameters with which PostgreSQL's programs log in as a superuser, including the password.
	Login    pg.Conninfo
	Programs program.Runner
	DataDir  string
	// Applier is the name of the role that owns the cluster's subscription.
	Applier string
	// Reader is the role with which the origin subscribes to the cluster, and Publisher has the other parameters of that
	// connection. Publisher is nil if the migration has no way back.
	Reader    session.Role
	Publisher pg.Conninfo
	// PoolerRole is the role with which poolers look up passwords. It need not exist, and no gate applies to it.
	PoolerRole string
}

var (
	// ErrBroken marks an error after which replication cannot continue without a new copy.
	ErrBroken = errors.New("replication cannot continue")
	// ErrNotBegun marks an error of Copy that has occurred before anything was changed on either side.
	ErrNotBegun = errors.New("the copy has not begun")
	// ErrInterrupted marks an error of a Copy that has added to the work which the next call keeps.
	ErrInterrupted = errors.New("the copy was interrupted")
	// ErrSuperseded is returned if a side has seen a higher fencing token.
	ErrSuperseded = errors.New("a later stage of the migration has superseded this work")
)

// markedError matches a sentinel without adding it to the message.
type markedError struct {
	error
	mark error
}

func (e markedError) Unwrap() []error { return []error{e.error, e.mark} }

func brokenf(format string, args ...any) error {
	return markedError{fmt.Errorf(format, args...), ErrBroken}
}

// name is that of the migration's schema, publication and subscription on each side, and of the database during the
// copy. It needs no quotes.
func (m *Migration) name() string { return pg.MigrationPrefix + m.ID }

func (m *Migration) slotPrefix() string { return pg.MigrationSlotPrefix + m.ID + "_" }

// guardSlot is the slot on the origin that trails the changes which no failover of the cluster can lose.
func (m *Migration) guardSlot() string { return m.slotPrefix() + "guard" }

// workingSlot is the copy of the guard from which the primary of this term receives changes. The worker of an earlier
// primary, which may still be running, has another name and so cannot advance it.
func (m *Migration) workingSlot() string { return m.slotPrefix() + strconv.FormatUint(m.Term, 10) }

// reverseSlot is the slot on the cluster from which the origin receives changes.
func (m *Migration) reverseSlot() string { return m.slotPrefix() + "reverse" }

func (m *Migration) reverses() bool { return m.Cluster.Publisher != nil }

func (m *Migration) leaves(object string) bool { return slices.Contains(m.LeaveBehind, object) }

func (m *Migration) report(activity string, done, total pg.Bytes) {
	if m.Progress != nil {
		m.Progress(activity, done, total)
	}
}

// applicationName identifies the sessions of all migrations.
const applicationName = "ram migration"

// transferSettings make the text of every value independent of the configuration of its server. They apply to every
// process that writes or reads such text.
var transferSettings = map[string]string{
	"DateStyle": "ISO", "IntervalStyle": "postgres", "extra_float_digits": "3", "bytea_output": "hex",
	"lc_monetary": "C", "array_nulls": "on", "xmloption": "content",
	// A limit that is meant for applications would stop replication for good at one large transaction.
	"statement_timeout": "0", "lock_timeout": "0", "default_transaction_read_only": "off",
}

// sessionSettings are added to transferSettings in the migration's own sessions, if the server has them.
var sessionSettings = map[string]string{
	"TimeZone": "UTC", "standard_conforming_strings": "on", "quote_all_identifiers": "off", "jit": "off",
	"default_transaction_isolation": "read committed", "synchronous_commit": "on", "application_name": applicationName,
	// A table whose policies would hide rows causes an error.
	"row_security": "off",
	// This exceeds deadlock_timeout, after which PostgreSQL cancels an autovacuum that holds the lock.
	"lock_timeout":                        "2s",
	"idle_in_transaction_session_timeout": "0", "idle_session_timeout": "0", "transaction_timeout": "0",
	// The locks, the snapshot and the temporary slot of a session must not outlive a lost ramd.
	"client_connection_check_interval": "1s", "tcp_user_timeout": "30s",
	"tcp_keepalives_idle": "10", "tcp_keepalives_interval": "5", "tcp_keepalives_count": "4",
}

const (
	connectTimeout = 10 * time.Second
	// unacknowledgedLimit ends a connection to an origin that has become unreachable. Statements have no timeout, because
	// some take hours.
	unacknowledgedLimit = 30 * time.Second
)

// conninfo returns the parameters with which libpq connects to the origin, given the directory of writeLogin.
func (o Origin) conninfo(dir string) pg.Conninfo {
	c := pg.NodeConninfo(o.Host, o.Port, o.User)
	c.VerifyServer(filepath.Join(dir, caFile))
	c["dbname"] = o.Database
	c["passfile"] = filepath.Join(dir, passwordFile)
	c["application_name"] = applicationName
	c["connect_timeout"] = strconv.Itoa(int(connectTimeout.Seconds()))
	c["keepalives_idle"] = "10"
	c["tcp_user_timeout"] = strconv.FormatInt(unacknowledgedLimit.Milliseconds(), 10)
	return c
}

// config returns the configuration of a session on the origin.
func (o Origin) config() (*pgx.ConnConfig, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(o.CAs) {
		return nil, errors.New("ca_file has no PEM certificate: save the CA bundle of the origin's provider there")
	}
	// Every parameter is specified, so that libpq's environment variables have no effect.
	config, err := pgx.ParseConfig(pg.Conninfo{
		"host": o.Host, "port": strconv.Itoa(o.Port), "user": o.User, "dbname": o.Database, "password": "unset",
		"sslmode": "disable", "target_session_attrs": "any",
	}.String())
	if err != nil {
		return nil, err
	}
	config.Password = o.Password
	// These replace the placeholders above. Without fallbacks, no connection is attempted without TLS.
	config.TLSConfig = &tls.Config{RootCAs: roots, ServerName: o.Host, MinVersion: tls.VersionTLS12}
	config.Fallbacks = nil
	config.ConnectTimeout = connectTimeout
	config.DialFunc = (&net.Dialer{KeepAlive: 5 * time.Second, Control: limitUnacknowledged}).DialContext
	config.RuntimeParams = map[string]string{
		"search_path": "pg_catalog", "role": "none", "client_encoding": "UTF8", "application_name": applicationName,
	}
	return config, nil
}

func limitUnacknowledged(_, _ string, c syscall.RawConn) (err error) {
	return errors.Join(c.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(unacknowledgedLimit.Milliseconds()))
	}), err)
}

// explain returns a failed login as an error that ends with the next action.
func (o Origin) explain(err error) error {
	const invalidPassword, invalidAuthorization, unknownDatabase, noPrivilege = "28P01", "28000", "3D000", "42501"
	if failed, ok := errors.AsType[*pgconn.ConnectError](err); ok {
		err = failed.Unwrap() // its own message repeats the parameters
	}
	_, isCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	remedy := "check host and port, and that every node can reach the origin with TLS"
	switch {
	case isCertificate:
		remedy = "check that ca_file has the origin's CA, and that host is a name in its certificate"
	case session.HasCode(err, invalidPassword):
		remedy = "correct the user or the password"
	case session.HasCode(err, invalidAuthorization):
		remedy = "allow the user to log in from every node"
	case session.HasCode(err, unknownDatabase):
		remedy = "correct the attribute database"
	case session.HasCode(err, noPrivilege):
		remedy = fmt.Sprintf("give role %s the attribute REPLICATION, and the privilege CONNECT", o.User)
	}
	return fmt.Errorf("cannot log in to the origin %s: %w; %s", o.Host, err, remedy)
}

// connectReplication opens a logical replication connection to the origin, without any timeout.
func (o Origin) connectReplication(ctx context.Context) (*pgconn.PgConn, error) {
	config, err := o.config()
	if err != nil {
		return nil, err
	}
	config.RuntimeParams["replication"] = "database"
	conn, err := pgconn.ConnectConfig(ctx, &config.Config)
	if err != nil {
		return nil, o.explain(err)
	}
	// The creation of a slot waits for running transactions, but blocks none.
	if err := conn.Exec(ctx, applySettings()+"; SET lock_timeout = 0").Close(); err != nil {
		_ = conn.Close(ctx)
		return nil, err
	}
	return conn, nil
}

// applySettings returns the statement that prepares a session on either side.
func applySettings() string {
	settings := maps.Clone(transferSettings)
	maps.Copy(settings, sessionSettings)
	var rows []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		rows = append(rows, fmt.Sprintf("(%s, %s)", literal(name), literal(settings[name])))
	}
	return "SELECT count(set_config(name, value, false)) FROM (VALUES " + commas(rows) + ") s(name, value) " +
		"WHERE current_setting(name, true) IS NOT NULL"
}

// connect opens a session in the migrated database of a side. The caller must close it.
func (m *Migration) connect(ctx context.Context, side Side) (*database, error) {
	if side == OnCluster {
		return m.connectCluster(ctx, m.Cluster.Database)
	}
	config, err := m.Origin.config()
	if err != nil {
		return nil, err
	}
	conn, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, m.Origin.explain(err)
	}
	return m.prepare(ctx, conn, OnOrigin, m.Origin.Database)
}

// connectCluster opens a session in a database of the cluster, or in any if the name is empty.
func (m *Migration) connectCluster(ctx context.Context, name string) (*database, error) {
	conn, err := m.Cluster.Connect(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("connect to the cluster's primary: %w", err)
	}
	return m.prepare(ctx, conn, OnCluster, name)
}

// prepare applies the migration's settings to a new session, and reads the server's version. It closes conn after an
// error.
func (m *Migration) prepare(ctx context.Context, conn *pgx.Conn, side Side, name string) (*database, error) {
	d := &database{Conn: conn, migration: m, side: side, name: name}
	statements := applySettings()
	if d.encoding() == "SQL_ASCII" {
		// The server converts nothing either way, but would reject the keys that are no valid UTF-8.
		statements += "; SET client_encoding = 'SQL_ASCII'"
	}
	err := inOrder(ctx, d.statement(statements), func(ctx context.Context) error {
		return d.get(ctx, "SELECT current_setting('server_version_num')::int / 10000", &d.major)
	})
	if err != nil {
		d.close()
		return nil, err
	}
	return d, nil
}

// The files of writeLogin.
const caFile, passwordFile = "ca.pem", "pgpass"

// writeLogin writes the files with which libpq logs in to the origin into a new or existing directory. The password comes
// first, because loginDir counts as complete once it has the CAs.
func (m *Migration) writeLogin(dir string) error {
	line, err := pg.PassfileEntry{User: m.Origin.User, Password: m.Origin.Password}.Line()
	if err != nil {
		return err
	}
	as := m.Cluster.Programs.User
	if err := as.MakeDir(dir); err != nil {
		return err
	}
	if err := as.WriteFile(filepath.Join(dir, passwordFile), []byte(line)); err != nil {
		return err
	}
	return as.WriteFile(filepath.Join(dir, caFile), m.Origin.CAs)
}

// temporaryDir is the directory of PostgreSQL's temporary files, relative to the data directory. PostgreSQL removes its
// entries that begin with "pgsql_tmp" when it starts, and omits it from backups and clones.
//
// See RemovePgTempFiles in PostgreSQL's fd.c.
const temporaryDir = "base/pgsql_tmp"

// loginDir is the directory of the subscription's login files, relative to the data directory. A server that has been
// restarted or promoted lacks it, so its worker cannot connect before the working slot has been replaced.
func (m *Migration) loginDir() string {
	return filepath.Join(temporaryDir, "pgsql_tmp.ram-migration-"+m.ID)
}

// dumpDir is the directory of the dumps of the schema, relative to the data directory.
func (m *Migration) dumpDir() string { return m.loginDir() + "-dump" }

func (m *Migration) inDataDir(path string) string { return filepath.Join(m.Cluster.DataDir, path) }

// writeLoginIn is writeLogin for one of the directories in temporaryDir.
func (m *Migration) writeLoginIn(dir string) error {
	if err := m.Cluster.Programs.User.MakeDir(m.inDataDir(temporaryDir)); err != nil {
		return err
	}
	return m.writeLogin(m.inDataDir(dir))
}

// transferOptions returns transferSettings and further settings as an environment variable for libpq.
func transferOptions(more map[string]string) string {
	settings := maps.Clone(transferSettings)
	maps.Copy(settings, more)
	return "PGOPTIONS=" + pg.CommandLineOptions(settings)
}
