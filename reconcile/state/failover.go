package state

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// FailoverKind distinguishes failovers from switchovers.
type FailoverKind string

const (
	// KindFailover replaces a primary that has failed, or that an operator abandons.
	KindFailover FailoverKind = "failover"
	// KindSwitchover replaces a healthy primary, which first shuts down cleanly.
	KindSwitchover FailoverKind = "switchover"
)

// FailoverPhase is the stage of a failover. It never returns to PhaseDrain.
type FailoverPhase string

const (
	// PhaseDrain is the first phase of a switchover. The old primary shuts down cleanly, and its standbys stay connected.
	PhaseDrain FailoverPhase = "drain"
	// PhaseChoose detaches all data nodes, and ends when their promises permit the choice of a primary.
	PhaseChoose FailoverPhase = "choose"
	// PhaseTransfer interrupts PhaseChoose while the next primary fetches WAL from another node or the archive.
	PhaseTransfer FailoverPhase = "transfer"
)

// Failover is a failover or switchover in progress. Until CompleteFailover is applied, the term has no primary and no
// assignment permits a server to be one.
type Failover struct {
	Kind  FailoverKind  `json:"kind"`
	Phase FailoverPhase `json:"phase"`
	// OldPrimary is the primary of the previous term.
	OldPrimary string    `json:"old_primary"`
	Reason     string    `json:"reason"`
	By         string    `json:"by,omitempty"`
	At         time.Time `json:"at"`
	// Target is the node that an operator requested; empty to choose the best candidate.
	Target string `json:"target,omitempty"`
	// Site is the site that takes over; empty unless this is a takeover. No other site takes part in it.
	Site string `json:"site,omitempty"`
	// AcceptLoss is set if an operator accepts that acknowledged writes may be lost.
	AcceptLoss bool `json:"accept_data_loss,omitempty"`
	// OldPrimaryStopped is set if an operator confirms that PostgreSQL is stopped on the old primary.
	OldPrimaryStopped bool `json:"old_primary_stopped,omitempty"`
	// Transfers are the transfers that have stalled, or have reached the end of the archive, since the latest request of
	// an operator.
	Transfers []EndedTransfer `json:"transfers,omitempty"`
	// RejectedLogins is set if the cause is that the old primary has rejected every login.
	RejectedLogins bool `json:"rejected_logins,omitempty" since:"9"`
}

// RejectedLoginsFormat is the first format with Failover.RejectedLogins.
const RejectedLoginsFormat = 9

// BeginFailover begins a failover in the next term. If one is already in progress, the command updates it, for example
// when the old primary has stopped, or when an operator names a target or accepts data loss.
type BeginFailover struct {
	// Term is the term in which the command was computed.
	Term        uint64       `json:"term"`
	Failover    Failover     `json:"failover"`
	Assignments []Assignment `json:"assignments,omitempty"`
}

// CompleteFailover completes a failover: Node becomes the primary of Term. The command is rejected unless
// promotion.Verify admits Node on the grounds in Decision.
type CompleteFailover struct {
	Term        uint64       `json:"term"`
	Node        string       `json:"node"`
	Assignments []Assignment `json:"assignments,omitempty"`
	// Sync is the sync set that the new primary uses from its first write. The previous sets also apply until this one
	// is observed to be active.
	Sync *SyncSet `json:"sync,omitempty"`
	// Timeline is the timeline that the new primary begins; zero if it continues its own.
	Timeline pg.Timeline    `json:"timeline,omitempty"`
	Decision DecisionRecord `json:"decision"`
	// Slots is the effect on the logical slots; nil for none.
	Slots *SlotChange `json:"slots,omitempty"`
}

// DecisionRecord is a decision together with its input.
type DecisionRecord struct {
	// Event is the number of the event that reports the decision.
	Event    uint64        `json:"event"`
	At       time.Time     `json:"at"`
	Input    FailoverInput `json:"input"`
	Decision Decision      `json:"decision"`
}

// checkRelease returns an error if the next spec may not set or change release_to. A release hands the servers over to
// another manager, such as Patroni.
func (r *Record) checkRelease(next *spec.Cluster) error {
	// A release cannot start during a failover, or during an operation with which it conflicts.
	starts := next.ReleaseTo != "" && !r.Releasing()
	if starts {
		return r.Admit(ToRelease)
	}
	// A release can be changed only until a node is assigned to release its server.
	if released := r.ToRelease(); len(released) > 0 && next.ReleaseTo != r.Spec.ReleaseTo {
		return fmt.Errorf("%w: ram has begun to release PostgreSQL on %s", ErrStale, strings.Join(released, ", "))
	}
	return nil
}

