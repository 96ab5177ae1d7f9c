package daemon

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/server/clients"
	"github.com/ramhq/ram/cmd/internal/server/httpapi"
	"github.com/ramhq/ram/pg/clock"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// requestHandler answers operators, load balancers and other ramds in the name of the current
// membership.
func (d *Daemon) requestHandler() http.Handler {
	peers := peer.Handler(func() *peer.Server {
		if m := d.membership.Load(); m != nil {
			return m.peerServer
		}
		return nil
	})
	none := noMembership{cluster: d.start.Spec.Name, node: d.start.Node.Name, isMember: func() bool { return d.interrupted.Load() != nil }}
	starting := (&httpapi.Server{
		Backend: none, Access: none, Forward: none, Audit: d.audit, Local: none.localState, Metrics: d.answerMetrics,
	}).Handler()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		peer.RemoveClaims(r)
		if strings.HasPrefix(r.URL.Path, peer.Prefix) {
			peers.ServeHTTP(w, r)
			return
		}
		if r.URL.Path == clients.MetricsPath {
			d.answerMetrics(w, r)
			return
		}
		d.awaitMembership(r.Context(), (*membership).knowsPostgres)
		handler := starting
		if m := d.membership.Load(); m != nil {
			handler = m.apiHandler
		}
		d.instruments.Serve(handler, w, r, httpapi.MayWait(r))
	})
}

// requestRules returns what the spec in force says of clients. A ramd that was restarted first reads that spec from its
// Raft log: the file that it was started with may be an older one.
func (d *Daemon) requestRules(ctx context.Context) spec.API {
	d.awaitMembership(ctx, func(*membership) bool { return true })
	return d.clientRules()
}

// clientRules returns the same without waiting.
func (d *Daemon) clientRules() spec.API {
	if inForce := d.record().Spec; inForce != nil {
		return inForce.ClientRules()
	}
	return d.start.Spec.ClientRules()
}

// healthPortInterval is how often ramd tries to listen on ports.health while Patroni has it. Load balancers notice when nobody
// answers for some seconds.
const healthPortInterval = 100 * time.Millisecond

// serveHealthPort answers requests on ports.health of the spec, while it has one and as soon as the port is free.
func (d *Daemon) serveHealthPort(ctx context.Context) error {
	failedOn := 0
	for clock.Sleep(ctx, healthPortInterval) {
		port, isOurs := d.healthPort()
		if port == 0 {
			clock.Sleep(ctx, time.Second)
		}
		if !isOurs {
			continue
		}
		listener, err := transport.Listen(transport.Address(d.start.Node.Host, port))
		if err != nil {
			if failedOn != port {
				d.log.Info().Err(err).Int("port", port).Msg("could not listen on ports.health; retrying until the port is free")
			}
			failedOn = port
			continue
		}
		d.log.Info().Int("port", port).Msg("listening on ports.health")
		serving, stop := context.WithCancel(ctx)
		go func() {
			defer stop()
			for now := port; now == port && clock.Sleep(serving, time.Second); {
				now, _ = d.healthPort()
			}
		}()
		err = serve(serving, d.credentials.WithTLS(listener, nil), d.limits.Handler(d.requestHandler()), clients.NewConnections(d.clientRules).Changed)
		stop()
		if err != nil {
			d.log.Warn().Err(err).Msg("could not serve ports.health; reopening the listener")
		}
	}
	return nil
}

func (d *Daemon) healthPort() (port int, isOurs bool) {
	return healthPort(d.record(), d.start.Spec, d.start.Node.Name)
}

// healthPort returns ports.health of the spec in force, or of the one that ramd was started with while there is none. An existing
// cluster may have a Patroni, which does not start without its port: it is not ours before the cluster belongs to ram.
func healthPort(rec *state.Record, started *spec.Cluster, node string) (port int, isOurs bool) {
	c := cmp.Or(rec.Spec, started)
	n, _ := c.Node(node)
	return n.Ports.Health, n.Ports.Health != 0 && (rec.SystemID != 0 || state.ExistingData(c) == nil)
}

// requestTimeout is how long a request may take to arrive and to be answered, and how long a
// connection may be idle. It is longer than the longest poll for events. It keeps connections of
// unknown clients that send nothing from using up ramd's file descriptors.
const requestTimeout = 2 * time.Minute

// shutdownGrace is how long requests that have arrived may take when ramd ends.
const shutdownGrace = 500 * time.Millisecond

// maxHeader is how many bytes a request line and its headers may have. Anybody can send them.
const maxHeader = 16 << 10

// serve answers requests until ctx ends. connState is as in http.Server, or nil.
func serve(ctx context.Context, listener net.Listener, handler http.Handler, connState func(net.Conn, http.ConnState)) error {
	var open unanswered
	server := &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: 5 * time.Second,
		ReadTimeout:       requestTimeout,
		WriteTimeout:      2 * requestTimeout, // from the end of the headers, so the body's time is part of it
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
	// Server.Shutdown would close a connection without an answer if its request is read just then.
	server.SetKeepAlivesEnabled(false)
	listener.Close()
	<-ended
	open.await(shutdownGrace)
	return nil
}

// unanswered are the connections on which a request has arrived or may still arrive. Its methods may be called concurrently.
type unanswered struct{ conns sync.Map }

func (u *unanswered) changed(conn net.Conn, state http.ConnState) {
	if state == http.StateNew || state == http.StateActive {
		u.conns.Store(conn, nil)
		return
	}
	u.conns.Delete(conn)
}

// await returns when there are none, or after a limit.
func (u *unanswered) await(limit time.Duration) {
	for deadline := time.Now().Add(limit); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		none := true
		u.conns.Range(func(any, any) bool {
			none = false
			return false
		})
		if none {
			return
		}
	}
}
