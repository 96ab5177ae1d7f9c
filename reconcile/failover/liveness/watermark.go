package liveness

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// WatermarkInterval is the time between two watermarks of a primary that writes WAL.
const WatermarkInterval = 5 * time.Second

// NextWatermark returns the watermark that the leader should record now, or nil. A watermark stores in the cluster
// state how far the primary has flushed its WAL, and how far enough standbys have confirmed it. It later reveals a host
// whose disks have returned to a snapshot. One is recorded at most every WatermarkInterval, and only if a position has
// advanced.
func NextWatermark(rec *state.Record, obs state.Observed) *state.Watermark {
	view := obs.Nodes[rec.Primary]
	last := rec.PrimaryWatermark()
	server := view.Report.Server
	if rec.Failover != nil || !RunsAsAssignedPrimary(rec, obs) {
		return nil
	}
	// The age can be negative: the wall clock may have been set back, or differ from that of the previous leader.
	if obs.Now.Sub(last.At).Abs() < WatermarkInterval {
		return nil
	}
	next := state.Watermark{
		Term: rec.Term, At: obs.Now, Flushed: state.Position{Timeline: server.Timeline, LSN: server.LSN},
		Confirmed: max(last.Confirmed, confirmedLSN(rec, server)),
	}
	if next.Flushed.After(last.Flushed) {
		return &next
	}
	// The standbys can still catch up after the primary has become idle.
	if next.Flushed == last.Flushed && next.Confirmed > last.Confirmed {
		return &next
	}
	return nil
}

// RunsAsAssignedPrimary reports whether a current report shows that the primary runs as assigned: ram has started its
// server, on the assigned data and for the current term, and that server accepts writes. The WAL position in the report
// is then known, and belongs to the current term.
func RunsAsAssignedPrimary(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Primary]
	assigned := rec.Assignments[rec.Primary]
	r := view.Report
	if view.Freshness(assigned) != state.Current {
		return false
	}
	acceptsWrites := view.Running() && !r.Server.Recovery
	// Guarded is set if the postmaster is a child of ram's guard process, which enforces the lease. Any other server
	// was not started by ram.
	if !acceptsWrites || !r.Server.Guarded {
		return false
	}
	if r.Server.LSN == 0 {
		return false // the server has rejected the agent's query
	}
	if r.Data.SystemID != rec.SystemID || r.Data.Generation < assigned.Data.Generation {
		return false // the server runs on other data than the assigned
	}
	// A permit is the leader's permission for one start or promotion, and is identified by the serial of the assignment
	// that gave it. The agent records the last permit that it has used.
	if r.UsedStartPermit >= assigned.Grant.StartPermit {
		return true
	}
	// A permit stays unused if it arrives during a start, and its use is forgotten if ramd loses its directory. The
	// finished assignment and the timeline then show that the server runs in this term.
	return r.FinishedSince(assigned.Grant.StartPermit) && r.Server.Timeline >= assigned.Grant.Timeline
}

// confirmedLSN returns the position that as many standbys as a commit needs have replayed, or zero. Unlike a flush
// position, a replay position is never within a record, so a standby reaches it again after a restart.
func confirmedLSN(rec *state.Record, primary pg.Server) pg.LSN {
	sync := rec.Sync
	var replayed []pg.LSN
	for _, member := range sync.Current.Members {
		isMember := func(s pg.WALSender) bool { return s.Application == pg.ApplicationName(member) }
		switch i := slices.IndexFunc(primary.Senders, isMember); {
		case i < 0:
			// The member is not connected to the primary.
		case rec.Assignments[member].HasWALStore(), rec.Assignments[member].Spools():
			// A WAL witness or a spool replays nothing, but confirms only whole records.
			replayed = append(replayed, primary.Senders[i].FlushLSN)
		default:
			replayed = append(replayed, primary.Senders[i].ReplayLSN)
		}
	}
	// While the sync set changes (it is not Settled), the current set does not determine which commits are
	// acknowledged.
	k := sync.Current.K
	if !sync.Settled() || k == 0 || len(replayed) < k {
		return 0
	}
	// The k-th highest position is the highest that k members have reached.
	slices.Sort(replayed)
	return min(replayed[len(replayed)-k], primary.LSN)
}

// runsBehindWatermark reports whether the running primary has less WAL than the leader has recorded for it (the
// watermark), as when a snapshot that includes its memory is resumed.
func runsBehindWatermark(rec *state.Record, obs state.Observed) bool {
	mark := rec.PrimaryWatermark()
	if !RunsAsAssignedPrimary(rec, obs) {
		return false
	}
	if obs.Now.Sub(mark.At) <= WatermarkInterval {
		return false // the heartbeats may not have passed the watermark yet
	}
	// A report can be delayed, so the position in the latest heartbeat counts too.
	return max(obs.Nodes[rec.Primary].Report.Server.LSN, obs.Primary.LSN) < mark.Flushed.LSN
}
