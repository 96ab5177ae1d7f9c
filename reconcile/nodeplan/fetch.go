package nodeplan

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// fetchDelay is how long a standby must have received no WAL before it gets WAL from the backup repository. Most
// interruptions are shorter, and PostgreSQL does not try to connect to its upstream while it runs restore_command.
const fetchDelay = time.Second

// MayFetchWAL reports whether PostgreSQL may fetch WAL from the backup repository (restore_command). notStreamingFor is
// how long LacksStream has been true. Except in a failover or a rewind, only a standby that has received no WAL for
// fetchDelay may.
func MayFetchWAL(a state.Assignment, host HostState, notStreamingFor time.Duration) bool {
	switch {
	case a.FetchesFromArchive():
		return true // a failover has assigned a transfer from the archive
	case a.Duty.Kind != state.DutyFollow:
		// A detached standby must not receive WAL, and one that is being promoted must not wait for the repository.
		return false
	case a.Data.Spooled():
		return false // the local ramd receives the primary's WAL, and serves it to the standby
	case host.Data.Rewinding:
		return true // pg_rewind may need WAL that the node no longer has
	case a.StopReceiver:
		return false // an operator has stopped the standby's replication
	}
	return LacksStream(a, host.Server) && notStreamingFor >= fetchDelay
}

// WithholdsWAL reports whether a primary must not archive, because a server that ram did not observe may have written
// its WAL on a snapshot. A standby would fetch those segments in place of its own, which have the lost commits. paused is
// whether the cluster is paused.
func WithholdsWAL(a state.Assignment, host HostState, paused bool) bool {
	switch {
	case host.ColdStartID == "", host.Server.Guarded:
		return false // ram has started the server, after the check of its WAL
	case a.BeingAdopted(), a.Release() != nil, a.Fenced():
		return false // an operation controls the server, and needs its WAL in the archive
	case host.Server.State == pg.ServerUnknown:
		return false // nothing shows another program's server
	case host.Server.State != pg.ServerStopped:
		return !paused // in a pause, the server may run for long, and the standbys stream from it anyway
	}
	isBeingRead := host.WALEnd != nil && host.WALEnd.LSN == 0
	return isBeingRead || host.UnwatchedRun != pg.UnwatchedRun{}
}

// AwaitsRestoredData reports whether a restore is about to replace the data directory with a staged copy. The WAL in that
// directory is then not the primary's, and must not be archived: it may come from a server that ram did not control.
func AwaitsRestoredData(a state.Assignment, d pg.DataDirectory) bool {
	return a.Data.Source.Kind == state.FromStaged && d.Generation < a.Data.Generation
}

// LacksStream reports whether a server runs as a standby, and needs WAL that it does not receive.
func LacksStream(a state.Assignment, s pg.Server) bool {
	if s.State == pg.ServerStarting {
		// The server cannot be queried, so only its assignment shows that it is a standby.
		if a.Role() != state.RoleStandby {
			return false
		}
		if s.AwaitedWAL != 0 {
			// The standby has replayed its local WAL and is not consistent yet. Its upstream may no longer have the
			// rest.
			return true
		}
		// A standby that awaits a snapshot accepts no connections yet, but is consistent, and should stream.
		return s.AwaitsSnapshot() && !s.Receiver.Streaming()
	}
	runsAsStandby := s.State == pg.ServerRunning && s.Recovery
	switch {
	case !runsAsStandby, s.Receiver.Streaming():
		return false
	case a.AwaitsDelay(s):
		// If a delayed standby fetched WAL now, it would always find the next segment in the archive. It would never
		// stream again, and its slots would retain WAL forever.
		return false
	case a.Data.Spooled() && s.Replaying():
		return false // the standby replays its own WAL first, and then the WAL that its ramd has stored (the spool)
	}
	return true
}