// beginFailover implements BeginFailover. A new failover begins the next term, which has no primary until
// completeFailover. A failover in progress is amended in its own term. In both cases the command's assignments, the
// nodes' new desired states, take effect with it.
func (r *Record) beginFailover(at time.Time, by string, cmd BeginFailover) error {
	if cmd.Term != r.Term {
		return fmt.Errorf("%w: the failover was decided in term %d, and the cluster is in term %d", ErrStale, cmd.Term, r.Term)
	}
	// A failover is refused during a pause, once the spec releases the servers to another manager, and in the phases of
	// operations that forbid it.
	if err := r.Admit(ToFailOver); err != nil {
		return err
	}
	next := cmd.Failover
	switch next.Phase {
	case PhaseDrain, PhaseChoose, PhaseTransfer:
	default:
		return fmt.Errorf("unknown phase %q of a failover", next.Phase)
	}
	if r.Failover != nil {
		return r.amendFailover(at, cmd)
	}
	if next.OldPrimary == "" || next.OldPrimary != r.Primary {
		return fmt.Errorf("%w: node %s is not the primary", ErrStale, next.OldPrimary)
	}
	// One entry begins the term and revokes the primary role (S1).
	r.Term++
	r.Primary = ""
	e := Event{
		Kind: EventFailover, Severity: Warning, Node: next.OldPrimary, Reason: next.Reason,
		Message: fmt.Sprintf("failover in progress (term %d): node %s is no longer the primary", r.Term, next.OldPrimary),
	}
	if next.Kind == KindSwitchover {
		e.Severity = Info
		e.Planned = true
		e.Message = fmt.Sprintf("switchover in progress (term %d): node %s shuts down, then a standby is promoted",
			r.Term, next.OldPrimary)
	}
	r.addEvent(at, e)
	next.At = at
	next.By = by
	r.Failover = &next
	return r.assignAll(cmd.Assignments)
}

// amendFailover replaces the failover in progress with the one in cmd, but keeps its start time and author. The term
// does not change, so the standbys' promises to accept no more WAL from the old primary stay valid.
func (r *Record) amendFailover(at time.Time, cmd BeginFailover) error {
	current := r.Failover
	next := cmd.Failover
	// In PhaseDrain the standbys are still connected to the old primary, so a failover cannot return to that phase.
	if current.Phase != PhaseDrain && next.Phase == PhaseDrain {
		return fmt.Errorf("%w: the failover has left the phase %s", ErrStale, PhaseDrain)
	}
	if next.OldPrimary != current.OldPrimary {
		return fmt.Errorf("%w: the failover in progress is from node %s", ErrStale, current.OldPrimary)
	}
	next.At = current.At
	next.By = current.By
	r.reportDiverged(at, cmd)
	r.Failover = &next
	return r.assignAll(cmd.Assignments)
}

// reportDiverged adds an event for each previous primary that cmd newly assigns to continue with its own WAL, instead
// of being rewound. It must be called before the assignments of cmd are applied.
func (r *Record) reportDiverged(at time.Time, cmd BeginFailover) {
	for _, a := range cmd.Assignments {
		if a.KeepsOwnHistory() && !r.Assignments[a.Node].KeepsOwnHistory() {
			r.addEvent(at, Event{
				Kind: EventFailover, Severity: Warning, Node: a.Node, Reason: cmd.Failover.Reason,
				Message: fmt.Sprintf("node %s continues with its own data, without a rewind", a.Node),
			})
		}
	}
}

// assignAll calls assign for each assignment, and returns the first error.
func (r *Record) assignAll(list []Assignment) error {
	for _, a := range list {
		if err := r.assign(a); err != nil {
			return err
		}
	}
	return nil
}

