package sim

import (
	"fmt"
	"slices"

	"github.com/ramhq/ram/reconcile/failover/liveness"
)

// Fault names an injectable event: a failure, the repair of an earlier failure, or a manual intervention.
type Fault string

// Faults that tests can select with InjectFault and OnlyFaults.
const (
	RamdDies       Fault = "ramd dies"
	RamdShutsDown  Fault = "ramd shuts down gracefully"
	RamdStarts     Fault = "ramd starts"
	RamdWiped      Fault = "ramd is wiped"
	ServerDies     Fault = "server dies"
	PostmasterDies Fault = "postmaster dies"
	BackendDies    Fault = "backend dies"
	ProbesFail     Fault = "probes fail"
	HostDies       Fault = "host dies"
	HostStarts     Fault = "host starts"
	LeaderMoves    Fault = "leader moves"
	DataWiped      Fault = "data is wiped"
	SlotDropped    Fault = "slot is dropped"
	Promoted       Fault = "manually promoted"
	RunsAlone      Fault = "runs without standby.signal"
	Isolated       Fault = "isolated"
	BlockedOneWay  Fault = "blocked in one direction"
	NetworkWorks   Fault = "network works"
	MessagesLost   Fault = "messages are lost"
	Operator       Fault = "operator"
	ReceivesSlowly Fault = "receives slowly"
	ReplayLags     Fault = "replay lags"
	ReplayPaused   Fault = "replay is paused"
	ReplayHangs    Fault = "replay hangs"
	WALDamaged     Fault = "WAL is damaged"
	PageDamaged    Fault = "data page is damaged"
	IOErrors       Fault = "I/O fails"
	StartsSlowly   Fault = "starts slowly"
	SnapshotTaken  Fault = "snapshot is taken"
	RolledBack     Fault = "disks are rolled back"
	PowerFails     Fault = "power fails everywhere"
	PortBlocked    Fault = "PostgreSQL's port is blocked"
	APIBlocked     Fault = "the API port is blocked"
	PacketsLost    Fault = "packets are lost"
)

// A faultKind is a Fault with its effect on a host. Run injects each kind in proportion to its weight.
type faultKind struct {
	fault  Fault
	weight int
	inject func(*World, *host)
}

// faults returns the default faults: host, process and network failures, and operator commands.
func faults() []faultKind {
	return []faultKind{
		{HostDies, 1, (*World).crashHost},
		{HostStarts, 3, (*World).startHost},
		{"host stops", 1, (*World).stopHost},
		{"host continues", 2, (*World).resumeHost},
		{RamdDies, 2, (*World).killRamd},
		{RamdShutsDown, 1, (*World).shutDownRamd},
		{RamdStarts, 3, (*World).startRamd},
		{"ramd stops", 1, (*World).stopRamd},
		{"ramd continues", 2, (*World).resumeRamd},
		{ServerDies, 2, (*World).killServer},
		{PostmasterDies, 1, (*World).killPostmaster},
		{"server hangs", 1, (*World).hangServer},
		{"server continues", 1, (*World).resumeServer},
		{Isolated, 1, (*World).isolate},
		{BlockedOneWay, 1, (*World).blockOneWay},
		{"network is split", 1, (*World).split},
		{NetworkWorks, 2, (*World).healNet},
		{MessagesLost, 1, (*World).loseMessages},
		{LeaderMoves, 1, (*World).moveLeader},
		{Operator, 2, (*World).runOperator},
		{"operator changes nodes", 1, (*World).changeNodes},
		{ReceivesSlowly, 2, (*World).slowDown},
		{"receives fast", 1, (*World).speedUp},
		{"slots are dropped", 1, (*World).dropSlots},
		{DataWiped, 1, (*World).loseData},
		{RunsAlone, 1, (*World).runWithoutSignal},
		{"disk is full", 1, (*World).fillDisk},
	}
}

