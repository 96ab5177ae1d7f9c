package sim

import (
	"reflect"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// runSpool advances the spool of a data node.
func (w *World) runSpool(h *host) {
	s, a := &h.ramd.wal, &h.ramd.assignment
	if s.assignment.Serial != a.Serial && (!a.Data.Spooled() || w.soon(50)) {
		h.followSpool(*a)
	}
	if !s.assignment.Spools() {
		return
	}
	var replayed pg.LSN
	if h.server != nil && h.server.running {
		replayed = lsn(h.server.replayed)
	}
	s.retention = s.assignment.Duty.Follow.Spool.Retention(replayed)
	w.receiveIntoStore(h)
}

func (h *host) followSpool(a state.Assignment) {
	s := &h.ramd.wal
	if !reflect.DeepEqual(a.Receive(), s.assignment.Receive()) {
		s.stream = nil
	}
	s.assignment, s.unused = a, s.unused || !a.Data.Spooled()
	if a.Data.Spooled() && !s.unused && !h.store.Complete() {
		h.restartedWithEmptySpool = true
	}
	if a.Data.State == state.DataComplete {
		h.store, h.restartedWithEmptySpool = walStore{}, false
	}
}
