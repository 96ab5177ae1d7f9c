package sim

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/nodeplan"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// checkAction checks an action that an agent is about to execute.
func (w *World) checkAction(h *host, a state.Assignment, action nodeplan.Action) {
	rec, d := w.Record, &h.disk
	if !h.ramd.leaderContacted {
		w.violation("S4: %s executes %s for assignment %d without confirmation by a leader", h.name, action.Kind, a.Serial)
	}
	w.checkUnmanaged(h, action)
	if d.state == pg.DirForeign {
		w.violation("S6: %s: %s on a directory that is not PostgreSQL's", h.name, action.Kind)
	}
	if d.state == pg.DirCluster && rec.SystemID != 0 && !h.ownsSystem(d.systemID) {
		w.violation("S6: %s: %s on data of another cluster", h.name, action.Kind)
	}
	if h.server != nil && (action.Kind == nodeplan.ActStart || action.Kind == nodeplan.ActRewind) {
		w.violation("%s: %s while processes of its previous server remain", h.name, action.Kind)
	}
	switch action.Kind {
	case nodeplan.ActInit:
		if w.initdbs > 0 || rec.SystemID != 0 || rec.Primary != h.name {
			w.violation("%s: initdb, after %d, system identifier %s, primary %s", h.name, w.initdbs, rec.SystemID, rec.Primary)
		}
	case nodeplan.ActClone:
		w.checkClone(h, a)
	case nodeplan.ActRetireData:
		w.checkRemoval(h.name)
	case nodeplan.ActStop:
		w.checkStop(h, action.Step)
	}
}

func (w *World) checkClone(h *host, a state.Assignment) {
	// The data of a restored primary is its staged copy, until the node has received its assignment.
	if h.name == w.Record.Primary && w.Record.Assignments[h.name].Data.Source.Kind != state.FromStaged {
		w.violation("S7: %s: the primary's data is about to be replaced", h.name)
	}
	if w.tampered || w.rolledBack || a.Serial != w.Record.Assignments[h.name].Serial {
		return // the slot may have been dropped or lost since the leader decided
	}
	up := w.byAddress[a.Upstream().Host]
	if w.Record.Assignments[up.name].Fenced() {
		return // a restore has stopped the server, perhaps before it created any slot
	}
	if a.Data.Generation == h.lostGeneration {
		// The leader has ordered no clone: the agent replaces a lost directory by itself. The upstream rejects its
		// attempts until the slot exists; see copySource.
		return
	}
	if up.disk.state == pg.DirCluster && up.disk.slots[a.Upstream().Slot] == nil {
		w.violation("%s: clone begins before its slot is on %s", h.name, up.name)
	}
}

// checkStop checks that ramd does not stop a server while another is still restarting. A server that is not serving is
// exempt, because it may need the restart to recover.
func (w *World) checkStop(h *host, step state.StepKind) {
	isPlannedStop := step == state.StepRestart || step == state.StepClone
	if !isPlannedStop || !w.isServing(h) {
		return
	}
	for name, other := range w.restarting {
		eitherRestarts := step == state.StepRestart || other == state.StepRestart
		if name != h.name && !w.isServing(w.byName[name]) && eitherRestarts {
			w.violation("%s is stopped to %s while %s is down to %s", h.name, step, name, other)
		}
	}
	w.restarting[h.name] = step
}

// isServing reports whether a server is back in service after a restart. A standby must be streaming, unless there is
// no primary.
func (w *World) isServing(h *host) bool {
	if h.server == nil || !h.server.running {
		return false
	}
	if w.Record.Assignments[h.name].Delay != 0 {
		return true // it streams only after its delay
	}
	up := w.byName[w.Record.SenderOf(h.name)]
	upstreamIsDown := up == nil || up.server == nil
	return !h.server.recovery || h.server.receiver != nil || upstreamIsDown
}

// checkRemoval checks that no commit waits for a node that is about to be removed.
func (w *World) checkRemoval(name string) {
	sync := w.Record.Sync
	if slices.Contains(sync.Current.Members, name) || sync.Next != nil && slices.Contains(sync.Next.Members, name) {
		w.violation("%s is removed while it is in a sync set: %+v", name, sync)
	}
	p := w.byName[w.Record.Primary]
	if p != nil && p.server.writable() && slices.Contains(p.server.syncNames().Members, pg.ApplicationName(name)) {
		w.violation("%s is removed while commits wait for it: %+v", name, p.server.syncNames())
	}
}

// checkRejection checks that a leader's command failed only for lack of a majority or because the cluster state had
// changed. A spec may be rejected for other reasons.
func (w *World) checkRejection(cmd state.Command, err error) {
	expected := errors.Is(err, errNotCommitted) || errors.Is(err, state.ErrStale) || cmd.AcceptSpec != nil
	if err != nil && !expected {
		w.violation("a command of the leader was rejected: %v: %s", err, encode(cmd))
	}
}