// guardFaults returns the faults that AllowGuardFaults enables.
func guardFaults() []faultKind {
	return []faultKind{{"guard dies", 1, (*World).killGuard}, {"guard stops", 1, (*World).stopGuard}}
}

// OnlyFaults restricts Run to the given faults.
func (w *World) OnlyFaults(only ...Fault) {
	kinds := slices.Concat(faults(), replayFaults(), partialFaults(), storageFaults(), rollbackFaults(), storeFaults(),
		linkFaults())
	w.enabledFaults = selectFaults(kinds, only...)
}

// injectFault injects a random fault, often on the host of the primary.
func (w *World) injectFault() {
	h := w.hosts[w.random.IntN(len(w.hosts))]
	if p := w.byName[w.Record.Primary]; p != nil && w.chance(30) {
		h = p
	}
	w.randomFault(w.enabledFaults).inject(w, h)
}

// randomFault returns one of the kinds, in proportion to their weights.
func (w *World) randomFault(kinds []faultKind) faultKind {
	total := 0
	for _, f := range kinds {
		total += f.weight
	}
	n := w.random.IntN(total)
	return kinds[slices.IndexFunc(kinds, func(f faultKind) bool { n -= f.weight; return n < 0 })]
}

// InjectFault injects a fault on the named host. It does nothing if the fault does not apply to that host, and panics
// if the fault is unknown.
func (w *World) InjectFault(f Fault, name string) {
	kinds := slices.Concat(faults(), partialFaults(), manualChanges(), replayFaults(), storageFaults(), rollbackFaults(), storeFaults(),
		linkFaults())
	i := slices.IndexFunc(kinds, func(k faultKind) bool { return k.fault == f })
	if i < 0 {
		panic(fmt.Sprintf("sim: there is no fault %q", f))
	}
	kinds[i].inject(w, w.byName[name])
}

func (w *World) crashHost(h *host) {
	if h.up {
		w.logf("FAULT %s: the host dies", h.name)
		h.crash()
	}
}

func (w *World) startHost(h *host) {
	if !h.up {
		w.logf("%s: the host starts", h.name)
		h.up = true
		h.startRamd()
	}
}

func (w *World) stopHost(h *host) {
	w.logf("FAULT %s: the host is suspended", h.name)
	h.stopped = true
}

func (w *World) resumeHost(h *host) {
	if h.stopped {
		w.logf("%s: the host resumes", h.name)
		h.stopped = false
		h.runGuard()
	}
}

func (w *World) killRamd(h *host) {
	w.logf("FAULT %s: ramd dies", h.name)
	h.ramd = nil
}

// shutDownRamd shuts ramd down gracefully, as "ramd stop" does.
func (w *World) shutDownRamd(h *host) {
	if h.ramd == nil || h.ramd.stopped || !h.isRunning() {
		return
	}
	w.logf("FAULT %s: ramd shuts down gracefully", h.name)
	if h.guard != nil && h.ramd.lease.term != 0 && liveness.MayRunWithoutLease(h.appliedRecord(), h.name) {
		h.leaveUnattended()
	}
	h.ramd = nil
}

func (w *World) startRamd(h *host) {
	if h.ramd == nil && h.isRunning() {
		w.logf("%s: ramd starts", h.name)
		h.startRamd()
	}
}

func (w *World) stopRamd(h *host) {
	if h.ramd != nil {
		w.logf("FAULT %s: ramd is suspended", h.name)
		h.ramd.stopped = true
	}
}

func (w *World) resumeRamd(h *host) {
	if h.ramd != nil {
		h.ramd.stopped = false
	}
}

func (w *World) killServer(h *host) {
	if h.server != nil && h.guard != nil {
		w.logf("FAULT %s: the postmaster dies, and its guard terminates the other processes", h.name)
		h.terminateServer()
	}
}

