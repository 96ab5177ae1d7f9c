package session

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Config holds the connection parameters of the local server.
type Config struct {
	// SocketDir and Port name the server's unix socket.
	SocketDir string
	Port      int
	// Host is the server's TCP address, and may be empty. It is the fallback if the socket file has been deleted,
	// because PostgreSQL creates that file only at startup.
	Host string
	// Password is the password of the role pg.OwnSuperuser, and the initial password of pg.Superuser.
	Password string
	// Major is PostgreSQL's major version.
	Major int
	// LoginCache caches the role and database that this server last accepted. It is required for a login, unless Role
	// is set.
	LoginCache *LoginCache
	// Role is the superuser of an externally created server. It is empty for a server managed by ramd.
	Role string
	// As is PostgreSQL's system user. ramd connects as this user for peer authentication if Role is set, or if the
	// server rejects a login with ramd's own identity.
	As sysuser.User
	// OriginalRole is the superuser that an adopted server had before its adoption. Until the primary has been adopted,
	// a standby has no other role with which ramd can log in. OriginalRole may be empty.
	OriginalRole string
	// Plain omits pg.SessionSettings, so that the session shows the server's own settings.
	Plain bool
}

// ConnConfig returns the configuration for a superuser connection over the Unix socket, with pg.SessionSettings. It
// returns an error if the port or the socket directory is invalid.
func (c Config) ConnConfig(role, database string) (*pgx.ConnConfig, error) {
	return c.connConfig(c.SocketDir, "disable", role, database, pg.SCRAM+",none") // peer authentication has no password exchange
}

func (c Config) connConfig(host, sslmode, role, database, requireAuth string) (*pgx.ConnConfig, error) {
	// Every parameter is specified, so that libpq's environment variables have no effect.
	config, err := pgx.ParseConfig(pg.Conninfo{
		"host": host, "port": strconv.Itoa(c.Port), "user": "unset", "dbname": "unset", "password": "unset",
		"sslmode": sslmode, "target_session_attrs": "any", "connect_timeout": "0",
	}.String())
	if err != nil {
		return nil, err
	}
	config.User = role
	config.Database = database
	config.Password = c.Password
	config.RequireAuth = requireAuth
	config.RuntimeParams = pg.SessionSettings(c.Major)
	config.RuntimeParams["application_name"] = "ramd"
	if c.LoginCache != nil {
		config.AfterConnect = func(_ context.Context, conn *pgconn.PgConn) error {
			c.LoginCache.count(conn, database)
			return nil
		}
	}
	return config, nil
}

// Connect opens a superuser session. The caller must close it. If the server rejects every candidate role or database,
// the error joins all rejections.
func (c Config) Connect(ctx context.Context) (*pgx.Conn, error) {
	if c.Role != "" {
		return c.connectExternal(ctx)
	}
	// The cache tries ramd's superuser roles and default databases in turn. roleRejected and databaseRejected are the
	// SQLSTATEs with which a server rejects either.
	conn, err := c.LoginCache.Connect(ctx, c.open)
	if c.OriginalRole == "" || !HasCode(err, roleRejected...) {
		return conn, err
	}
	conn, originalErr := c.open(ctx, c.OriginalRole, pg.Database)
	if originalErr != nil {
		return nil, errors.Join(err, originalErr)
	}
	// This permits sessions of that role to stay open.
	c.LoginCache.rememberExternal(c.OriginalRole)
	return conn, nil
}

// connectExternal opens a session on an externally created server.
func (c Config) connectExternal(ctx context.Context) (conn *pgx.Conn, err error) {
	for _, database := range databases {
		if conn, err = c.openAsPeer(ctx, c.Role, database); !HasCode(err, databaseRejected...) {
			break
		}
	}
	if err != nil {
		return conn, err
	}
	if c.LoginCache != nil {
		c.LoginCache.rememberExternal(c.Role)
	}
	return conn, nil
}

// openAsPeer opens a session without a password, with the socket credentials of PostgreSQL's system user.
func (c Config) openAsPeer(ctx context.Context, role, database string) (*pgx.Conn, error) {
	c.Password = "" // the cluster's password must not be sent to this server
	config, err := c.ConnConfig(role, database)
	if err != nil {
		return nil, err
	}
	if c.Plain {
		config.RuntimeParams = map[string]string{"application_name": "ramd"}
	}
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (conn net.Conn, err error) {
		err = c.As.AsPeer(func() (err error) {
			conn, err = dial(ctx, network, address)
			return err
		})
		return conn, err
	}
	return Login(ctx, config)
}

