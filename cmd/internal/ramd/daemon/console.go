package daemon

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/console"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/pg/sysuser"
)

// consoleTimeout limits a request of the SQL console. The console applies shorter timeouts to most requests.
const consoleTimeout = 30 * time.Second

// serveConsole serves SQL clients on the Unix socket until ctx is done. The console is optional, so failing to open its
// socket is not fatal.
func (d *Daemon) serveConsole(ctx context.Context) error {
	log := d.logs.Component(logs.Console)
	postgres, err := sysuser.LookUp(d.start.Spec.Postgres.User)
	if err != nil && !d.start.Node.Witness {
		log.Warn().Err(err).Msg("only ramd's own user can use the SQL console")
	}
	listener, err := console.Listen(d.dataDir, postgres)
	if err != nil {
		d.warnings.Update(log, err, "could not start the SQL console, which the pgraft extension needs",
			"remove the cause, and restart ramd")
		return nil
	}
	cluster, err := d.clusterFor(localTransport{handler: d.requestHandler(), token: d.adminToken, from: "console"})
	if err != nil {
		return err
	}
	server := console.Server{
		Cluster: cluster, Version: buildinfo.Short(), Logger: log,
		Admins: []uint32{0, uint32(os.Geteuid())}, Postgres: postgres.UID,
	}
	return server.Serve(ctx, listener)
}

// clusterFor returns a console's view of the cluster through the given transport.
func (d *Daemon) clusterFor(requests localTransport) (consoleCluster, error) {
	client, err := api.NewClient(api.ClientConfig{
		Addrs: []string{transport.Address(d.start.Node.Host, d.start.Node.Ports.API)}, AttemptTimeout: consoleTimeout,
		RetryFor: leaderTimeout, Transport: requests,
	})
	return consoleCluster{client, d.metricsHandler()}, err
}

// sqlPortInterval is how often ramd checks the spec for a changed SQL port, and retries listening on it.
const sqlPortInterval = time.Second

// serveSQLPort serves token-authenticated SQL clients on ports.sql, whenever the spec sets it.
func (d *Daemon) serveSQLPort(ctx context.Context) error {
	log := d.logs.Component(logs.Console)
	server := console.Server{Version: buildinfo.Short(), Logger: log}
	warn := func(err error) {
		d.warnings.Update(log, err, "could not listen on the SQL port", "free the port, or change ports.sql")
	}
	for clock.Sleep(ctx, sqlPortInterval) {
		port := d.sqlPort()
		if port == 0 {
			warn(nil)
			continue
		}
		listener, err := transport.Listen(d.start.listenAddress(port))
		if warn(err); err != nil {
			continue
		}
		log.Info().Int("port", port).Msg("listening for SQL clients")
		serving, stop := context.WithCancel(ctx)
		go func() {
			defer stop()
			for d.sqlPort() == port && clock.Sleep(serving, sqlPortInterval) {
			}
		}()
		err = server.ServeNetwork(serving, listener, console.Network{
			Encrypt: d.credentials.EncryptForClient, Cluster: d.clusterOf, Changed: clients.NewConnections(d.clientRules).Changed,
		})
		stop()
		if err != nil {
			log.Warn().Err(err).Msg("could not accept SQL clients; reopening the listener")
		}
	}
	return nil
}

// sqlPort returns the SQL port in the applied spec, or zero if there is none.
func (d *Daemon) sqlPort() int {
	if applied := d.record().Spec; applied != nil {
		n, _ := applied.Node(d.start.Node.Name)
		return n.Ports.SQL
	}
	return 0 // no tokens exist yet
}

// clusterOf returns the view of the cluster for the holder of a token. Each statement makes the requests that ramctrl
// would make with this token from the same address, so the same limits apply and a revocation takes effect immediately.
func (d *Daemon) clusterOf(ctx context.Context, conn net.Conn, token string) (console.Cluster, error) {
	cluster, err := d.clusterFor(localTransport{
		handler: d.limits.Handler(d.requestHandler()), token: func() string { return token },
		from: conn.RemoteAddr().String(), to: conn.LocalAddr(),
	})
	if err == nil {
		_, err = cluster.Info(ctx)
	}
	return cluster, err
}

// consoleCluster is the console's data source: the cluster's API, and this node's metrics.
type consoleCluster struct {
	*api.Client
	metrics http.Handler
}

// Metrics implements console.Cluster.
func (c consoleCluster) Metrics(ctx context.Context) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, clients.MetricsPath, nil)
	if err != nil {
		return "", err
	}
	resp := &localResponse{header: http.Header{}}
	c.metrics.ServeHTTP(resp, request)
	return resp.body.String(), nil
}

// adminToken returns the current admin token, or "" while this node belongs to no cluster.
func (d *Daemon) adminToken() string { return d.record().Secrets.AdminToken }

// localTransport is an in-process transport to ramd's own API. Its requests are handled like those of ramctrl: they are
// audited, and forwarded to the leader if necessary. Only forwarding uses the network.
type localTransport struct {
	handler http.Handler
	token   func() string
	// from identifies the client in the audit log. to is the local address of its connection; nil for a Unix socket.
	from string
	to   net.Addr
}

// RoundTrip implements http.RoundTripper.
func (r localTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	ctx := request.Context()
	if r.to != nil {
		ctx = context.WithValue(ctx, http.LocalAddrContextKey, r.to)
	}
	own := request.Clone(ctx)
	own.RemoteAddr, own.RequestURI = r.from, request.URL.RequestURI()
	own.Header.Set("Authorization", "Bearer "+r.token())
	resp := &localResponse{header: http.Header{}, status: http.StatusOK}
	r.handler.ServeHTTP(resp, own)
	if err := request.Context().Err(); err != nil {
		return nil, err
	}
	return &http.Response{
		StatusCode: resp.status, Header: resp.header, Body: io.NopCloser(&resp.body), Request: request,
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
	}, nil
}

// localResponse buffers the response to an in-process request. It implements http.ResponseWriter.
type localResponse struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (a *localResponse) Header() http.Header { return a.header }

func (a *localResponse) WriteHeader(status int) { a.status = status }

func (a *localResponse) Write(p []byte) (int, error) { return a.body.Write(p) }
