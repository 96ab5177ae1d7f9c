package state

import (
	"time"

	"github.com/ramhq/ram/pg"
)

// Reports holds the reports that one leader has received, and derives its view of the nodes from them. All times are
// readings of the leader's monotonic clock (S5). It is not safe for concurrent use.
type Reports struct {
	// Since is when the leadership began.
	Since time.Time
	// UnreachableAfter is the time without a report after which a node counts as unreachable.
	UnreachableAfter time.Duration

	nodes     map[string]*nodeReports
	lastSent  map[string]time.Time    // by application name, the last report of any node with a walsender for a standby
	confirmed map[string]confirmation // by application name
	written   walHistory
}

// confirmation is the last report of a primary in which a standby had flushed more WAL, or all that was sent.
type confirmation struct {
	lsn pg.LSN
	at  time.Time
}

// nodeReports is the latest report of a node, and the history of the server in that report.
type nodeReports struct {
	latest Report
	at     time.Time
	// runningSince is the first of the consecutive reports with a running server, and writableSince the first of those
	// in which the same postmaster accepts writes. Each is valid only while the latest report meets that condition.
	runningSince, writableSince time.Time
	// streamingSince is likewise the first of the reports in which the same postmaster has a streaming WAL receiver.
	streamingSince time.Time
	// awaitingSince is when the node last could not have received WAL, or had a reason to connect again.
	awaitingSince time.Time
	// serverIdleAt and poolerIdleAt are the last reports after which PostgreSQL and the pooler may not have listened.
	serverIdleAt, poolerIdleAt time.Time
	// saturatedAt is the last report with Saturated; zero if none.
	saturatedAt time.Time
	// otherSlotAt is the last report in which the server streamed from another host without ram's slot; zero if none.
	otherSlotAt time.Time
	// catchUpLSN is NodeView.CatchUpLSN, from a report of the node catchUpWith.
	catchUpLSN  pg.LSN
	catchUpWith string
}

// idleWAL exceeds the number of bytes that the write probes and the snapshots of running transactions add to the WAL
// within a lease.
const idleWAL = 512

func acceptsWrites(s pg.Server) bool { return s.State == pg.ServerRunning && !s.Recovery }

// awaitsWAL reports whether a standby or a WAL witness is neither failing nor busy with the WAL that it has.
func (r Report) awaitsWAL() bool {
	if r.WALStore != nil {
		return r.WALStore.State != StoreFailed
	}
	receiverBlocked := r.Server.Receiver != nil && r.Server.Receiver.Blocked
	isBusy := r.Activity != nil || r.Server.Replaying() || receiverBlocked
	return r.Server.IsStandby() && r.Problem == nil && !isBusy
}

// Add records a report that the leader received at the given time.
func (rs *Reports) Add(r Report, at time.Time) {
	if rs.nodes == nil {
		rs.nodes = map[string]*nodeReports{}
		rs.lastSent = map[string]time.Time{}
		rs.confirmed = map[string]confirmation{}
	}
	if rs.nodes[r.Node] == nil {
		rs.nodes[r.Node] = &nodeReports{}
	}
	node := rs.nodes[r.Node]
	if at.Sub(node.at) > rs.UnreachableAfter {
		// Anything may have happened since its previous report.
		node.awaitingSince = at
		node.serverIdleAt = at
		node.poolerIdleAt = at
	}
	node.add(r, at)
	for _, s := range r.Server.Senders {
		rs.lastSent[s.Application] = at
	}
	if !acceptsWrites(r.Server) {
		return
	}
	if r.Server.LSN != 0 {
		rs.written.add(r.Server.LSN, at)
	}
	for _, s := range r.Server.Senders {
		// A connection has no position until it streams. It may be about to be rejected, because a sender of the same
		// standby hangs and still holds the slot.
		if s.FlushLSN == 0 {
			continue
		}
		// A standby confirms WAL if its position moves, or if nothing is left to confirm. The position that its sender
		// has sent does not show that, because the sender may hang.
		hasFlushedAll := s.FlushLSN >= r.Server.LSN
		progressed := s.FlushLSN != rs.confirmed[s.Application].lsn
		if hasFlushedAll || progressed {
			rs.confirmed[s.Application] = confirmation{s.FlushLSN, at}
		}
	}
	// Each standby that streams gets this primary's position as the one to which it must catch up.
	for _, n := range rs.nodes {
		if n.latest.Server.Receiver.Streaming() && n.catchUpWith != r.Node {
			// The position is set only once. Under load, a standby would never reach one that moves.
			n.catchUpWith = r.Node
			n.catchUpLSN = r.Server.LSN
		}
	}
}