// open opens a session over the Unix socket. It falls back to peer authentication if a role other than pg.OwnSuperuser
// is rejected, and to TCP if the socket file does not exist.
func (c Config) open(ctx context.Context, role, database string) (*pgx.Conn, error) {
	config, err := c.ConnConfig(role, database)
	if err != nil {
		return nil, err
	}
	conn, err := Login(ctx, config)
	if role != pg.OwnSuperuser && c.As.Name != "" && HasCode(err, roleRejected...) {
		// The spec's pg_hba.conf rules may allow only PostgreSQL's system user to log in as the bootstrap superuser.
		if conn, peerErr := c.openAsPeer(ctx, role, database); peerErr == nil {
			return conn, nil
		}
	}
	if c.Host == "" || !errors.Is(err, fs.ErrNotExist) {
		return conn, err
	}
	// While the server is stopped, any local user can listen on its port and relay ramd's authentication to the server
	// of another node. Channel binding prevents that, so TLS is required.
	if config, err = c.connConfig(c.Host, "require", role, database, pg.SCRAM); err != nil {
		return nil, err
	}
	config.ChannelBinding = "require"
	return Login(ctx, config)
}

// Login is pgx.ConnectConfig, except that the text of its error is pg.CannotFork if that is the cause. pgx would report a
// message of invalid length.
func Login(ctx context.Context, config *pgx.ConnConfig) (*pgx.Conn, error) {
	conn, err := pgx.ConnectConfig(ctx, config)
	if LoginFault(err) == pg.CannotFork {
		return nil, forkError{err}
	}
	return conn, err
}

// forkError wraps the error of a login for which the postmaster could not start a process.
type forkError struct{ cause error }

func (forkError) Error() string   { return pg.CannotFork }
func (e forkError) Unwrap() error { return e.cause }

// ConnectTo opens a superuser session in the given database, or in the same one as Connect if the name is empty. The
// caller must close it. Errors are as for Connect.
func (c Config) ConnectTo(ctx context.Context, database string) (*pgx.Conn, error) {
	if database == "" {
		return c.Connect(ctx)
	}
	// The role of the latest login usually still works, which saves the login that would find one.
	if c.Role == "" && c.OriginalRole == "" {
		role, _ := c.LoginCache.last()
		conn, err := c.open(ctx, roles[role], database)
		if !HasCode(err, roleRejected...) {
			return conn, err
		}
	}
	known, err := c.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer Close(known)
	return c.open(ctx, known.Config().User, database)
}

// Databases returns the sorted names of the databases that accept connections, or an error if the query fails. A
// database that an interrupted DROP DATABASE has left invalid (datconnlimit -2) accepts none.
func Databases(ctx context.Context, conn *pgx.Conn) ([]string, error) {
	rows, _ := conn.Query(ctx, "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1")
	return pgx.CollectRows(rows, pgx.RowTo[string])
}

// Close closes a session without waiting for the server.
func Close(conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
	defer cancel()
	_ = conn.Close(ctx)
}

// HasCode reports whether err is an error from the server with one of the given SQLSTATE codes.
//
// See https://www.postgresql.org/docs/current/errcodes-appendix.html.
func HasCode(err error, codes ...string) bool {
	pgErr, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.Contains(codes, pgErr.Code)
}

// passingCodes are the prefixes of SQLSTATEs that do not show a broken server: protocol errors, credentials, a missing
// or closed database, conflicts and locks, used-up connections, and a startup or shutdown.
var passingCodes = []string{"08", "28", "3D", "40", "53300", "55", "57"}

// LoginFault returns PostgreSQL's message if it has rejected a login for a reason that applies to every client, such as a
// missing file or a lack of memory. Otherwise it returns an empty string.
func LoginFault(err error) string {
	const insufficientPrivilege = "42501" // of the role, or of the server for one of its files
	rejected, fromServer := errors.AsType[*pgconn.PgError](err)
	hasCode := func(prefix string) bool { return strings.HasPrefix(rejected.Code, prefix) }
	switch {
	case !errors.As(err, new(*pgconn.ConnectError)):
	case errors.As(err, new(*pgproto3.ExceededMaxBodyLenErr)):
		return pg.CannotFork
	case !fromServer, slices.ContainsFunc(passingCodes, hasCode):
	case rejected.Message == "out of shared memory":
		// Transactions have filled the lock table.
	case rejected.Code == insufficientPrivilege && !strings.HasPrefix(rejected.Message, "could not "):
		// Only a message that begins with "could not" is about a file. Any other concerns one role.
	default:
		return rejected.Message
	}
	return ""
}