// checkStep checks the effect of a step's command on the cluster state.
func (w *World) checkStep(before, after *state.Record, step state.BeginStep) {
	change := step.Change
	if before.Pause != nil {
		w.violation("step %s began while the cluster was paused", step.Step)
	}
	if change.Sync != nil && len(change.Sync.Members) < change.Sync.K {
		w.violation("sync set %+v has too few members", *change.Sync)
	}
	if change.ActivateSync != nil {
		w.checkSyncEffective(after)
	}
	if change.RemoveMember != "" {
		w.checkRemoval(change.RemoveMember)
	}
	mayReplacePrimary := change.BeginFailover != nil || change.Reset != nil
	if after.Primary != before.Primary && before.Primary != "" && !mayReplacePrimary {
		w.violation("a step changed the primary from %s to %s", before.Primary, after.Primary)
	}
	for _, a := range change.Assignments {
		if _, inSpec := after.Spec.Node(a.Node); a.Role() == state.RoleRetired && (inSpec || a.Node == after.Primary) {
			w.violation("%s: its data directory is to be archived although the node is in the spec, or is the primary", a.Node)
		}
	}
}

// checkNewSyncMembers checks that every node that a step adds to the sync set streams on the primary's timeline.
func (w *World) checkNewSyncMembers(rec *state.Record, change state.StateChange, report func(node string) state.Report) {
	if change.Sync == nil {
		return
	}
	for _, name := range change.Sync.Members {
		r := report(name).Server.Receiver
		if s := report(name).WALStore; s != nil {
			r = &pg.WALReceiver{Status: string(s.State), Timeline: s.WAL.History.Timeline}
		}
		if !slices.Contains(rec.Sync.Current.Members, name) && (!r.Streaming() || r.Timeline != report(rec.Primary).Server.Timeline) {
			w.violation("%s enters the sync set although it does not stream on the primary's timeline", name)
		}
	}
}

// checkSyncEffective checks that the primary runs with the current sync set of the cluster state.
func (w *World) checkSyncEffective(after *state.Record) {
	p := w.byName[after.Primary]
	if !p.server.writable() {
		return
	}
	if names := p.server.settings[pgconf.SyncNamesSetting]; names != pgconf.SyncNames(after.Sync.Current) {
		w.violation("sync set %+v is recorded as active, but %s runs %s", after.Sync.Current, p.name, names)
	}
}

// checkGroup checks that a membership change leaves the Raft group a majority, judging by the leader's reports. A group
// without a majority could never change its membership again.
func (w *World) checkGroup(leader *host, change string) {
	reachable := 0
	for _, v := range w.hosts {
		// A voter counts even if it has lost its Raft directory since its report, because no leader can detect that yet.
		view := leader.ramd.leadership.reports.Latest(v.name, leader.now())
		hasReported := view.Reachable && view.Report.Incarnation == v.group.id
		if v.group.voter && (v == leader || hasReported) {
			reachable++
		}
	}
	if 2*reachable <= w.voters() {
		w.violation("Raft has no majority after %s: %+v", change, w.raftMembers())
	}
}

// noteLost sets mayLag on the standbys that were recently out of contact with both the leader and any walsender for a
// long time. The primary may have raised its pgconf.HotStandbyMinimums without waiting for such a standby, whose replay
// then pauses until ramd restarts it.
func (w *World) noteLost() {
	const untilLost, restartOfPrimary = 14 * time.Second, 10 * time.Second
	for _, h := range w.hosts {
		if w.now-h.noticedAt >= untilLost {
			h.lostAt = w.now
		}
		if h.isSentWAL() && w.isHeardOf(h.server.receiver.from) || w.canReport(h) {
			h.noticedAt = w.now
		}
		if h.server != nil && h.lostAt > 0 && w.now-h.lostAt <= restartOfPrimary {
			h.server.mayLag = true
		}
	}
}

// isSentWAL reports whether another server has a walsender for this host. The sender detects a broken connection first,
// while the walreceiver may keep waiting.
func (h *host) isSentWAL() bool {
	if h.server == nil || h.server.receiver == nil {
		return false
	}
	from := h.server.receiver.from.server
	return from != nil && slices.Contains(from.senders, h.server.receiver.sender)
}

// isHeardOf reports whether an upstream is the primary, or has contact with a leader or with its own upstream. The
// relay of an isolated site has neither.
func (w *World) isHeardOf(upstream *host) bool {
	return !upstream.server.recovery || upstream.isSentWAL() || w.canReport(upstream)
}

// canReport reports whether a leader can receive reports from a host.
func (w *World) canReport(h *host) bool {
	return h.responsive() && slices.ContainsFunc(w.hosts, func(l *host) bool {
		return l.ramd != nil && l.ramd.leadership != nil && w.connected(h.name, l.name)
	})
}

