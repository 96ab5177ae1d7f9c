package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/round"
	"github.com/ramhq/ram/reconcile/state"
)

// errNotCommitted means that the outcome of a proposal is unknown: the command may still be committed.
var errNotCommitted = errors.New("no majority")

// groupMember is a host's entry in the Raft configuration. The zero value is a non-member.
type groupMember struct {
	id    string // host.id when it became a member
	voter bool
}

// inGroup reports whether ramd on the host belongs to the Raft group.
func (h *host) inGroup() bool { return h.group.id == h.id }

// votes reports whether ramd on the host is a voter of the Raft group.
func (h *host) votes() bool { return h.group.voter && h.inGroup() }

// voters returns the number of voters in the Raft configuration, including those whose ramd has lost its state.
func (w *World) voters() (n int) {
	for _, h := range w.hosts {
		if h.group.voter {
			n++
		}
	}
	return n
}

// majority reports whether ok holds for more than half of the voters.
func (w *World) majority(ok func(*host) bool) bool {
	yes := 0
	for _, h := range w.hosts {
		if h.votes() && ok(h) {
			yes++
		}
	}
	return 2*yes > w.voters()
}

// responsive reports whether ramd on the host can respond immediately.
func (h *host) responsive() bool { return h.isRunning() && h.ramd != nil && !h.ramd.stopped }

// accepts reports whether a member accepts messages from the leader of a Raft term.
func (w *World) accepts(member, leader *host, term uint64) bool {
	return member.inGroup() && member.responsive() && w.connected(member.name, leader.name) && member.raftTerm <= term
}

// hasQuorum reports whether h leads and a majority of the voters accepts it as the leader.
func (w *World) hasQuorum(h *host) bool {
	return h.ramd.leadership != nil && w.majority(func(v *host) bool { return w.accepts(v, h, h.ramd.leadership.raftTerm) })
}

// propose replicates a command through h, which considers itself the leader.
func (w *World) propose(h *host, cmd state.Command) error {
	l := h.ramd.leadership
	cmd.At, cmd.By = w.time(), cmp.Or(cmd.By, "operator")
	if l == nil {
		return errNotCommitted
	}
	if !w.hasQuorum(h) || h.ramd.applied != len(w.records)-1 {
		if h.ramd.applied == len(w.records)-1 && w.uncommitted == nil {
			w.uncommitted = &uncommitted{cmd: cmd, index: len(w.records)}
			for _, v := range w.hosts {
				if w.accepts(v, h, l.raftTerm) {
					w.uncommitted.holders = append(w.uncommitted.holders, v.name)
				}
			}
		}
		h.ramd.leadership = nil // a leader that cannot commit steps down
		return errNotCommitted
	}
	w.uncommitted = nil
	err := w.commit(cmd)
	for _, v := range w.hosts {
		if w.accepts(v, h, l.raftTerm) {
			v.raftTerm, v.acked = l.raftTerm, len(w.records)-1
		}
	}
	h.ramd.applied = len(w.records) - 1
	if w.lossPercent > 0 && w.chance(1) {
		h.ramd.leadership = nil // deposed before learning that the command was committed
		return errNotCommitted
	}
	return err
}

// time returns the wall-clock time.
func (w *World) time() time.Time {
	return time.Date(2026, 11, 22, 0, 0, 0, 0, time.UTC).Add(w.now + w.clockShift)
}

// commit applies a command to the cluster state.
func (w *World) commit(cmd state.Command) error {
	before := w.Record
	checked := before
	if w.mutation.Record != nil && cmd.CompleteFailover != nil { // the real sync sets would reject the choice
		checked = new(*before)
		w.mutation.Record(checked)
	}
	next, err := w.transition(checked, cmd)
	if err != nil {
		return err
	}
	if w.mutation.Transition != nil {
		w.mutation.Transition(next)
	}
	w.Record, w.records = next, append(w.records, next)
	w.checkCommand(before, next, cmd)
	return nil
}