// add stores a report. Each of the times begins again if the previous report did not meet its condition, or, except for
// runningSince, was of another postmaster. The position to catch up to is forgotten with a restart, a new assignment
// (Serial) or the end of streaming.
func (n *nodeReports) add(r Report, at time.Time) {
	before := n.latest.Server
	restarted := r.Server.PID != before.PID
	// A server that rejects ramd's query, as when all connections are in use, has no position and shows no WAL senders.
	// That is no evidence against its standbys.
	wasQueried := before.LSN != 0 || before.Recovery
	if before.State != pg.ServerRunning || !wasQueried {
		n.runningSince = at
	}
	if restarted || !acceptsWrites(before) {
		n.writableSince = at
	}
	if restarted || !before.Receiver.Streaming() {
		n.streamingSince = at
	}
	// A server that could not bind an address is restarted by a plan.
	if restarted || r.Server.State != pg.ServerRunning || r.Activity != nil || len(r.Unbound) > 0 {
		n.serverIdleAt = at
	}
	if r.Pooler == nil || r.Pooler.Problem != "" || n.latest.Pooler == nil || r.Pooler.Port != n.latest.Pooler.Port {
		n.poolerIdleAt = at
	}
	if r.Saturated {
		n.saturatedAt = at
	}
	mustReconnect := restarted || r.Serial != n.latest.Serial || r.poorPaths() < n.latest.poorPaths()
	if mustReconnect || !n.latest.awaitsWAL() || !r.awaitsWAL() {
		n.awaitingSince = at
	}
	if r.Server.Receiver.Streaming() && r.Server.Receiver.Slot != pg.SlotName(r.Node) && r.Spool == nil {
		n.otherSlotAt = at
	}
	if restarted || r.Serial != n.latest.Serial || !r.Server.Receiver.Streaming() {
		n.catchUpWith = ""
		n.catchUpLSN = 0
	}
	n.latest = r
	n.at = at
}

// Latest returns the latest report of a node and its age, even if the sender is no longer a member. For a node that has
// not reported, SinceReport counts from the start of the leadership.
func (rs *Reports) Latest(node string, now time.Time) NodeView {
	n := rs.nodes[node]
	if n == nil {
		return NodeView{SinceReport: now.Sub(rs.Since)}
	}
	age := now.Sub(n.at)
	return NodeView{Report: n.latest, Reported: true, Reachable: age <= rs.UnreachableAfter, SinceReport: age}
}

// Nodes returns Observed.Nodes: the view of every member. A report from an earlier incarnation of a member is omitted.
func (rs *Reports) Nodes(rec *Record, now time.Time) map[string]NodeView {
	views := make(map[string]NodeView, len(rec.Members))
	primary := rs.of(rec.Members[rec.Primary])
	primaryRuns := primary != nil && primary.latest.Server.State == pg.ServerRunning
	primaryWritable := primary != nil && acceptsWrites(primary.latest.Server)
	for name, m := range rec.Members {
		view := NodeView{SinceReport: now.Sub(rs.Since)}
		if rs.hasReported(m) {
			view = rs.Latest(name, now)
		}
		// The time before the primary ran, or accepted writes, does not count against a standby.
		if primaryRuns {
			view.NotSentWALFor = min(now.Sub(primary.runningSince), now.Sub(rs.lastSentTo(rec, m)))
		}
		if primaryWritable {
			confirmedAt := rs.confirmed[pg.ApplicationName(name)].at
			view.UnconfirmedFor = max(0, min(primary.at.Sub(primary.writableSince), primary.at.Sub(confirmedAt)))
		}
		view.Report.Paths = rs.resolvePaths(rec, view, now)
		if primaryWritable && name == rec.Primary {
			end := primary.latest.Server.LSN
			view.SinceWALAdvanced = rs.written.ageAfter(end-min(end, 1), primary.at)
			view.QuietFor = rs.written.ageAfter(end-min(end, idleWAL), primary.at) - view.SinceWALAdvanced
		}
		if n := rs.of(m); n != nil {
			view.AwaitingWALFor = n.at.Sub(n.awaitingSince)
			view.NewlyWritable = acceptsWrites(n.latest.Server) && n.at.Sub(n.writableSince) < StreamLossLimit
			if view.Report.Server.Receiver.Streaming() {
				view.StreamingFor = n.at.Sub(n.streamingSince)
			}
			if n.catchUpWith == rec.Primary {
				view.CatchUpLSN = n.catchUpLSN
			}
		}
		// BehindFor is defined only for a cluster with sites.
		if primary != nil && rec.ActiveSite != "" {
			view.BehindFor = rs.written.ageAfter(ReceivedLSN(name, view, primary.latest.Server), primary.at)
		}
		views[name] = view
	}
	if primaryWritable {
		rs.addCommitLags(rec, primary, views)
	}
	return views
}

// lastSentTo returns when a report last showed that a server sends WAL to a member; zero if none has.
func (rs *Reports) lastSentTo(rec *Record, m Member) time.Time {
	sentAt := rs.lastSent[pg.ApplicationName(m.Name)]
	// An adopted standby keeps its original application_name until it reconnects, which it does with ram's slot. The
	// senders do not identify it before that, so its own reports count instead.
	wasAdopted := rec.Assignments[m.Name].Adoption() != nil
	if n := rs.of(m); wasAdopted && n != nil && n.otherSlotAt.After(sentAt) {
		return n.otherSlotAt
	}
	return sentAt
}

// of returns the reports of a member, or nil if its current incarnation has sent none.
func (rs *Reports) of(m Member) *nodeReports {
	n := rs.nodes[m.Name]
	if n == nil || n.latest.Incarnation != m.Incarnation {
		return nil
	}
	return n
}

func (rs *Reports) hasReported(m Member) bool { return rs.of(m) != nil }

// Complete reports whether every member in the active site has reported, or has had UnreachableAfter to do so.
func (rs *Reports) Complete(rec *Record, now time.Time) bool {
	for _, m := range rec.Members {
		if !rs.hasReported(m) && !rec.Passive(m.Name) {
			return now.Sub(rs.Since) > rs.UnreachableAfter
		}
	}
	return true
}
