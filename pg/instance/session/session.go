package session

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/sysuser"
)

// Config says how to reach the local server.
type Config struct {
	// SocketDir and Port name the server's unix socket.
	SocketDir string
	Port      int
	// Host is where the server listens as well. Sessions go there if somebody has deleted the socket, which PostgreSQL
	// makes only when it starts. It may be empty.
	Host string
	// Password is that of the role pg.OwnSuperuser, and the first one of pg.Superuser.
	Password string
	// Major is PostgreSQL's major version.
	Major int
	// Entrance is that of the server.
	Entrance *Entrance
	// Role is the superuser of a server that somebody else has set up. It is empty for a server of ramd's own.
	Role string
	// As is PostgreSQL's system user, for whom the server takes ramd if Role is set, or if it does not let ramd in as its own.
	As sysuser.User
	// Former is the superuser of a server that ram took over. Until the primary belongs to ram, its standbys have no other role
	// for ramd. It may be empty.
	Former string
	// Plain leaves out pg.SessionSettings, so that the session shows the settings of that server.
	Plain bool
}

// ConnConfig returns the connection settings of a superuser: over the unix socket, with
// pg.SessionSettings.
func (c Config) ConnConfig(role, database string) (*pgx.ConnConfig, error) {
	return c.connConfig(c.SocketDir, "disable", role, database, pg.SCRAM+",none") // the socket tells the server who ramd is, so it may ask for nothing
}

func (c Config) connConfig(host, sslmode, role, database, requireAuth string) (*pgx.ConnConfig, error) {
	// Every value is given, so that libpq's environment variables cannot change one.
	config, err := pgx.ParseConfig(fmt.Sprintf(
		"host='%s' port=%d user=unset dbname=unset password=unset sslmode=%s target_session_attrs=any connect_timeout=0",
		conninfoEscape.Replace(host), c.Port, sslmode))
	if err != nil {
		return nil, err
	}
	config.User, config.Database, config.Password, config.RequireAuth = role, database, c.Password, requireAuth
	config.RuntimeParams = pg.SessionSettings(c.Major)
	config.RuntimeParams["application_name"] = "ramd"
	return config, nil
}

var conninfoEscape = strings.NewReplacer(`\`, `\\`, `'`, `\'`)

// Connect opens a session. The caller closes it.
func (c Config) Connect(ctx context.Context) (*pgx.Conn, error) {
	if c.Role != "" {
		return c.connectOutside(ctx)
	}
	conn, err := c.Entrance.Connect(ctx, c.open)
	if c.Former == "" || !refusedWith(err, roleRefused) {
		return conn, err
	}
	conn, formerErr := c.open(ctx, c.Former, pg.Database)
	if formerErr != nil {
		return nil, errors.Join(err, formerErr)
	}
	c.Entrance.rememberOutside(c.Former)
	return conn, nil
}

// connectOutside opens a session with a server that somebody else has set up.
func (c Config) connectOutside(ctx context.Context) (conn *pgx.Conn, err error) {
	for _, database := range databases {
		if conn, err = c.openAsPeer(ctx, c.Role, database); !refusedWith(err, databaseRefused) {
			break
		}
	}
	if err == nil && c.Entrance != nil {
		c.Entrance.rememberOutside(c.Role)
	}
	return conn, err
}

func (c Config) openAsPeer(ctx context.Context, role, database string) (*pgx.Conn, error) {
	c.Password = "" // that of the cluster is not for this server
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
	return pgx.ConnectConfig(ctx, config)
}

func (c Config) open(ctx context.Context, role, database string) (*pgx.Conn, error) {
	config, err := c.ConnConfig(role, database)
	if err != nil {
		return nil, err
	}
	conn, err := pgx.ConnectConfig(ctx, config)
	if role != pg.OwnSuperuser && c.As.Name != "" && refusedWith(err, roleRefused) {
		// The lines of the spec may let only PostgreSQL's own system user in as the first superuser.
		if conn, peerErr := c.openAsPeer(ctx, role, database); peerErr == nil {
			return conn, nil
		}
	}
	if c.Host == "" || !errors.Is(err, fs.ErrNotExist) {
		return conn, err
	}
	// While the server is stopped, any user of this host can listen on its port, and pass on what ramd says to the server of
	// another node. The binding to the server's certificate makes that useless. So there is no way in without TLS.
	if config, err = c.connConfig(c.Host, "require", role, database, pg.SCRAM); err != nil {
		return nil, err
	}
	config.ChannelBinding = "require"
	return pgx.ConnectConfig(ctx, config)
}

// ConnectTo opens a session in a database, or where Connect does if the name is empty. The caller closes it.
func (c Config) ConnectTo(ctx context.Context, database string) (*pgx.Conn, error) {
	known, err := c.Connect(ctx)
	if err != nil || database == "" {
		return known, err
	}
	defer Close(known)
	return c.open(ctx, known.Config().User, database)
}

// Close ends a session without waiting for the server to confirm it.
func Close(conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
	defer cancel()
	_ = conn.Close(ctx)
}
