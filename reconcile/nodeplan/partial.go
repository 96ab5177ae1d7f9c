package nodeplan

import (
	"cmp"
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// Partial returns the state of a host whose observation failed with err, given the part that was observed before the
// failure. It keeps only the facts that do not depend on the data directory, and the generation in the directory's
// ram.json. Data.State is pg.DirUnknown, and Server.State is pg.ServerUnknown unless the probe of the server succeeded.
func (h HostState) Partial(err error) HostState {
	partial := HostState{
		Failure: err.Error(), Server: h.Server, Refusal: h.Refusal, UsedStartPermit: h.UsedStartPermit,
		ColdStartID: h.ColdStartID, LoadedSerial: h.LoadedSerial, StartedSerial: h.StartedSerial,
	}
	partial.Server.State = cmp.Or(h.Server.State, pg.ServerUnknown)
	if h.Data.State == pg.DirUnknown {
		partial.Data.Generation = h.Data.Generation
	}
	return partial
}

// actOnPartial returns the next action on a host whose data directory cannot be read. The error may be transient and
// the system identifier is unknown (S6), so only two things are done. An old primary is stopped. A data directory that
// its ram.json identifies as this node's is set aside, if the node is removed or has been assigned a newer generation.
//
// ram.json is ramd's file in the data directory. Its generation is the directory's version number, which the leader
// raises to have the directory replaced. If nothing can be done, the result is ActFail with the error of the
// observation.
func actOnPartial(a state.Assignment, host HostState) Action {
	server := host.Server
	identified := host.Data.Generation != 0 // by its ram.json
	// The fence of a restore only stops the server. The other actions of a restore give up the directory, which must
	// therefore be this node's.
	restore, _ := restoreCluster(a, host)
	if restore.Kind == ActFence {
		return restore
	}
	if restore.Kind != ActNone && identified {
		return restore
	}
	// A node is often removed because one of its disks has failed. Its directory is only renamed.
	if a.Role() == state.RoleRetired && identified {
		return stopAndRename(host)
	}
	if a.Role() != state.RoleStandby || a.Release() != nil {
		// The primary's data is never replaced, and neither is that of a server which ram hands over to another
		// manager.
		return Action{Kind: ActFail, Reason: host.Failure}
	}
	// Recovery is known only if the server accepts ramd's queries. Guarded shows that ramd has started the server.
	runsAsPrimary := server.State == pg.ServerRunning && host.Refusal == "" && !server.Recovery
	if runsAsPrimary && server.Guarded {
		return adjustServer(a, host) // stops the server, because the node is a standby now
	}
	if !identified {
		return Action{Kind: ActFail, Reason: host.Failure}
	}
	// A detached standby, as in a failover, has no upstream to clone.
	if host.Data.Generation < a.Data.Generation && !a.Detached() {
		return provideData(a, host)
	}
	return Action{Kind: ActFail, Reason: fmt.Sprintf("%s; or run ramctrl nodes reinit %s", host.Failure, a.Node)}
}
