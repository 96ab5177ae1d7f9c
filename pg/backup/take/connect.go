package take

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"net"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/internal/replication"
)

// The base backup protocol differs between PostgreSQL versions. Unknown future versions are assumed to use the newest
// protocol implemented here. See https://www.postgresql.org/docs/current/protocol-replication.html.
const (
	oldestMajor = 13
	// From this version on, options are parenthesized, and a single COPY carries all archives and the manifest.
	singleCopyMajor = 15
)

// source is a replication connection to the server being backed up.
type source struct {
	conn        *pgconn.PgConn
	hijacked    *pgconn.HijackedConn // replaces conn once the backup has started
	role        string
	major       int
	version     string // without the distribution's suffix
	systemID    pg.SystemID
	segmentSize int64 // bytes
	checksums   bool  // data_checksums
}

// connect opens a replication connection and identifies the server.
func connect(ctx context.Context, c pg.Conninfo, password string) (*source, error) {
	config, err := connConfig(c, password)
	if err != nil {
		return nil, fmt.Errorf("connection to PostgreSQL: %w", err)
	}
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return nil, advise(fmt.Errorf("connect to PostgreSQL for a base backup: %w", err), config.User)
	}
	s := &source{conn: conn, role: config.User}
	if err := s.identify(ctx); err != nil {
		s.close()
		return nil, advise(err, s.role)
	}
	return s, nil
}

// connConfig returns the configuration of a connection that transfers a base backup.
func connConfig(c pg.Conninfo, password string) (*pgconn.Config, error) {
	all := pg.Conninfo{"application_name": "ramd backup", "connect_timeout": "10"}
	maps.Copy(all, c)
	// A physical replication connection has no database.
	delete(all, "dbname")
	config, err := replication.Config(all, password)
	if err != nil {
		return nil, err
	}
	// Nothing is read from the connection while the repository is unavailable. Linux counts time with a zero receive
	// window against the server's tcp_user_timeout and would close the connection. See TCP_USER_TIMEOUT in
	// https://man7.org/linux/man-pages/man7/tcp.7.html.
	config.RuntimeParams["tcp_user_timeout"] = "0"
	// The server sends files in 8 kB messages. A large buffer reads many of them with one system call.
	config.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		return pgproto3.NewFrontend(bufio.NewReaderSize(r, 256<<10), w)
	}
	// Keepalive probes close the connection after the host has been unreachable for a minute. A server that is merely
	// slow still acknowledges them.
	dialer := &net.Dialer{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 15 * time.Second, Count: 3}}
	config.DialFunc = dialer.DialContext
	return config, nil
}

// identify reads the server's version, system identifier, WAL segment size and use of checksums.
func (s *source) identify(ctx context.Context) error {
	var err error
	s.major, s.version, err = serverVersion(s.conn.ParameterStatus("server_version"))
	if err != nil {
		return err
	}
	row, err := replication.QueryRow(ctx, s.conn, "IDENTIFY_SYSTEM", 4)
	if err != nil {
		return err
	}
	s.systemID, err = pg.ParseSystemID(row[0])
	if err != nil {
		return fmt.Errorf("IDENTIFY_SYSTEM: %w", err)
	}
	size, err := replication.SegmentSize(ctx, s.conn)
	if err != nil {
		return err
	}
	s.segmentSize = int64(size)
	if row, err = replication.QueryRow(ctx, s.conn, "SHOW data_checksums", 1); err != nil {
		return err
	}
	s.checksums = row[0] == "on"
	return nil
}

// serverVersion parses the parameter server_version, such as
// "15.18 (Debian 15.18-0+deb12u1)" or "18beta1".
func serverVersion(text string) (major int, version string, err error) {
	v, err := pg.ParseVersion("postgres (PostgreSQL) " + text)
	if err != nil {
		return 0, "", fmt.Errorf("the server reports an unknown version: server_version is %q", text)
	}
	if v.Major < oldestMajor {
		return 0, "", fmt.Errorf("PostgreSQL %s is too old: base backups need a manifest; upgrade to %d or later", v, oldestMajor)
	}
	return v.Major, v.Text, nil
}

// createSlot creates a temporary replication slot, which retains WAL from the last checkpoint until the connection
// closes. The slot's name must not begin with ram_, because ramd drops slots with that prefix unless they belong to a
// cluster member.
func (s *source) createSlot(ctx context.Context) error {
	var random [8]byte
	_, _ = rand.Read(random[:]) // never fails
	command := "CREATE_REPLICATION_SLOT backup_" + hex.EncodeToString(random[:]) + " TEMPORARY PHYSICAL "
	if s.major >= singleCopyMajor {
		command += "(RESERVE_WAL)"
	} else {
		command += "RESERVE_WAL"
	}
	_, err := replication.QueryRow(ctx, s.conn, command, 2)
	return advise(err, s.role)
}

// startBackup sends the command and returns the stream of the response, whose reads fail once ctx is done. The
// connection cannot be used for anything else afterwards.
func (s *source) startBackup(ctx context.Context, command string, logger zerolog.Logger) (_ *stream, err error) {
	s.hijacked, err = s.conn.Hijack()
	if err != nil {
		return nil, err
	}
	// A deadline in the past interrupts any read or write.
	context.AfterFunc(ctx, func() { _ = s.hijacked.Conn.SetDeadline(time.Unix(1, 0)) })
	frontend := s.hijacked.Frontend
	frontend.Send(&pgproto3.Query{String: command})
	return &stream{messages: frontend, singleCopy: s.major >= singleCopyMajor, logger: logger}, frontend.Flush()
}

// terminate ends the session after a complete backup. The server would otherwise log a lost connection.
func (s *source) terminate() {
	s.hijacked.Frontend.Send(&pgproto3.Terminate{})
	_ = s.hijacked.Frontend.Flush()
}

// close closes the connection. During a backup it sends no Terminate message, because the server is not reading.
func (s *source) close() {
	if s.hijacked != nil {
		_ = s.hijacked.Conn.Close()
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = s.conn.Close(ctx)
}

// baseBackupCommand returns the BASE_BACKUP command in the syntax of the given major version. maxRate is in bytes per
// second and is clamped to the valid range; zero means no limit. The options must be valid in that version.
func baseBackupCommand(major int, label string, maxRate pg.Bytes, options ...string) string {
	options = append([]string{"LABEL '" + label + "'", "PROGRESS"}, options...)
	if maxRate > 0 {
		options = append(options, fmt.Sprintf("MAX_RATE %d", int64(min(max(maxRate, minMaxRate), maxMaxRate)/pg.KB)))
	}
	// Both forms request an immediate checkpoint, and do not wait for WAL archiving, for which a standby could wait
	// forever.
	if major < singleCopyMajor {
		return "BASE_BACKUP " + strings.Join(options, " ") + " FAST NOWAIT"
	}
	return "BASE_BACKUP (" + strings.Join(options, ", ") + ", CHECKPOINT 'fast', WAIT false)"
}

// repositoryOptions are the BASE_BACKUP options of a backup that is stored in a repository. A clone needs none of them.
var repositoryOptions = []string{"WAL", "TABLESPACE_MAP", "MANIFEST 'yes'", "MANIFEST_CHECKSUMS 'CRC32C'"}
