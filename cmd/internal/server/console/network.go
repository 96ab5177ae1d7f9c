package console

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

// Network holds the dependencies of the console's TCP listener.
type Network struct {
	// Encrypt begins TLS on a connection.
	Encrypt func(net.Conn) (net.Conn, error)
	// Cluster returns the cluster with the permissions of a token, or an error if the token is invalid.
	Cluster func(ctx context.Context, conn net.Conn, token string) (Cluster, error)
	// Changed is called when a connection is new, active (after login) or closed. It may close connections to enforce a
	// limit.
	Changed func(net.Conn, http.ConnState)
}

// ServeNetwork serves clients that log in with a token as the password and any user name. It returns nil when ctx is
// done, or the error if Accept fails. It closes the listener.
func (s *Server) ServeNetwork(ctx context.Context, l net.Listener, n Network) error {
	ctx, stop := context.WithCancel(ctx)
	var sessions sync.WaitGroup
	defer sessions.Wait()
	defer stop() // after a listener error, open sessions would keep the caller from listening again
	defer context.AfterFunc(ctx, func() { l.Close() })()
	defer l.Close()
	for {
		conn, err := l.Accept()
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		n.Changed(conn, http.StateNew)
		sessions.Go(func() {
			defer n.Changed(conn, http.StateClosed)
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			s.logIn(ctx, conn, n.Encrypt, func(ctx context.Context, client *pgproto3.Backend, on net.Conn) (Cluster, error) {
				cluster, err := n.authenticate(ctx, client, on)
				if err == nil {
					n.Changed(conn, http.StateActive)
				}
				return cluster, err
			})
		})
	}
}

// authenticate authenticates a client by its token.
func (n Network) authenticate(ctx context.Context, client *pgproto3.Backend, conn net.Conn) (Cluster, error) {
	if _, encrypted := conn.(*tls.Conn); !encrypted && !isLoopback(conn.LocalAddr()) {
		return nil, &sqlError{
			"28000", "ramd's console accepts only encrypted connections at this address",
			"Use sslmode=require, or verify-full with ramd's ca.crt.",
		}
	}
	client.Send(&pgproto3.AuthenticationCleartextPassword{})
	if client.Flush() != nil || client.SetAuthType(pgproto3.AuthTypeCleartextPassword) != nil {
		return nil, errNoSession
	}
	message, err := client.Receive()
	if err != nil {
		return nil, errNoSession // psql disconnects to prompt for the password
	}
	password, ok := message.(*pgproto3.PasswordMessage)
	if !ok {
		return nil, &sqlError{protocolError, "expected a password", ""}
	}
	if password.Password == "" {
		return nil, &sqlError{"28P01", "empty password: the password must be a token", "See ramctrl token create."}
	}
	_ = conn.SetDeadline(time.Now().Add(statementTimeout + writeTimeout))
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	return n.Cluster(ctx, conn, password.Password)
}

func isLoopback(addr net.Addr) bool {
	tcp, ok := addr.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}
