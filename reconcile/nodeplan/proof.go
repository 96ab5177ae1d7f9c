package nodeplan

import (
	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/reconcile/state/rejoin"
)

// ProofInput returns the part of a rejoin.Host that follows from an assignment and an observation. The caller adds
// Start, Granted and Scan.
func ProofInput(a state.Assignment, host HostState) rejoin.Host {
	followsPrimary := a.Duty.Kind == state.DutyFollow && !a.Cascaded()
	receiver := host.Server.Receiver
	return rejoin.Host{
		Data: host.Data, Server: host.Server, Cascaded: a.Cascaded(), Shutdown: a.Duty.Replay.CatchUpTo,
		Direct: followsPrimary && receiver.Streaming() && receiver.Host == a.Upstream().Host && receiver.Port == a.Upstream().Port,
	}
}

// WithProof returns d with the Standing and ReceivedUpTo that a node reports for its proof.
func WithProof(a state.Assignment, d pg.DataDirectory, p rejoin.Proof) pg.DataDirectory {
	// promotion.Verify or an operator has chosen this data to be the cluster's history.
	if a.Role() == state.RolePrimary || a.KeepsOwnHistory() {
		return d
	}
	d.Standing = p.Standing()
	d.ReceivedUpTo = p.ReceivedUpTo
	return d
}