func (w *World) mustPropose(cmd state.Command) {
	if err := w.propose(w.electedLeader(), cmd); err != nil {
		panic("sim: " + err.Error())
	}
}

// errTransferred means that the leader has transferred leadership so that it can be removed or demoted.
var errTransferred = errors.New("leadership was transferred")

// setVoter makes a member of the Raft group a voter or a non-voter.
func (w *World) setVoter(leader *host, node string, voter bool) error {
	h := w.byName[node]
	return w.changeGroup(leader, h, groupMember{h.group.id, voter && h.group.id != ""})
}

// removeFromGroup removes a member from the Raft group.
func (w *World) removeFromGroup(leader *host, node string) error {
	return w.changeGroup(leader, w.byName[node], groupMember{})
}

func (w *World) changeGroup(leader, h *host, m groupMember) error {
	if !w.hasQuorum(leader) {
		return errNotCommitted
	}
	if h == leader && !m.voter {
		for _, o := range w.hosts {
			if o != h && w.electable(o) {
				h.ramd.leadership = nil
				o.becomeLeader()
				return errTransferred
			}
		}
		return errNotCommitted
	}
	previous := h.group
	h.group = m
	if !w.hasQuorum(leader) {
		// raftstore rejects such a change. The real loop may have planned it from reports that have expired since.
		if w.ramds == nil {
			w.checkGroup(leader, fmt.Sprintf("%s became %+v", h.name, m))
		}
		h.group = previous
		return errNotCommitted
	}
	return nil
}

// raftMembers returns the configuration of the Raft group.
func (w *World) raftMembers() []state.RaftMember {
	var members []state.RaftMember
	for _, h := range w.hosts {
		if h.group.id != "" {
			members = append(members, state.RaftMember{Name: h.name, Incarnation: h.group.id, Voter: h.group.voter})
		}
	}
	return members
}

// electable reports whether h can become the leader now.
func (w *World) electable(h *host) bool {
	hasWholeLog := h.acked == len(w.records)-1
	if !h.votes() || !h.responsive() || !hasWholeLog {
		return false
	}
	return w.majority(func(v *host) bool { return v.responsive() && w.connected(v.name, h.name) })
}

// becomeLeader makes h the leader of a new Raft term.
func (h *host) becomeLeader() {
	w := h.w
	w.raftTerm++
	for _, v := range w.hosts {
		if v.responsive() && w.connected(v.name, h.name) {
			v.raftTerm = w.raftTerm
		}
	}
	if p := w.uncommitted; p != nil {
		if p.index == len(w.records) && slices.Contains(p.holders, h.name) {
			w.logf("%s finds a command in its log that was not committed yet", h.name)
			_ = w.commit(p.cmd) // a rejected command is rejected on every node
			for _, v := range w.hosts {
				if v.inGroup() && v.responsive() && w.connected(v.name, h.name) {
					v.acked = len(w.records) - 1
				}
			}
		}
		w.uncommitted = nil
	}
	h.acked = len(w.records) - 1
	h.ramd.applied = h.acked
	h.ramd.leadership = &leadership{
		raftTerm: w.raftTerm, waits: w.sequential || w.chance(50),
		reports: state.Reports{Since: h.now(), UnreachableAfter: w.unreachableAfter},
		memory:  round.Memory{Began: h.now()},
	}
	w.logf("%s is the leader", h.name)
}

// quorumLeader returns the leader with a quorum, or nil.
func (w *World) quorumLeader() *host {
	for _, h := range w.hosts {
		if h.responsive() && w.hasQuorum(h) {
			return h
		}
	}
	return nil
}

// electedLeader returns the leader with a quorum, holding an election if there is none. It returns nil if no node can
// win.
func (w *World) electedLeader() *host {
	if h := w.quorumLeader(); h != nil {
		return h
	}
	for _, h := range w.hosts {
		if w.electable(h) {
			h.becomeLeader()
			return h
		}
	}
	return nil
}