// killPostmaster kills only the postmaster. The backends finish their current commands.
func (w *World) killPostmaster(h *host) {
	if h.server != nil && h.server.postmaster {
		w.logf("FAULT %s: the postmaster alone is killed", h.name)
		h.server.postmaster = false
	}
}

func (w *World) hangServer(h *host) {
	if h.server != nil {
		w.logf("FAULT %s: PostgreSQL hangs", h.name)
		h.server.hung = true
	}
}

func (w *World) resumeServer(h *host) {
	if h.server != nil {
		h.server.hung = false
	}
}

// killGuard kills the guard, and with it the server unless the postmaster is already dead.
func (w *World) killGuard(h *host) {
	if h.guard == nil {
		return
	}
	w.logf("FAULT %s: the guard is killed", h.name)
	h.guard = nil
	if h.server.postmaster {
		h.terminateServer()
	}
}

func (w *World) stopGuard(h *host) {
	if h.guard != nil {
		w.logf("FAULT %s: the guard is suspended", h.name)
		h.guard.stopped = true
	}
}

func (w *World) isolate(h *host) {
	w.logf("FAULT %s: the host is isolated", h.name)
	for _, o := range w.hosts {
		w.blocked[[2]string{h.name, o.name}], w.blocked[[2]string{o.name, h.name}] = true, true
	}
}

func (w *World) blockOneWay(h *host) {
	o := w.hosts[w.random.IntN(len(w.hosts))]
	w.logf("FAULT the network from %s to %s is blocked", h.name, o.name)
	w.blocked[[2]string{h.name, o.name}] = true
}

func (w *World) split(*host) {
	side := map[string]bool{}
	for _, h := range w.hosts {
		side[h.name] = w.chance(50)
	}
	w.logf("FAULT the network is split: %v", side)
	for _, a := range w.hosts {
		for _, b := range w.hosts {
			if side[a.name] != side[b.name] {
				w.blocked[[2]string{a.name, b.name}] = true
			}
		}
	}
}

func (w *World) healNet(*host) {
	w.logf("the network works again")
	w.repairNet()
}

func (w *World) loseMessages(*host) {
	w.lossPercent = 10 * w.random.IntN(4)
	w.logf("FAULT %d %% of the messages are lost", w.lossPercent)
}

// moveLeader makes h the leader without notifying the old leader.
func (w *World) moveLeader(h *host) {
	if w.electable(h) {
		h.becomeLeader()
	}
}

// slowDown makes a standby fall behind.
func (w *World) slowDown(h *host) {
	w.logf("FAULT %s: receives slowly", h.name)
	h.slow = true
}

func (w *World) speedUp(h *host) { h.slow = false }

// fillDisk toggles whether ramd's disk is full.
func (w *World) fillDisk(h *host) {
	h.diskFull = !h.diskFull
	w.logf("FAULT %s: ramd's disk is full: %v", h.name, h.diskFull)
}

// RepairFaults repairs all faults except those set by FailUpgrade.
func (w *World) RepairFaults() {
	w.logf("all faults are repaired")
	w.repairNet()
	for _, h := range w.hosts {
		w.repairHost(h)
	}
	w.resumeCluster()
}

func (w *World) repairNet() {
	w.lossPercent = 0
	clear(w.blocked)
	clear(w.firewalled)
	clear(w.lossy)
	for _, h := range w.hosts {
		h.latency = 0
	}
}

// repairHost repairs the faults of a host, but not those of its links.
func (w *World) repairHost(h *host) {
	h.up, h.stopped, h.slow, h.slowReplay, h.diskFull = true, false, false, false, false
	h.cannotFork = false
	w.repairProbes(h)
	h.repairReplay()
	w.repairStorage(h)
	if h.guard != nil {
		h.guard.stopped = false
	}
	h.runGuard()
	h.startRamd()
	h.ramd.stopped = false
	if h.server != nil {
		h.server.hung, h.server.paused = false, false
	}
}
