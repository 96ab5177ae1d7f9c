package console_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/server/console"
)

// serveNetwork runs a console that accepts the token "good" on an IP address, and returns its host and port.
func serveNetwork(t *testing.T, ip string) (host, port string) {
	t.Helper()
	listener, err := transport.Listen(net.JoinHostPort(ip, "0"))
	if err != nil {
		t.Fatal(err)
	}
	credentials := transport.NewCredentials(transport.Member{Cluster: "shop", Node: "a"}, func() []string { return []string{strings.Repeat("secret", 10)} })
	credentials.ServeClients([]string{ip}, nil, func() transport.CertificateFiles { return transport.CertificateFiles{} })
	var mu sync.Mutex // guards open
	open := 0
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	server := console.Server{Version: "0.1", Logger: zerolog.Nop()}
	go func() {
		done <- server.ServeNetwork(ctx, listener, console.Network{
			Encrypt: credentials.EncryptForClient,
			Cluster: func(_ context.Context, _ net.Conn, token string) (console.Cluster, error) {
				if token != "good" {
					return nil, &api.Error{Status: http.StatusUnauthorized, Message: "missing or invalid token"}
				}
				return fakeCluster{}, nil
			},
			Changed: func(_ net.Conn, state http.ConnState) {
				mu.Lock()
				defer mu.Unlock()
				open += map[http.ConnState]int{http.StateNew: 1, http.StateClosed: -1}[state]
			},
		})
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil || open != 0 {
			t.Errorf("%v, and %d connections are left", err, open)
		}
	})
	host, port, err = net.SplitHostPort(listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	return host, port
}

func TestNetworkClientsNeedAToken(t *testing.T) {
	host, port := serveNetwork(t, "127.0.0.1")
	for _, test := range []struct {
		options string
		code    string // the SQLSTATE; empty if the login succeeds
	}{
		{"password=good sslmode=require", ""},
		{"password=good sslmode=disable", ""}, // loopback traffic cannot be intercepted
		{"password=bad sslmode=require", "28P01"},
		{"password='' passfile=/dev/null sslmode=require", "28P01"},
	} {
		conn, err := pgx.Connect(t.Context(), "host="+host+" port="+port+" user=ann dbname=ram "+test.options)
		if err == nil {
			_, err = conn.Exec(t.Context(), "SHOW NODES")
			conn.Close(context.Background())
		}
		var rejection *pgconn.PgError
		if errors.As(err, &rejection); test.code == "" && err != nil || test.code != "" && (rejection == nil || rejection.Code != test.code) {
			t.Errorf("%s: %v, want code %q", test.options, err, test.code)
		}
	}
}

func TestRemoteClientsMustUseTLS(t *testing.T) {
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, address := range addresses {
		network, ok := address.(*net.IPNet)
		if !ok || network.IP.IsLoopback() || network.IP.To4() == nil {
			continue
		}
		host, port := serveNetwork(t, network.IP.String())
		to := "host=" + host + " port=" + port + " user=ann password=good dbname=ram sslmode="
		if _, err := pgx.Connect(t.Context(), to+"disable"); err == nil || !strings.Contains(err.Error(), "only encrypted connections") {
			t.Errorf("without TLS: %v", err)
		}
		conn, err := pgx.Connect(t.Context(), to+"require")
		if err != nil {
			t.Fatal(err)
		}
		conn.Close(context.Background())
		return
	}
	t.Skip("this machine has only loopback addresses")
}

// exhausted is a listener that accepts one client, and then returns EMFILE once fail is closed.
type exhausted struct {
	net.Listener
	fail     chan struct{}
	accepted bool
}

func (e *exhausted) Accept() (net.Conn, error) {
	if e.accepted {
		<-e.fail
		return nil, syscall.EMFILE
	}
	e.accepted = true
	return e.Listener.Accept()
}

func TestListenerErrorClosesOpenSessions(t *testing.T) {
	listener, err := transport.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	host, port, err := net.SplitHostPort(listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	failing, done := &exhausted{Listener: listener, fail: make(chan struct{})}, make(chan error, 1)
	server := console.Server{Version: "0.1", Logger: zerolog.Nop()}
	go func() {
		done <- server.ServeNetwork(t.Context(), failing, console.Network{
			Cluster: func(context.Context, net.Conn, string) (console.Cluster, error) { return fakeCluster{}, nil },
			Changed: func(net.Conn, http.ConnState) {},
		})
	}()
	conn, err := pgx.Connect(t.Context(), "host="+host+" port="+port+" user=ann password=good dbname=ram sslmode=disable")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(context.Background())
	close(failing.fail)
	select {
	case err := <-done:
		if !errors.Is(err, syscall.EMFILE) {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Error("an idle session keeps the caller from listening again")
	}
}

// A Java driver fetches a few rows at a time: Execute has a limit, and the portal resumes where it stopped.
func TestAClientFetchesSomeRowsAtATime(t *testing.T) {
	host, port := serveNetwork(t, "127.0.0.1")
	config, err := pgconn.ParseConfig("host=" + host + " port=" + port + " user=ann password=good dbname=ram sslmode=require")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := pgconn.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	raw, err := conn.Hijack()
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Conn.Close()
	if err := raw.Conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	client := raw.Frontend
	for _, message := range []pgproto3.FrontendMessage{
		&pgproto3.Parse{Name: "S_1", Query: "SHOW EVENTS"}, &pgproto3.Describe{ObjectType: 'S', Name: "S_1"},
		&pgproto3.Bind{PreparedStatement: "S_1", DestinationPortal: "C_2"}, &pgproto3.Execute{Portal: "C_2", MaxRows: 2}, &pgproto3.Flush{},
	} {
		client.Send(message)
	}
	received := func(until pgproto3.BackendMessage) (kinds []string) {
		t.Helper()
		if err := client.Flush(); err != nil {
			t.Fatal(err)
		}
		for last := kind(until); len(kinds) == 0 || kinds[len(kinds)-1] != last; {
			message, err := client.Receive()
			if err != nil {
				t.Fatalf("after %q: %v", kinds, err)
			}
			kinds = append(kinds, kind(message))
		}
		return kinds
	}
	want := []string{"ParseComplete", "ParameterDescription", "RowDescription", "BindComplete", "DataRow", "DataRow", "PortalSuspended"}
	if diff := cmp.Diff(want, received(&pgproto3.PortalSuspended{})); diff != "" {
		t.Errorf("the first rows (-want +got):\n%s", diff)
	}
	client.Send(&pgproto3.Execute{Portal: "C_2", MaxRows: 2})
	client.Send(&pgproto3.Close{ObjectType: 'P', Name: "C_2"})
	client.Send(&pgproto3.Close{ObjectType: 'S', Name: "S_1"})
	client.Send(&pgproto3.Sync{})
	want = []string{"DataRow", "CommandComplete", "CloseComplete", "CloseComplete", "ReadyForQuery"}
	if diff := cmp.Diff(want, received(&pgproto3.ReadyForQuery{})); diff != "" {
		t.Errorf("the last row (-want +got):\n%s", diff)
	}
}

// kind returns the name of a message.
func kind(m pgproto3.BackendMessage) string {
	return strings.TrimPrefix(fmt.Sprintf("%T", m), "*pgproto3.")
}
