package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// tick is the resolution of simulated time.
const tick = 10 * time.Millisecond

// World is a simulated cluster with its hosts, the network between them, and clients.
type World struct {
	// overflowed is the timeline on which a transaction with more than 64 subtransactions is open; zero for none.
	overflowed pg.Timeline

	// Record is the cluster state after all committed commands.
	Record *state.Record
	// SeenSteps lists the steps planned since the last Accept, in the order in which they first became ready.
	SeenSteps []string
	// DatabaseSize is the size that the servers report. Zero means 1 MB, which is not worth prewarming.
	DatabaseSize pg.Bytes

	random *rand.Rand
	now    time.Duration
	// clockShift is how far SetClock has moved the wall clock. Monotonic clocks do not move with it.
	clockShift time.Duration
	mutation   Mutation
	first      *spec.Cluster // the spec that formed the cluster
	// sequential is set while events are ordered and instantaneous; see Rounds.
	sequential bool

	hosts             []*host
	byName, byAddress map[string]*host
	// unreachableAfter is the time without a report after which a leader considers a node unreachable.
	unreachableAfter time.Duration
	blocked          map[[2]string]bool
	lossPercent      int // the percentage of messages that are lost
	messages         []message
	// firewalled has the connections whose port is blocked.
	firewalled map[connection]bool
	// lossy has the percentage of packets that are lost between two hosts, under both orders of their names.
	lossy map[[2]string]int

	core     *core       // nil unless RequireCommits runs
	consumer *consumer   // nil unless StartConsumer was called
	git      *gitRemote  // nil unless FollowGit was called
	jobs     *jobModel   // nil unless AllowJobs was called
	rise     *formatRise // nil unless AllowRamdUpgrades was called

	endpoint *pooledEndpoint // nil unless the spec has one

	records      []*state.Record // records[i] is the cluster state after i commands
	raftTerm     uint64          // distinct from the primary's term
	uncommitted  *uncommitted
	writes       uint64
	starts       int64 // of postmasters
	acks         ackLog
	contract     contract
	longestLease time.Duration // of all cluster states so far
	events       []string
	violations   []string
	failovers    int
	release      int // the installed minor release of PostgreSQL
	repository   repository
	restores     int
	clones       int
	initdbs      int // the number of initdb runs
	spoolsUsed   int
	plans        int // the number of plans computed
	restarting   map[string]state.StepKind
	log          [][]byte // all entries, as in Raft's log
	// ramds runs the real agents and leaders. It is nil if runRamd simulates them.
	ramds         ramdRunner
	enabledFaults []faultKind // the faults that Run injects
	// guardFaults is set when guards may be stopped, or killed together with their postmaster. No
	// lease is enforced then.
	guardFaults bool
	// dataLost is set from the deletion, rollback or damage of one host's data until every node has a complete copy
	// again. rolledBack is set if it was a rollback. lostAfter and lostInTerm are the number of writes and the term at
	// that time.
	dataLost, rolledBack  bool
	lostAfter, lostInTerm uint64
	lossesSurvived        int
	// tampered is set after a manual change to a server that the leader cannot foresee. It disables some invariant
	// checks.
	tampered bool
	// replaceableAt is when there last was a reason to replace the primary; see noteReasonToReplace.
	replaceableAt time.Duration
	// measuresPaths is set by MeasurePaths.
	measuresPaths bool
	// skipChecks disables the expensive checks: encoding, log replay and node order.
	skipChecks bool
	// alwaysCatchesUp disables the random timeouts while the last WAL of a switchover is sent. It is for
	// tests that require a switchover to succeed, and disables no check.
	alwaysCatchesUp bool
}

// uncommitted is a command that has not reached a majority, and that the next leader may still
// commit.
type uncommitted struct {
	cmd     state.Command
	holders []string
	index   int
}

// ramdRunner runs the loops of all ramds outside of the World.
type ramdRunner interface {
	// wait lets them run for one tick.
	wait()
	// assign delivers instructions that a leader has pushed to a host.
	assign(h *host, in instructions)
}

// New returns a World in which the nodes of desired have just formed a cluster. The spec is not applied yet; see
// Accept.
func New(seed uint64, desired *spec.Cluster) *World {
	w := &World{
		Record: &state.Record{}, first: desired, random: rand.New(rand.NewPCG(seed, 3)),
		unreachableAfter: 500 * time.Millisecond, byName: map[string]*host{}, byAddress: map[string]*host{},
		blocked: map[[2]string]bool{}, enabledFaults: faults(), restarting: map[string]state.StepKind{},
		firewalled: map[connection]bool{}, lossy: map[[2]string]int{},
	}
	w.records = []*state.Record{w.Record}
	bootstrap := state.Bootstrap{Cluster: desired.Name, ClusterID: "sim"}
	voters := desired.Topology().Voters()
	for _, n := range desired.Nodes {
		h := w.addHost(n)
		h.ramd.started -= time.Minute
		h.mayJoin, h.group = false, groupMember{h.id, slices.Contains(voters, n.Name)}
		bootstrap.Members = append(bootstrap.Members, h.member())
	}
	w.mustPropose(state.Command{Bootstrap: &bootstrap})
	return w
}

// Mutate enables a mutation from now on.
func (w *World) Mutate(m Mutation) { w.mutation = m }

// AllowGuardFaults makes Run also suspend and kill guards. Leases are then not enforced.
func (w *World) AllowGuardFaults() {
	w.guardFaults = true
	w.enabledFaults = append(w.enabledFaults, guardFaults()...)
}

// SkipEncoding omits the checks of encoding and node order, which take a quarter of the time. CheckReplay then checks
// only that the last cluster state survives encoding.
func (w *World) SkipEncoding() { w.skipChecks = true }

func (w *World) chance(percent int) bool { return w.random.IntN(100) < percent }

// soon reports whether a delayed event happens now. It is always true during Rounds.
func (w *World) soon(percent int) bool { return w.sequential || w.chance(percent) }

// delay returns a random number of ticks.
func (w *World) delay(least, most int) time.Duration {
	if w.sequential {
		return 0
	}
	return tick * time.Duration(least+w.random.IntN(most-least+1))
}

func (w *World) logf(format string, args ...any) {
	w.events = append(w.events, fmt.Sprintf("%8.2f ", w.now.Seconds())+fmt.Sprintf(format, args...))
}

// violation records a rule violation.
func (w *World) violation(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	w.logf("VIOLATION: %s", text)
	w.violations = append(w.violations, text)
}

// Err returns the first rule violation together with the recent events, or nil.
func (w *World) Err() error {
	if len(w.violations) == 0 {
		return nil
	}
	return fmt.Errorf("%s\n%s", w.violations[0], w.Transcript(250))
}

// Transcript returns the last n events, one per line.
func (w *World) Transcript(n int) string {
	return strings.Join(w.events[max(0, len(w.events)-n):], "\n")
}
