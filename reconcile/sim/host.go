package sim

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// host is one machine.
type host struct {
	w          *World
	name, addr string
	node       spec.Node // in the spec that added it last
	// memberships counts how often the host has been a member. id identifies the present one, as in
	// state.Member.Incarnation. mayJoin is set while the host is no member and may become one.
	memberships int
	id          string
	mayJoin     bool
	group       groupMember
	// rate is how many milliseconds its clock advances in a second. skew is where the clock began.
	rate, skew  time.Duration
	up          bool
	stopped     bool // all its processes are stopped, and may continue
	slow        bool // it receives and flushes WAL slowly
	slowReplay  bool // it replays WAL slowly
	diskFull    bool // ramd cannot store a start permit, so that no primary can start
	probeFault  probeFault
	ioErrors    bool   // I/O in its data directory fails now and then
	slowStart   bool   // PostgreSQL takes up to 15 s to start
	loggedFault string // as in pg.Diagnostics
	// noticedAt is when a leader or the primary last noticed it, and lostAt when it was last lost; see noteLost.
	noticedAt, lostAt time.Duration

	// What follows is on its disk: the state of Raft, of PostgreSQL and of the agent.
	raftTerm        uint64
	acked, snapshot int
	disk            disk
	hasReplacedCopy bool // the data directory that the latest copy has replaced is still there
	usedStartPermit uint64
	// unmanaged is set before an adoption and after a release. formerConninfo is from before the adoption.
	unmanaged, releasePrepared bool
	formerConninfo             string
	secretsVersion             uint64
	lastAssignment             state.Assignment

	// planned is the first assignment of a term that a plan has made, and not a failover, which leaves the
	// settings as they are.
	planned struct{ term, serial uint64 }
	parsed  parsedFiles
	ramd    *ramd
	guard   *guard
	server  *server
}

// guard is the parent process of a postmaster. A zero lease has no end.
type guard struct {
	stopped bool
	lease   lease
}

// suspendedLease is the end of a lease that is suspended while ramd is stopped.
const suspendedLease = time.Duration(math.MaxInt64)

// restartGrace is added to the first lease after a suspension, as in package localpg.
const restartGrace = 15 * time.Second

// addHost returns the host of a node, which is created if there is none. ramd is started there.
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

func (h *host) startRamd() {
	if h.ramd != nil || !h.up {
		return
	}
	h.ramd = &ramd{started: h.clock(), applied: h.snapshot, leaseReplies: map[time.Duration]map[string]bool{}, heartbeatLSN: map[string]pg.LSN{}}
	h.ramd.lastHeartbeat = h.clock()
	if g := h.guard; g != nil && g.lease.until == suspendedLease {
		g.lease.until = h.clock() + h.failoverSpec().Lease.Std() + restartGrace
	}
	if h.w.mutation.TrustOldAssignment && h.lastAssignment.Serial > 0 {
		h.ramd.assignment, h.ramd.confirmed = h.lastAssignment, true
		h.ramd.lease = lease{h.lastAssignment.Term, h.clock() + h.failoverSpec().Lease.Std()}
	}
}

// appliedRecord returns the record as far as ramd on this host has applied it.
func (h *host) appliedRecord() *state.Record { return h.w.records[h.ramd.applied] }

// failoverSpec returns the failover settings of the spec that the host knows, or those of the first
// spec while it knows none.
func (h *host) failoverSpec() spec.Failover {
	if rec := h.appliedRecord(); rec.Spec != nil {
		return rec.Spec.Failover
	}
	return h.w.first.Failover
}

// runGuard kills a server whose lease has ended, and what is left of a server whose postmaster is
// dead.
func (h *host) runGuard() {
	g := h.guard
	if g == nil || g.stopped || !h.isRunning() || h.server == nil {
		return
	}
	if g.lease.until != 0 && h.clock() >= g.lease.until {
		h.w.logf("%s: the lease of term %d has ended, and the guard kills the server", h.name, g.lease.term)
		h.endServer()
		return
	}
	if !h.server.postmaster && h.w.soon(6) {
		h.w.logf("%s: the guard has killed the orphaned processes of the server", h.name)
		h.endServer()
	}
}

// endServer ends all processes of the server.
func (h *host) endServer() {
	h.server, h.guard = nil, nil
}

// crash ends all processes of the host. Everything that was not flushed is lost.
func (h *host) crash() {
	h.ramd, h.up, h.stopped = nil, false, false
	h.endServer()
	d := &h.disk
	d.wal = slices.Clip(d.wal[:d.flushed])
}
