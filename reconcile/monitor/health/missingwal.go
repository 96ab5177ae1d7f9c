package health

import (
	"fmt"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
)

// missingWALReason describes why a standby that should stream does not: its replay has not finished, or it lacks WAL,
// in which case the text includes how that will be obtained. It also describes a standby that streams but accepts no
// connections yet. It returns an empty string if none of these applies.
func missingWALReason(node string, rec *state.Record, view, primary state.NodeView) string {
	r := view.Report
	assigned := rec.Assignments[node]
	if view.Reachable && r.Server.AwaitsSnapshot() && primary.Report.Server.SendsTo(node) {
		return fmt.Sprintf("it replicates and can be promoted, but accepts no connections until the transactions with more "+
			"than 64 subtransactions on primary %s have ended", rec.Primary)
	}
	shouldStream := assigned.Upstream() != nil && !assigned.StopReceiver && !assigned.Data.Spooled()
	if !view.Reachable || !shouldStream || r.NotStreamingFor == 0 {
		return ""
	}
	// PostgreSQL connects to its upstream only after it has replayed its local WAL.
	switch {
	case r.Server.DamagedUpTo != 0:
		return fmt.Sprintf("its WAL is damaged after %s, and has to be received again: check its disk", r.Server.ReplayLSN)
	case r.Server.ReplayStuck():
		return fmt.Sprintf("it cannot connect to primary %s while WAL replay is stuck", rec.Primary)
	case r.Server.ReplayPaused:
		return fmt.Sprintf("it cannot connect to primary %s while replay is paused: run SELECT pg_wal_replay_resume() there", rec.Primary)
	case r.Server.ReplayPending:
		return fmt.Sprintf("it must replay %s of WAL before it connects to primary %s",
			r.Server.ReplayLSN.Behind(r.Server.LSN).Human(), rec.Primary)
	}
	starting := r.Server.State == pg.ServerStarting
	needs := fmt.Sprintf("it needs WAL that primary %s no longer has", rec.Primary)
	if r.Server.AwaitedWAL != 0 && r.Server.AwaitedWAL >= primary.Report.Server.OldestWAL {
		needs = fmt.Sprintf("it needs WAL that primary %s does not send", rec.Primary)
	}
	// missing is set if the standby cannot resume streaming: the WAL that it needs is gone, or it is on a later
	// timeline.
	missing := planner.MissingWAL(node, view, primary)
	readsLocalWAL := view.Running() && r.Server.Recovery && !r.Server.AllWALRead
	switch {
	case starting && r.FetchesFromArchive():
		return needs + ", and gets it from the archive"
	case r.FetchesFromArchive():
		return "it is replaying WAL from the archive, and will stream afterwards"
	case !missing && r.Server.AwaitedWAL != 0:
		return fmt.Sprintf("it waits for WAL from primary %s, and accepts no connections until it arrives", rec.Primary)
	case !missing && readsLocalWAL:
		return "it is replaying its local WAL, and will stream afterwards"
	case !missing || r.Server.Timeline > primary.Report.Server.Timeline:
		// A standby on a later timeline has diverged, which the archive cannot repair.
		return ""
	case rec.Spec == nil || rec.Spec.Archive == nil:
		return needs + ", and there is no archive: ramd will re-clone it"
	}
	return needs + ", and requests it from the archive; if the archive lacks it too, ramd will re-clone it"
}
