package rejoin

import (
	"slices"

	"github.com/ramhq/ram/pg"
)

// UnwatchedRun returns where a server that ram did not observe may have begun to write the WAL of a stopped primary. That
// includes single-user mode, which does not break custody. oldest is the first record that the directory has retained,
// and scan is as in Host. UnwatchedRun reads the WAL since p.Watched, unless that is the latest checkpoint.
func (p Proof) UnwatchedRun(d pg.DataDirectory, oldest pg.LSN, scan func(from, to pg.LSN) pg.WALScan) pg.UnwatchedRun {
	switch {
	case p.Custody == Written && p.Running == 0:
		return pg.UnwatchedRun{} // ram has started the server, so the boundary of that start is the cluster's
	case p.Watched == 0:
		// The directory was last seen as a standby's, or has no proven position at all.
		return pg.UnwatchedRun{Begin: p.End}
	case p.Watched == d.Checkpoint:
		return pg.UnwatchedRun{} // the server has neither shut down nor completed a crash recovery since
	}
	wal := scan(max(p.Watched, oldest), 0)
	isRetained := oldest <= p.Watched
	if isRetained && !slices.Contains(wal.Checkpoints, p.Watched) {
		return pg.UnwatchedRun{Begin: oldest} // the directory is older than the proof
	}
	wasReset := !isRetained && wal.Previous == 0 // the record that pg_resetwal writes has no predecessor
	if wasReset || !slices.Contains(wal.Checkpoints, d.Checkpoint) {
		return pg.UnwatchedRun{Begin: p.Watched} // the later WAL does not continue the proven WAL
	}
	for _, boundary := range wal.Boundaries {
		// The checkpoint of a promoted server can precede its promotion, so both positions are needed.
		wasWatched := boundary <= p.Watched || boundary < p.Running
		isFinalShutdown := d.ControlState == "shut down" && boundary == wal.Last
		if wasWatched || isFinalShutdown {
			continue
		}
		return pg.UnwatchedRun{Begin: boundary, AfterBoundary: scan(boundary, boundary+twoPages).AfterFirst}
	}
	if p.Custody == Broken && !isRetained {
		return pg.UnwatchedRun{Begin: p.Watched} // the other program's server has removed the boundary of its start
	}
	return pg.UnwatchedRun{}
}
