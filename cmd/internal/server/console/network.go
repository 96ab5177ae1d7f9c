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

// Network is what the console needs for clients that come over TCP.
type Network struct {
	// Encrypt begins TLS on a connection.
	Encrypt func(net.Conn) (net.Conn, error)
	// Cluster returns the cluster as the holder of a token may see and change it, or an error if the token is not valid.
	Cluster func(ctx context.Context, conn net.Conn, token string) (Cluster, error)
	// Changed is told of each connection that it is new, active after the login, or closed. It may close connections, so that
	// there are not too many.
	Changed func(net.Conn, http.ConnState)
}

// ServeNetwork answers clients that log in with a token as the password, until ctx ends. Any name of a user will do. It closes
// the listener.
func (s *Server) ServeNetwork(ctx context.Context, l net.Listener, n Network) error {
	ctx, stop := context.WithCancel(ctx)
	var sessions sync.WaitGroup
	defer sessions.Wait()
	defer stop() // after an error of the listener, sessions would keep the caller from listening again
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
				cluster, err := n.check(ctx, client, on)
				if err == nil {
					n.Changed(conn, http.StateActive)
				}
				return cluster, err
			})
		})
	}
}

// check asks a client for its token.
func (n Network) check(ctx context.Context, client *pgproto3.Backend, conn net.Conn) (Cluster, error) {
	if _, encrypted := conn.(*tls.Conn); !encrypted && !isLoopback(conn.LocalAddr()) {
		return nil, &sqlError{"28000", "ramd's console accepts only encrypted connections at this address", "Use sslmode=require, or verify-full with ramd's ca.crt."}
	}
	client.Send(&pgproto3.AuthenticationCleartextPassword{})
	if client.Flush() != nil || client.SetAuthType(pgproto3.AuthTypeCleartextPassword) != nil {
		return nil, errNoSession
	}
	message, err := client.Receive()
	if err != nil {
		return nil, errNoSession // psql first asks a person for the password, and then connects again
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

// isLoopback reports whether an address is reached only from its own host.
func isLoopback(addr net.Addr) bool {
	tcp, ok := addr.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}