// replicateLog replicates committed entries to the followers.
func (w *World) replicateLog(leader *host) {
	l := leader.ramd.leadership
	for _, v := range w.hosts {
		if v == leader || !w.accepts(v, leader, l.raftTerm) || !w.soon(30) {
			continue
		}
		v.raftTerm, v.acked = l.raftTerm, leader.ramd.applied
		v.ramd.applied = leader.ramd.applied
		if w.chance(5) {
			v.snapshot = v.acked
		}
	}
}

// runElections makes deposed leaders step down, replicates the log, and elects a leader if there is none.
func (w *World) runElections() {
	hasLeader := false
	for _, h := range w.hosts {
		if !h.responsive() || h.ramd.leadership == nil {
			continue
		}
		l := h.ramd.leadership
		superseded := h.raftTerm > l.raftTerm || !h.votes()
		for _, v := range w.hosts {
			reachable := v.responsive() && w.connected(v.name, h.name)
			if reachable && v.raftTerm > l.raftTerm {
				superseded = true
			}
		}
		// A deposed leader steps down only after a random delay.
		stepsDown := superseded && w.chance(20)
		if stepsDown || (!w.hasQuorum(h) && w.chance(4)) {
			h.ramd.leadership = nil
			w.logf("%s is no longer the leader", h.name)
			continue
		}
		if !w.hasQuorum(h) {
			continue
		}
		hasLeader = true
		w.replicateLog(h)
	}
	if hasLeader || !w.chance(10) {
		return
	}
	if h := w.hosts[w.random.IntN(len(w.hosts))]; w.electable(h) {
		h.becomeLeader()
	}
}

// member returns the entry with which this host's ramd joins the cluster.
func (h *host) member() state.Member {
	n := h.node
	return state.Member{Name: h.name, Incarnation: h.id, Host: n.Host, APIPort: n.Ports.API, RaftPort: n.Ports.Raft, JoinedAt: h.w.time()}
}

// isMember reports whether rec contains the host's current incarnation.
func (h *host) isMember(rec *state.Record) bool { return rec.Members[h.name].Incarnation == h.id }

// handleNonMember handles a report from a non-member on the leader. The node joins if it is in the spec and may join;
// otherwise it is notified of its removal.
func (h *host) handleNonMember(node string) {
	w, from := h.w, h.w.byName[node]
	rec := h.appliedRecord()
	if !w.hasQuorum(h) || rec.Spec == nil {
		return
	}
	if from.isMember(rec) {
		return // the report is from an earlier ramd of the host, to which the response would go
	}
	if _, inSpec := rec.Spec.Node(node); inSpec && from.mayJoin {
		from.group = groupMember{id: from.id}
		// ramd also checks the format earlier. Safety must not depend on that, because it may rise in between.
		add := state.AddMember{Member: from.member(), Format: from.format()}
		w.decide(h, state.Command{AddMember: &add}, node+" joins")
		return
	}
	w.send(message{from: h.name, to: node, removed: true})
}

// endMembership handles a node's removal: it stops PostgreSQL and archives the data directory, unless the directory
// belongs to another cluster. The next ramd retains only the last start permit.
func (h *host) endMembership() {
	if h.mayJoin {
		return
	}
	h.w.logf("%s: was removed", h.name)
	if h.disk.state == pg.DirCluster && h.disk.systemID == h.w.Record.SystemID {
		h.terminateServer()
		h.disk = disk{}
	}
	h.deleteRamdDir()
}

// deleteRamdDir deletes ramd's data directory. The next ramd on the host is a new incarnation.
func (h *host) deleteRamdDir() {
	h.ramd = nil
	h.lastAssignment = state.Assignment{}
	h.parsed = parsedFiles{}
	h.proofFiles = proofFiles{}
	h.raftTerm = 0
	h.acked = 0
	h.snapshot = 0
	h.memberships++
	h.id = fmt.Sprintf("%s-%d", h.name, h.memberships)
	h.mayJoin = true
	h.startRamd()
}
