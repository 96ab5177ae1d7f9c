package daemon

import (
	"context"

	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/cmd/internal/server/operator"
)

// remote is peer.Register for the calls of a membership.
func remote[In, Out any](m *membership, name string, handler func(context.Context, In) (Out, error)) peer.Func[In, Out] {
	return peer.Register(m.router(), name, handler)
}

// router returns the router of this node's calls. The peer server must exist.
func (m *membership) router() peer.Router { return m.routerWith(m.client.CallNode) }

// routerWith is like router, but makes the calls with the given method of a peer.Client.
func (m *membership) routerWith(call func(ctx context.Context, to peer.Node, path string, in, out any) error) peer.Router {
	send := func(ctx context.Context, node, name string, in, out any) error {
		err := call(ctx, ramdOf(m.store.Record().Members[node]), peer.PathOf(name), in, out)
		if err != nil {
			m.log.Debug().Err(err).Str("call", name).Str("to", node).Msg("a call to another node has failed")
		}
		return err
	}
	return peer.Router{Node: m.start.Node.Name, Server: m.peerServer, Send: send}
}

// operatorCalls registers and returns the calls that operators' requests make.
func (m *membership) operatorCalls() operator.Calls {
	m.checkLinksOn = remote(m, "check-links", m.checkLinks)
	return operator.Calls{
		CheckHost:    remote(m, "check-host", m.checkHost),
		TryStart:     remote(m, "try-start", m.tryStart),
		PrimaryOnly:  remote(m, "primary-only", m.primaryOnly),
		FindDrift:    remote(m, "find-drift", m.findDrift),
		CheckRestore: remote(m, "check-restore", m.checkRestore),
		SwitchWAL:    remote(m, "switch-wal", m.switchWAL),
		StoreLostWAL: remote(m, "store-lost-wal", m.storeLostWAL),
		CheckClaim:   remote(m, "check-claim", m.checkClaim),
		CheckUpgrade: remote(m, "check-upgrade", m.checkUpgrade),
		RemoveKept:   remote(m, "remove-kept", m.removeKept),
		ReadAudit:    remote(m, "audit", m.readAudit),
		SetLogLevel:  remote(m, "log-level", m.setLogLevel),

		CheckLinks:    m.checkLinksOn,
		CurrentReport: remote(m, "current-report", m.currentReport),
		ReadLogs:      remote(m, "logs", m.readLogs),
		ReadSessions:  remote(m, "sessions", m.readSessions),
		RecentWork:    remote(m, "recent-work", m.recentWork),
		SignalSession: remote(m, "signal-session", m.signalSession),
	}
}

// handleCalls registers the calls that remote does not cover: those of joining nodes, those to the leader, those over
// persistent connections, and streams.
func (m *membership) handleCalls() {
	s := m.peerServer
	m.surveyOn = remote(m, "survey", m.handleSurvey)
	m.findMarkerOn = remote(m, "find-marker", findMarker)
	m.samplesOn = remote(m, "samples", m.samplesAfter)
	m.retryLinksOn = remote(m, "retry-links", m.retryLinks)
	s.HandleNodeInfo(m.joiner.nodeInfo)
	peer.Handle(s, peer.PathBootstrap, m.joiner.acceptBootstrap)
	peer.HandleAtLeader(s, peer.PathJoin, m.joiner.addMember)
	peer.HandleAtLeader(s, peer.PathReport, m.handleReport)
	peer.Handle(s, peer.PathSpecFile, m.applyFileChange)
	peer.Handle(s, peer.PathAssign, m.handleAssignment)
	peer.Handle(s, peer.PathPing, m.handlePing)
	peer.Handle(s, peer.PathLease, m.voter.grantLease)
	peer.Handle(s, peer.PathProbe, m.voter.probe)
	peer.Handle(s, peer.PathRevokeLeases, m.voter.revokeLeases)
	peer.HandleStream(s, peer.PathStagedWAL, m.acceptStagedWAL)
	peer.HandleStream(s, peer.PathClone, rejectClone)
	peer.HandleStream(s, peer.PathStoredWAL, m.acceptFetchWAL)
	peer.HandleStream(s, peer.PathUpgradeBundle, m.acceptBundle)
}
