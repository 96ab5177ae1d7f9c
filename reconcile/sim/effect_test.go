package sim

import (
	"errors"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/agent"
	"github.com/ramhq/ram/reconcile/failover/liveness"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/state"
)

// effectKind names a way in which the real loops change a World.
type effectKind string

const (
	effectNonMember    effectKind = "non-member"
	effectReport       effectKind = "report"
	effectResponse     effectKind = "response"
	effectPush         effectKind = "push"
	effectPropose      effectKind = "propose"
	effectSetVoter     effectKind = "set-voter"
	effectRemove       effectKind = "remove"
	effectTransfer     effectKind = "transfer"
	effectGrantLease   effectKind = "grant-lease"
	effectRenewLease   effectKind = "renew-lease"
	effectDelegate     effectKind = "delegate-lease"
	effectRevokeLeases effectKind = "revoke-leases"
	effectObserve      effectKind = "observe"
	effectFollowWAL    effectKind = "follow-wal"
	effectBegin        effectKind = "begin"
	effectCopyData     effectKind = "copy-data"
	effectExecute      effectKind = "execute"
)

// effect is one change that the loops of a host make to a World. World.apply shows the parameters of each kind.
type effect struct {
	Kind effectKind
	Host string
	// Events is the number of earlier events. It reveals a replay that has diverged.
	Events int

	Node       string                 `json:",omitzero"`
	Voter      bool                   `json:",omitzero"`
	Term       uint64                 `json:",omitzero"`
	Lease      time.Duration          `json:",omitzero"`
	Grace      time.Duration          `json:",omitzero"`
	Delegable  bool                   `json:",omitzero"`
	Timeouts   state.Timeouts         `json:",omitzero"`
	Retention  pg.WALRetention        `json:",omitzero"`
	Request    *liveness.LeaseRequest `json:",omitzero"`
	Report     *state.Report          `json:",omitzero"`
	Command    *state.Command         `json:",omitzero"`
	Assignment *state.Assignment      `json:",omitzero"`
	Action     *nodeplan.Action       `json:",omitzero"`
}

// effectResult is the World's response to an effect.
type effectResult struct {
	err      error
	reply    liveness.LeaseReply
	observed nodeplan.HostState
}

// do adds an effect of this ramd to the schedule, and applies it. The loops must not change the World, or use its random
// numbers, in any other way. The caller holds mu.
func (p *process) do(e effect) effectResult {
	e.Host, e.Events = p.h.name, len(p.w.events)
	p.effects = append(p.effects, e)
	return p.w.apply(e)
}

func (w *World) apply(e effect) (r effectResult) {
	switch h := w.byName[e.Host]; e.Kind {
	case effectNonMember:
		h.handleNonMember(e.Node)
	case effectReport:
		h.ramd.leadership.reports.Add(*e.Report, h.now())
	case effectResponse:
		h.ramd.leaderContacted = true
		h.ramd.wal.retention, h.ramd.wal.retentionTerm = e.Retention, e.Term
	case effectFollowWAL:
		h.ramd.assignment = *e.Assignment
	case effectPush:
		w.send(message{from: h.name, to: e.Node, instructions: &instructions{assignment: *e.Assignment, timeouts: e.Timeouts}})
	case effectPropose:
		if step := e.Command.BeginStep; step != nil {
			h.checkSyncMembers(step.Change)
		}
		r.err = w.propose(h, *e.Command)
		w.checkRejection(*e.Command, r.err)
	case effectSetVoter:
		r.err = w.setVoter(h, e.Node, e.Voter)
	case effectRemove:
		r.err = w.removeFromGroup(h, e.Node)
	case effectTransfer:
		h.ramd.leadership = nil
		w.byName[e.Node].becomeLeader()
	case effectGrantLease:
		r.reply = h.grantLease(*e.Request)
	case effectRenewLease:
		h.extendLeaseTo(lease{e.Term, h.clock() + e.Lease, e.Delegable, e.Grace})
	case effectDelegate:
		h.delegateLease(e.Term, e.Lease, h.clock()+e.Lease)
	case effectRevokeLeases:
		h.ramd.highestTerm = max(h.ramd.highestTerm, e.Term)
	case effectObserve:
		h.ramd.assignment = *e.Assignment
		r.observed = h.observe()
	case effectBegin:
		r.err = problemError(h.begin(*e.Assignment, *e.Action))
	case effectCopyData:
		r.err = problemError(h.copyData(*e.Assignment, *e.Action))
	case effectExecute:
		h.execute(*e.Assignment, *e.Action)
	default:
		w.violation("the schedule has the unknown effect %q", e.Kind)
	}
	return r
}

// problemError returns a problem as an error, or nil if it is empty.
func problemError(problem string) error {
	switch {
	case problem == "":
		return nil
	case strings.HasPrefix(problem, cloneRequired):
		return agent.Mark(agent.ErrImpossible, errors.New(problem))
	case strings.HasPrefix(problem, noPrimary):
		return agent.Mark(agent.ErrNoPrimary, errors.New(problem))
	}
	return errors.New(problem)
}
