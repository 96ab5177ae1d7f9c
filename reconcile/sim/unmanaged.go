package sim

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// previousRole is the role with which standbys replicate before an adoption.
const previousRole = "replicator"

// StartExistingCluster gives every host a running server that ram did not start. The first host has the primary.
func (w *World) StartExistingCluster(id pg.SystemID) {
	p := w.hosts[0]
	p.disk = disk{state: pg.DirCluster, systemID: id, history: []timelineStart{{1, 0}}, controlState: "shut down"}
	w.append(p)
	for _, h := range w.hosts[1:] {
		h.disk.copyFrom(&p.disk)
		h.previousConninfo = fmt.Sprintf("host=%s port=%d user=%s", p.addr, p.node.Ports.Postgres, previousRole)
		h.disk.files = pg.ConfigFiles{
			Standby: true, Managed: fmt.Sprintf("primary_conninfo = '%s'\nprimary_slot_name = '%s'\n",
				h.previousConninfo, h.previousSlot()),
		}
		p.disk.changeSlots(nil, []string{h.previousSlot()})
	}
	for _, h := range w.hosts {
		h.unmanaged = true
	}
}

func (h *host) previousSlot() string { return "previous_" + h.name }

// runService starts a server that ram does not manage, as the host's service manager does.
func (h *host) runService() {
	if h.unmanaged && h.server == nil && h.isRunning() && h.w.soon(10) {
		h.startServer(state.Assignment{Config: state.Config{Server: state.Server{Port: h.node.Ports.Postgres}}})
	}
}

// adopt marks the data directory as ram's and stops its server. The ordinary actions then configure and start it, as
// they do when ramd is killed at this point.
func (h *host) adopt(a state.Assignment) {
	if !h.unmanaged || h.w.Record.SystemID != 0 && a.Role() == state.RolePrimary {
		h.w.violation("%s is adopted twice", h.name)
	}
	h.unmanaged, h.disk.generation = false, a.Data.Generation
	h.server.stoppedAt = h.w.now + h.w.delay(1, 5)
}

// release restarts the server without a guard. Sometimes it is interrupted while the server is stopped.
func (h *host) release(a state.Assignment) {
	h.releasePrepared = true
	if a.Role() == state.RolePrimary {
		h.usedStartPermit = a.Serial
	}
	h.disk.flushed = len(h.disk.wal)
	h.terminateServer()
	if !h.w.soon(70) {
		return
	}
	if a.Upstream() != nil {
		upstream := *a.Upstream()
		_, upstream.Slot = pgconf.ReleasedNames(h.w.Record.Spec, h.name)
		a.Duty.Follow.Upstream = &upstream
	}
	h.disk.files = pgconf.FilesFor(a, h.configValues())
	h.unmanaged = true
	h.startServer(a)
}

// releasedTo returns Report.ReleasedTo.
func (h *host) releasedTo() string {
	if h.unmanaged && h.releasePrepared {
		return "postgresql.service"
	}
	return ""
}

// application returns the application_name with which the standby on this host connects.
func (h *host) application() string {
	if h.releasedTo() != "" {
		name, _ := pgconf.ReleasedNames(h.w.Record.Spec, h.name)
		return name
	}
	return pg.ApplicationName(h.name)
}

// checkUnmanaged checks that an agent does not touch an unmanaged server, except to adopt it.
func (w *World) checkUnmanaged(h *host, action nodeplan.Action) {
	if h.unmanaged && (action.Kind != nodeplan.ActAdopt || h.releasePrepared) {
		w.violation("%s: %s on a server that ram does not manage", h.name, action.Kind)
	}
}

// Unmanaged returns the number of servers that ram does not manage.
func (w *World) Unmanaged() (n int) {
	for _, h := range w.hosts {
		if h.unmanaged {
			n++
		}
	}
	return n
}

// KeptAllWrites reports whether the primary has every acknowledged write, guaranteed or not.
func (w *World) KeptAllWrites() bool {
	p := w.byName[w.Record.Primary]
	return !slices.ContainsFunc(w.acks.all, func(a ack) bool { return !p.has(a) })
}
