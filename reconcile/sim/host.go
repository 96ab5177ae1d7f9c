package sim

import (
	"fmt"
	"math"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// host is one machine.
type host struct {
	w          *World
	name, addr string
	node       spec.Node // from the last spec that contained it
	// memberships counts the host's past memberships. id identifies the current one, as in state.Member.Incarnation.
	// mayJoin is set while the host is not a member but may become one.
	memberships int
	id          string
	mayJoin     bool
	group       groupMember
	// rate is the clock's speed in milliseconds per second, and skew is its initial value.
	rate, skew       time.Duration
	up               bool
	stopped          bool // all its processes are suspended
	slow             bool // it receives and flushes WAL slowly
	slowReplay       bool // it replays WAL slowly
	replayHangsAgain bool // the startup process of a standby hangs after each start
	diskFull         bool // ramd cannot store a start permit, so no primary can start
	probeFault       probeFault
	cannotFork       bool
	ioErrors         bool   // I/O in its data directory fails intermittently
	slowStart        bool   // PostgreSQL takes up to 15 s to start
	loggedFault      string // as in pg.Diagnostics
	slotsFail        bool   // a closed primary can neither skip WAL nor create a slot
	upgradeFault     UpgradeFault
	olderRamd        bool // its ramd supports only the previous format
	// latency delays the packets that it sends to other hosts.
	latency time.Duration
	// backendsSuspendedAt is when the backends of its ramd were last suspended; zero for never.
	backendsSuspendedAt time.Duration
	// noticedAt is when a leader or the primary last had contact with the host, and lostAt is when the host was last
	// considered lost; see noteLost.
	noticedAt, lostAt time.Duration
	// grantedAt is when a voter last granted it a lease, on its own clock.
	grantedAt time.Duration

	// The following fields are the durable state of Raft, PostgreSQL and the agent.
	raftTerm        uint64
	acked, snapshot int
	disk            disk
	store           walStore
	hasReplacedCopy bool // the data directory replaced by the latest clone still exists
	staged          stagedCopy
	usedStartPermit uint64
	proofFiles      proofFiles
	ramdStarts      int
	upgrade         hostUpgrade
	// unmanaged is set before an adoption and after a release. previousConninfo is the standby's primary_conninfo from
	// before the adoption.
	unmanaged, releasePrepared bool
	previousConninfo           string
	secretsVersion             uint64
	lastAssignment             state.Assignment
	// diskSnapshot is the latest snapshot of that state; nil for none.
	diskSnapshot *diskSnapshot

	// lostGeneration is the generation of the data directory that a fault has deleted last; zero for none.
	lostGeneration uint64
	// unobservedCrash is the disk.lastStart of a primary that has begun a crash recovery, until ramd has observed its
	// data and the running server again; zero for none.
	unobservedCrash int64
	// restartedWithEmptySpool is set from a start of ramd that finds no WAL in its spool, until the node has caught up.
	restartedWithEmptySpool bool

	parsed parsedFiles
	ramd   *ramd
	guard  *guard
	server *server
}

// guard is the parent process of a postmaster. A zero lease never expires.
type guard struct {
	stopped bool
	lease   lease
	// suspends is set for a guard of version 0.2, which suspends the server instead of giving it a grace period.
	suspends bool
	// delegation is nil unless the standbys may renew the lease.
	delegation *delegation
}

// mayServeAt reports whether the guard has a lease that is valid or in its grace period.
func (g *guard) mayServeAt(now time.Duration) bool { return now-g.lease.until < g.lease.grace }

// endless is the expiry time of a lease or a delegation without a limit.
const endless = time.Duration(math.MaxInt64)

// restartGrace is added to the first lease after an endless one, as in local.Lease.
const restartGrace = 15 * time.Second

// addHost returns the host of a node, creating it if necessary, and starts ramd on it.
func (w *World) addHost(n spec.Node) *host {
	h := w.byName[n.Name]
	if h == nil {
		h = &host{w: w, name: n.Name, addr: n.Host, mayJoin: true, up: true}
		h.rate = 990 + time.Duration(w.random.IntN(21))
		h.skew = time.Duration(w.random.IntN(1000)) * time.Second
		h.id = fmt.Sprintf("%s-%d", h.name, h.memberships)
		w.hosts = append(w.hosts, h)
		w.byName[h.name], w.byAddress[h.addr] = h, h
	}
	h.node = n
	h.startRamd()
	return h
}

func (h *host) isRunning() bool { return h.up && !h.stopped }

// clock returns the time on the monotonic clock of the host.
func (h *host) clock() time.Duration { return h.skew + h.w.now*h.rate/1000 }

// now returns clock as a time.Time, which is never zero.
func (h *host) now() time.Time { return time.Unix(0, int64(h.clock())) }

func (h *host) startRamd() {
	if h.ramd != nil || !h.up {
		return
	}
	h.ramdStarts++
	h.ramd = &ramd{
		coldStart: nodeplan.NewColdStart(fmt.Sprint(h.ramdStarts)),
		started:   h.clock(), applied: h.snapshot, lastHeartbeat: h.clock(),
		leaseRounds: map[time.Duration]*leaseRound{}, heartbeatLSN: map[string]pg.LSN{},
	}
	if g := h.guard; g != nil && g.lease.until == endless {
		g.lease.until = h.clock() + h.failoverSpec().Lease.Std() + restartGrace
	} else if g != nil {
		h.delegateLease(g.lease.term, h.failoverSpec().Lease.Std(), endless)
	}
	if h.w.mutation.TrustOldAssignment && h.lastAssignment.Serial > 0 {
		h.ramd.assignment = h.lastAssignment
		h.ramd.lease = lease{term: h.lastAssignment.Term, until: h.clock() + h.failoverSpec().Lease.Std()}
	}
}

// appliedRecord returns the cluster state that this host's ramd has applied.
func (h *host) appliedRecord() *state.Record { return h.w.records[h.ramd.applied] }

// failoverSpec returns the failover settings of the host's applied spec, or of the initial spec if it has none.
func (h *host) failoverSpec() spec.Failover {
	if rec := h.appliedRecord(); rec.Spec != nil {
		return rec.Spec.Failover
	}
	return h.w.first.Failover
}

// runGuard enforces the lease, and kills the orphans of a dead postmaster. It models the worst case of a grace period,
// in which the shutdown has no effect before the kill.
func (h *host) runGuard() {
	g := h.guard
	if g == nil || g.stopped || !h.isRunning() || h.server == nil {
		return
	}
	h.confirmLease()
	expired := g.lease.until != 0 && h.clock() >= g.lease.until
	h.setSuspended(expired && g.lease.delegable && g.suspends)
	if expired && !h.server.suspended && !g.mayServeAt(h.clock()) {
		h.w.logf("%s: the lease of term %d has expired, and the guard kills the server", h.name, g.lease.term)
		h.terminateServer()
		return
	}
	if !h.server.postmaster && h.w.soon(6) {
		h.w.logf("%s: the guard has killed the orphaned processes of the server", h.name)
		h.terminateServer()
	}
}

// terminateServer terminates all processes of the server.
func (h *host) terminateServer() {
	h.server, h.guard = nil, nil
}

// crash terminates all processes of the host and discards unflushed WAL.
func (h *host) crash() {
	h.ramd, h.up, h.stopped = nil, false, false
	h.terminateServer()
	h.disk.loseUnflushed()
}
