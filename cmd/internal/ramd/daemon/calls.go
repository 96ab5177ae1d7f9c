package daemon

import (
	"context"
	"slices"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/server/operator"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/state"
)

// peers makes the calls and opens the streams from this node to the other members.
type peers struct {
	node   string
	record func() *state.Record
	client peer.Client
	server *peer.Server // receives the calls of the other members
	log    zerolog.Logger
}

// router returns the router of this node's calls.
func (p peers) router() peer.Router { return p.routerWith(p.client.CallNode) }

// routerWith is like router, but makes the calls with the given method of a peer.Client.
func (p peers) routerWith(call func(ctx context.Context, to peer.Node, path string, in, out any) error) peer.Router {
	send := func(ctx context.Context, node, name string, in, out any) error {
		err := call(ctx, ramdOf(p.record().Members[node]), peer.PathOf(name), in, out)
		if err != nil {
			p.log.Debug().Err(err).Str("call", name).Str("to", node).Msg("a call to another node has failed")
		}
		return err
	}
	return peer.Router{Node: p.node, Server: p.server, Send: send}
}

// addresses returns the host:port of the ramds of all members.
func (p peers) addresses() []string {
	var addrs []string
	for _, member := range p.record().Members {
		addrs = append(addrs, ramdOf(member).Addr)
	}
	slices.Sort(addrs)
	return addrs
}

// requestHandlers are the parts of a node that serve the calls which operators' requests make.
type requestHandlers struct {
	host   hostChecker
	server serverCalls
	usage  usageCalls
	logs   *logCalls
	links  *linkChecks
	agent  *agent.Agent
}

// register registers the handlers, and returns the functions that make the calls.
func (h requestHandlers) register(r peer.Router) operator.Calls {
	currentReport := func(context.Context, struct{}) (state.Report, error) { return h.agent.CurrentReport(), nil }
	return operator.Calls{
		CheckHost:     peer.Register(r, "check-host", h.host.checkHost),
		TryStart:      peer.Register(r, "try-start", h.server.tryStart),
		PrimaryOnly:   peer.Register(r, "primary-only", h.server.primaryOnly),
		FindDrift:     peer.Register(r, "find-drift", h.server.findDrift),
		CheckRestore:  peer.Register(r, "check-restore", h.server.checkRestore),
		SwitchWAL:     peer.Register(r, "switch-wal", h.server.switchWAL),
		StoreLostWAL:  peer.Register(r, "store-lost-wal", h.server.storeLostWAL),
		CheckClaim:    peer.Register(r, "check-claim", h.server.checkClaim),
		CheckUpgrade:  peer.Register(r, "check-upgrade", h.server.checkUpgrade),
		RemoveKept:    peer.Register(r, "remove-kept", h.server.removeKept),
		ReadSessions:  peer.Register(r, "sessions", h.server.readSessions),
		RecentWork:    peer.Register(r, "recent-work", h.server.recentWork),
		SignalSession: peer.Register(r, "signal-session", h.server.signalSession),
		LoadPoints:    peer.Register(r, "load-points", h.usage.loadPoints),
		TopStatements: peer.Register(r, "top-statements", h.usage.topStatements),
		Sizes:         peer.Register(r, "sizes", h.usage.sizes),
		ReadAudit:     peer.Register(r, "audit", h.logs.readAudit),
		ReadLogs:      peer.Register(r, "logs", h.logs.readLogs),
		SetLogLevel:   peer.Register(r, "log-level", h.logs.setLogLevel),
		CurrentReport: peer.Register(r, "current-report", currentReport),
		CheckLinks:    h.links.checkOn,
	}
}