// checkServers checks all servers after an event.
func (w *World) checkServers() {
	w.noteLost()
	w.noteReasonToReplace(w.Record.Primary)
	for name := range w.restarting {
		if w.isServing(w.byName[name]) {
			delete(w.restarting, name)
		}
	}
	p := w.byName[w.Record.Primary]
	if p == nil || !p.server.writable() {
		return
	}
	w.contract.lossPending = false
	for _, h := range w.hosts {
		switch s := h.server; {
		case h == p, s == nil, !s.running, h.disk.systemID != p.disk.systemID:
		case !s.recovery:
			if w.sequential && !w.tampered && s.writable() {
				w.violation("%s and %s both accept writes", p.name, h.name)
			}
		case s.follows < w.Record.Term, s.mayLag, !w.inSpec(h):
			// The standby was not started for this primary or its settings. Its replay pauses until it is restarted or,
			// if it is no longer in the spec, removed.
		default:
			for i, name := range pgconf.HotStandbyMinimums {
				if s.minimums[i] < p.server.minimums[i] {
					w.violation("%s: standby %s runs %d, primary %s %d", name, h.name, s.minimums[i], p.name, p.server.minimums[i])
				}
			}
		}
	}
}

func (w *World) inSpec(h *host) bool {
	_, ok := w.Record.Spec.Node(h.name)
	return ok
}

// checkPlan checks the sync members of every plan. For a sample of plans it also checks that planning is deterministic
// and independent of the order of nodes.
func (w *World) checkPlan(plan planner.Plan, rec *state.Record, obs state.Observed) {
	for _, s := range planner.ReadySteps(plan) {
		w.checkNewSyncMembers(rec, *s.Change(), func(node string) state.Report { return obs.Nodes[node].Report })
	}
	if w.plans++; w.plans%16 != 1 || w.skipChecks {
		return
	}
	want := encode(plan)
	if got := encode(planner.Diff(rec.Spec, rec, obs)); string(got) != string(want) {
		w.violation("S10: the same input gave two plans:\n%s\n%s", want, got)
	}
	permuted := *rec.Spec
	permuted.Nodes = slices.Clone(permuted.Nodes)
	w.random.Shuffle(len(permuted.Nodes), func(i, j int) {
		permuted.Nodes[i], permuted.Nodes[j] = permuted.Nodes[j], permuted.Nodes[i]
	})
	w.random.Shuffle(len(obs.Raft), func(i, j int) { obs.Raft[i], obs.Raft[j] = obs.Raft[j], obs.Raft[i] })
	again := planner.Diff(&permuted, rec, obs)
	// The spec's digest, and hence the revision number, depends on the order.
	again.Spec, again.Revision = plan.Spec, plan.Revision
	if got := encode(again); string(got) != string(want) {
		w.violation("S10: permuted nodes gave another plan:\n%s\n%s", want, got)
	}
}

// transition applies a command to rec through an encoded Raft log entry. For a sample of commands it checks that rec is
// not modified.
func (w *World) transition(rec *state.Record, cmd state.Command) (*state.Record, error) {
	if w.skipChecks {
		return state.Transition(rec, cmd)
	}
	check := len(w.log)%16 == 0
	var before []byte
	if check {
		before = encode(rec)
	}
	entry, err := state.EncodeEntry(rec, cmd)
	if err != nil {
		return rec, err
	}
	w.log = append(w.log, entry)
	next, err := state.ApplyEntry(rec, entry)
	if check && string(before) != string(encode(rec)) {
		w.violation("the command modified the previous cluster state: %s", entry)
	}
	for node, a := range next.Assignments {
		if problem := nodeplan.Rejection(a); problem != nil {
			w.violation("node %s: %s", node, problem.Text)
		}
	}
	return next, err
}

// Log returns the entries of the Raft log, which must not be modified.
func (w *World) Log() [][]byte { return w.log }

// CheckReplay checks that replaying the whole log from an empty cluster state gives a byte-identical result, and that
// the state survives encoding and decoding, as in a snapshot. It returns an error if an entry is rejected or any rule
// has been violated.
func (w *World) CheckReplay() error {
	rec := &state.Record{}
	for _, entry := range w.log {
		next, err := state.ApplyEntry(rec, entry)
		if err != nil {
			return fmt.Errorf("replay: %w: %s", err, entry)
		}
		rec = next
	}
	if !w.skipChecks && string(encode(rec)) != string(encode(w.Record)) {
		w.violation("replay gave a different cluster state:\n%s\n%s", encode(w.Record), encode(rec))
	}
	restored := &state.Record{}
	if err := json.Unmarshal(encode(w.Record), restored); err != nil || string(encode(restored)) != string(encode(w.Record)) {
		w.violation("the cluster state differs after encoding and decoding: %v", err)
	}
	return w.Err()
}

func encode(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic("sim: " + err.Error())
	}
	return b
}
