package liveness

import (
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// WatermarkInterval is the time between two watermarks of a primary that writes WAL.
const WatermarkInterval = 5 * time.Second

// NextWatermark returns the watermark that the leader should record now, or nil.
func NextWatermark(rec *state.Record, obs state.Observed) *state.Watermark {
	view := obs.Nodes[rec.Primary]
	last := rec.PrimaryWatermark()
	server := view.Report.Server
	// The wall clock may have been set back, or differ from that of the previous leader.
	recent := obs.Now.Sub(last.At).Abs() < WatermarkInterval
	if rec.Failover != nil || !RunsAsAssignedPrimary(rec, obs) || recent {
		return nil
	}
	next := state.Watermark{
		Term: rec.Term, At: obs.Now, Flushed: state.Position{Timeline: server.Timeline, LSN: server.LSN},
		Confirmed: max(last.Confirmed, confirmedLSN(rec, server)),
	}
	confirmedMore := next.Flushed == last.Flushed && next.Confirmed > last.Confirmed
	advanced := next.Flushed.After(last.Flushed) || confirmedMore
	if !advanced {
		return nil
	}
	return &next
}

// RunsAsAssignedPrimary reports whether the primary's latest report shows its WAL position in the current term.
func RunsAsAssignedPrimary(rec *state.Record, obs state.Observed) bool {
	view := obs.Nodes[rec.Primary]
	assigned := rec.Assignments[rec.Primary]
	r := view.Report
	writable := view.Running() && !r.Server.Recovery && r.Server.Guarded && r.Server.LSN != 0
	hasAssignedData := r.Data.SystemID == rec.SystemID && r.Data.Generation >= assigned.Data.Generation
	// A permit stays unused if it arrives during a start, and its use is forgotten if ramd loses its directory.
	applied := r.FinishedSince(assigned.Grant.StartPermit) && r.Server.Timeline >= assigned.Grant.Timeline
	permitted := r.UsedStartPermit >= assigned.Grant.StartPermit || applied
	return writable && hasAssignedData && view.Freshness(assigned) == state.Current && permitted
}

// confirmedLSN returns the position that as many standbys as a commit needs have replayed, or zero. Unlike their flush
// positions, it is never within a record, so they reach it again after a restart.
// A WAL witness or a spool confirms only whole records.
func confirmedLSN(rec *state.Record, primary pg.Server) pg.LSN {
	sync := rec.Sync
	var replayed []pg.LSN
	for _, member := range sync.Current.Members {
		isMember := func(s pg.WALSender) bool { return s.Application == pg.ApplicationName(member) }
		switch i := slices.IndexFunc(primary.Senders, isMember); {
		case i < 0:
		case rec.Assignments[member].HasWALStore(), rec.Assignments[member].Spools():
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
	slices.Sort(replayed)
	return min(replayed[len(replayed)-k], primary.LSN)
}

// runsBehindWatermark reports whether the running primary has less WAL than it once had, as when a snapshot that
// includes its memory is resumed. A delayed report must not count, so the heartbeats must agree, and have had time to
// pass the watermark.
func runsBehindWatermark(rec *state.Record, obs state.Observed) bool {
	mark := rec.PrimaryWatermark()
	reported := max(obs.Nodes[rec.Primary].Report.Server.LSN, obs.Primary.LSN)
	return RunsAsAssignedPrimary(rec, obs) && reported < mark.Flushed.LSN && obs.Now.Sub(mark.At) > WatermarkInterval
}
