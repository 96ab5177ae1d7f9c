package daemon

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/pg/base/clock"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// requestHandler serves operators, load balancers and other ramds through the current membership.
func (d *Daemon) requestHandler() http.Handler {
	peers := peer.Handler(func() *peer.Server {
		if m := d.membership.Load(); m != nil {
			return m.peers.server
		}
		return nil
	})
	none := noMembership{
		cluster: d.start.Spec.Name, node: d.start.Node.Name, isMember: func() bool { return d.interrupted.Load() != nil },
	}
	// This handler serves the API while ramd has no membership.
	starting := (&httpapi.Server{
		Node:    d.start.Node.Name,
		Backend: api.Backend{Health: none}, Access: none, Forward: none, Audit: d.audit,
		Local: none.localState, Metrics: d.serveMetrics,
	}).Handler()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		peer.StripForwardingHeaders(r)
		if strings.HasPrefix(r.URL.Path, peer.Prefix) {
			peers.ServeHTTP(w, r)
			return
		}
		if r.URL.Path == clients.MetricsPath {
			d.serveMetrics(w, r)
			return
		}
		// After a restart, hold the request briefly, so that a health check does not fail for a healthy server.
		d.awaitMembership(r.Context(), interruptionTimeout, func(m *membership) bool { return m.health.hasObservedPostgres() })
		handler := starting
		if m := d.membership.Load(); m != nil {
			handler = m.apiHandler
		}
		d.instruments.Serve(handler, w, r, httpapi.MayWait(r))
	})
}

// requestRules returns the client rules of the applied spec. After a restart it waits for that spec to be read from the
// Raft log, because the startup file may be out of date.
func (d *Daemon) requestRules(ctx context.Context) spec.API {
	d.awaitRecord(ctx)
	return d.clientRules()
}

// clientRules is like requestRules but does not wait.
func (d *Daemon) clientRules() spec.API { return cmp.Or(d.record().Spec, d.start.Spec).ClientRules() }

// healthPortInterval is how often ramd checks whether it can listen on ports.health. The interval is
// short because load balancers react to an outage of a few seconds.
const healthPortInterval = 100 * time.Millisecond

// serveHealthPort serves requests on ports.health whenever the spec sets it and the port is free.
func (d *Daemon) serveHealthPort(ctx context.Context) error {
	warn := func(err error) {
		d.warnings.Update(d.log, err, "could not listen on ports.health", "free the port, or change it in the spec")
	}
	for clock.Sleep(ctx, healthPortInterval) {
		port, mayListen := d.healthPort()
		if !mayListen {
			warn(nil) // clears the warning
			// Without a configured port, polling can be slower.
			for port == 0 && local.Tick(ctx, time.Second) {
				port, _ = d.healthPort()
			}
			continue
		}
		listener, err := transport.Listen(d.start.listenAddress(port))
		if warn(err); err != nil {
			continue
		}
		d.log.Info().Int("port", port).Msg("listening on ports.health")
		serving, stop := context.WithCancel(ctx)
		go func() {
			defer stop()
			for local.Tick(serving, time.Second) {
				if configured, _ := d.healthPort(); configured != port {
					return
				}
			}
		}()
		// Nodes do not join through this port, so it has no joining credentials (nil).
		err = d.serveClients(serving, d.credentials.WithTLS(listener, nil), d.requestHandler())
		stop()
		if err != nil {
			d.log.Warn().Err(err).Msg("could not serve ports.health; reopening the listener")
		}
	}
	return nil
}

func (d *Daemon) healthPort() (port int, mayListen bool) {
	return healthPort(d.record(), d.start.Spec, d.start.Node.Name)
}

// healthPort returns ports.health of the applied spec, or of the startup spec until there is one. An existing cluster
// may run Patroni, which cannot start without its port, so mayListen is false until the cluster is adopted.
func healthPort(rec *state.Record, started *spec.Cluster, node string) (port int, mayListen bool) {
	c := cmp.Or(rec.Spec, started)
	n, _ := c.Node(node)
	if n.Ports.Health == 0 {
		return 0, false
	}
	awaitsAdoption := rec.SystemID == 0 && state.ExistingData(c) != nil
	return n.Ports.Health, !awaitsAdoption
}

// requestTimeout limits the time to read a request, to handle it, and to keep a connection idle. It exceeds the longest
// poll for events, and keeps idle unauthenticated clients from exhausting ramd's file descriptors.
const requestTimeout = 2 * time.Minute

// shutdownGrace is how long pending requests may take during shutdown.
const shutdownGrace = 500 * time.Millisecond

// maxHeader limits the bytes of a request line and its headers, which are read before authentication.
const maxHeader = 16 << 10

// serveClients is serve with the address rules and limits of the api block.
func (d *Daemon) serveClients(ctx context.Context, listener net.Listener, handler http.Handler) error {
	return serve(ctx, listener, d.limits.Handler(handler), clients.NewConnections(d.clientRules).Changed)
}

// serve serves requests until ctx is done. connState is as in http.Server, and may be nil.
func serve(ctx context.Context, listener net.Listener, handler http.Handler, connState func(net.Conn, http.ConnState)) error {
	var open activeConns
	server := &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       requestTimeout,
		WriteTimeout:      2 * requestTimeout, // starts after the headers, so it includes reading the body
		MaxHeaderBytes:    maxHeader,
		BaseContext:       func(net.Listener) context.Context { return ctx },
		ConnContext:       transport.WithConn,
		ConnState: func(conn net.Conn, state http.ConnState) {
			open.changed(conn, state)
			if connState != nil {
				connState(conn, state)
			}
		},
	}
	defer server.Close()
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(listener) }()
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	}
	// Server.Shutdown would close a connection without a response if its request is being read at that moment.
	server.SetKeepAlivesEnabled(false)
	listener.Close()
	<-ended
	open.await(shutdownGrace)
	return nil
}

// activeConns is the set of new and active connections. It is safe for concurrent use.
type activeConns struct{ conns sync.Map }

func (u *activeConns) changed(conn net.Conn, state http.ConnState) {
	if state == http.StateNew || state == http.StateActive {
		u.conns.Store(conn, nil)
		return
	}
	u.conns.Delete(conn)
}

// await waits until the set is empty or limit has elapsed.
func (u *activeConns) await(limit time.Duration) {
	clock.PollFor(context.Background(), limit, 5*time.Millisecond, func() bool {
		for range u.conns.Range {
			return false
		}
		return true
	})
}