// completeFailover implements CompleteFailover: it makes the chosen node the primary, and stores the decision. The
// error wraps ErrStale if the decision no longer applies, or if the safety rule (admitPrimary) rejects the node.
func (r *Record) completeFailover(at time.Time, cmd CompleteFailover) error {
	switch {
	case r.Failover == nil || cmd.Term != r.Term:
		return fmt.Errorf("%w: no failover is in progress in term %d", ErrStale, cmd.Term)
	// A zero Timeline means that the old primary continues its own. A new timeline must never have been assigned.
	case cmd.Timeline != 0 && cmd.Timeline <= r.Timeline:
		return fmt.Errorf("%w: timeline %d has been used", ErrStale, cmd.Timeline)
	}
	// A paused cluster admits no change.
	if err := r.Admit(ToChange); err != nil {
		return err
	}
	// The command is trusted only for its observations. The sync sets, and an operator's consent to data loss, come
	// from the cluster state.
	cmd.Decision.Input = cmd.Decision.Input.WithTerms(r)
	if err := admitPrimary(cmd); err != nil {
		return err
	}
	oldPrimary := r.Failover.OldPrimary
	decision := cmd.Decision.Decision
	planned := r.Failover.Kind == KindSwitchover
	// The watermark is the recorded WAL position of one term's primary. It stays valid in the new term only if the old
	// primary continues its timeline.
	if cmd.Timeline == 0 && r.PrimaryWatermark().Term != 0 {
		r.Watermark.Term = r.Term
	}
	r.Primary = cmd.Node
	r.Failover = nil
	r.Timeline = max(r.Timeline, cmd.Timeline)
	r.replaceSyncSets(cmd)
	// cancelStandbyWork needs the node's assignment and requests as a standby, which assignAll replaces.
	asStandby := r.Assignments[cmd.Node]
	requested := r.Requests[cmd.Node]
	if err := r.assignAll(cmd.Assignments); err != nil {
		return err
	}
	if cmd.Node != oldPrimary {
		r.cancelStandbyWork(at, asStandby, requested, r.Requests[oldPrimary].Restart)
	}
	e := Event{
		Kind: EventPrimary, Severity: Info, Node: cmd.Node, Reason: decision.Reason, Planned: planned,
		Message: fmt.Sprintf("node %s is the primary of term %d", cmd.Node, cmd.Term),
	}
	if decision.PossibleLoss != "" {
		e.Severity = Warning
		e.Reason += "; possible data loss: " + decision.PossibleLoss
	}
	if decision.Warning != "" {
		e.Severity = Warning
		e.Reason += "; " + decision.Warning
	}
	r.addEvent(at, e)
	cmd.Decision.Event = r.LastEvent
	cmd.Decision.At = at
	r.Decisions = appendBounded(r.Decisions, maxDecisions, cmd.Decision)
	return r.changeSlots(at, cmd.Slots)
}

// cancelStandbyWork cancels the restart and the clone that were queued for the new primary while it was a standby.
// asStandby and requested are the node's assignment and requests from that time.
//
// The restart stays requested if mayRestart is set, that is, if a restart of the old primary was also requested.
// planner.Diff plans another restart if the settings need one.
func (r *Record) cancelStandbyWork(at time.Time, asStandby Assignment, requested Request, mayRestart bool) {
	node := r.Primary
	asPrimary := r.Assignments[r.Primary]
	// A restart or clone may have been assigned already. The assignment as the primary withdraws it by lowering
	// Restart, or the version number (generation) of the data directory.
	restartWithdrawn := asPrimary.Restart < asStandby.Restart
	// restart is set if the standby had a restart ahead of it, whether only requested or already assigned.
	restart := requested.Restart || restartWithdrawn
	r.setRequest(node, Request{Restart: restart && mayRestart})
	if restart && !mayRestart {
		r.cancelStep(at, StepRestart, "restart PostgreSQL on "+node)
	}
	cloneWithdrawn := asPrimary.Data.Generation < asStandby.Data.Generation
	if requested.Reinit || cloneWithdrawn {
		r.cancelStep(at, StepClone, "clone "+node)
	}
}

// cancelStep drops a step of the new primary from the current run. If the run does not have the step yet, the step is
// added as dropped.
func (r *Record) cancelStep(at time.Time, kind StepKind, summary string) {
	if r.Run == nil {
		return
	}
	id := kind.ID(r.Primary)
	p := Progress{Dropped: []string{id}, Incomplete: map[string]string{id: "canceled, because the node has become the primary"}}
	if r.Run.Step(id) < 0 {
		p.AddSteps = []RunStep{{ID: id, Kind: kind, Node: r.Primary, Summary: summary}}
	}
	r.updateRun(at, p)
}

// replaceSyncSets makes the new primary's sync set (its synchronous_standby_names) current. The previous sets continue
// to apply to the next failover until enough members of the new set have every write acknowledged in earlier terms.
func (r *Record) replaceSyncSets(cmd CompleteFailover) {
	if cmd.Sync == nil {
		return // the primary and its sync set stay the same
	}
	previous := slices.Concat(cmd.Decision.Input.PreviousSyncSets, cmd.Decision.Input.SyncSets)
	r.Sync = SyncState{Current: *cmd.Sync}
	if cmd.Sync.K <= 0 {
		return // commits wait for no standby, so the earlier sets are dropped
	}
	for _, s := range previous {
		if !containsSyncSet(r.Sync.Previous, s) {
			r.Sync.Previous = append(r.Sync.Previous, s)
		}
	}
}
