package daemon

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/buildinfo"
	"github.com/ramhq/ram/cmd/internal/base/logs"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/console"
	"github.com/ramhq/ram/pg/base/sysuser"
	"github.com/ramhq/ram/reconcile/monitor/status"
)

// consoleTimeout limits a request of the SQL console. The console applies shorter timeouts to most requests.
const consoleTimeout = 30 * time.Second

// serveConsole serves SQL clients on the Unix socket until ctx is done. The console is optional, so failing to open its
// socket is not fatal.
func (d *Daemon) serveConsole(ctx context.Context) error {
	log := d.logs.Component(logs.Console)
	postgres, err := sysuser.LookUp(d.start.Spec.Postgres.User)
	// On a witness, PostgreSQL's user need not exist.
	if err != nil && d.start.Node.HasData() {
		log.Warn().Err(err).Msg("only ramd's own user can use the SQL console")
	}
	listener, err := console.Listen(d.dataDir, postgres)
	if err != nil {
		d.warnings.Update(log, err, "could not start the SQL console, which the pgraft extension needs",
			"remove the cause, and restart ramd")
		return nil
	}
	client, err := d.localClient("console")
	if err != nil {
		return err
	}
	server := console.Server{
		Cluster: consoleCluster{client, d.metricsHandler()}, Version: buildinfo.Short(), Logger: log,
		Admins: []uint32{0, uint32(os.Geteuid())}, Postgres: postgres.UID,
	}
	return server.Serve(ctx, listener)
}

// localClient returns a client of ramd's own API with the admin token. from identifies it in the audit log.
func (d *Daemon) localClient(from string) (*api.Client, error) {
	return api.NewClient(api.ClientConfig{
		Addrs: []string{transport.Address(d.start.Node.Host, d.start.Node.Ports.API)}, AttemptTimeout: consoleTimeout,
		RetryFor:  leaderTimeout,
		Transport: localTransport{handler: d.requestHandler(), token: d.adminToken, from: from},
	})
}

// consoleCluster is the console's data source: the cluster's API, and this node's metrics.
type consoleCluster struct {
	*api.Client
	metrics http.Handler
}

// Status implements console.Cluster.
func (c consoleCluster) Status(ctx context.Context) (status.Status, error) {
	return api.StatusRoute.Call(ctx, c.Client)
}

// Spec implements console.Cluster.
func (c consoleCluster) Spec(ctx context.Context) (api.SpecResponse, error) {
	return api.SpecRoute.Call(ctx, c.Client)
}

// Nodes implements console.Cluster.
func (c consoleCluster) Nodes(ctx context.Context) ([]api.NodeInfo, error) {
	return api.NodesRoute.Call(ctx, c.Client)
}

// Info implements console.Cluster.
func (c consoleCluster) Info(ctx context.Context) (api.Info, error) {
	return api.InfoRoute.Call(ctx, c.Client)
}

// Plan implements console.Cluster.
func (c consoleCluster) Plan(ctx context.Context, r api.PlanRequest) (api.PlanResponse, error) {
	return api.PlanRoute.Call(ctx, c.Client, r)
}

// Apply implements console.Cluster.
func (c consoleCluster) Apply(ctx context.Context, r api.ApplyRequest) (api.ApplyResponse, error) {
	return api.ApplyRoute.Call(ctx, c.Client, r)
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
	// from identifies the client in the audit log.
	from string
}

// RoundTrip implements http.RoundTripper.
func (r localTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	own := request.Clone(request.Context())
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
