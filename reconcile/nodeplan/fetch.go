package nodeplan

import (
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// fetchDelay is how long a standby must have received no WAL before it gets WAL from the backup
// repository. Most interruptions are shorter, and while PostgreSQL runs restore_command it does
// not try to connect to its upstream.
const fetchDelay = time.Second

// MayFetchWAL reports whether PostgreSQL may fetch WAL from the backup repository (restore_command). That is allowed
// in a transfer from the archive, and for a standby that has an upstream while it is being rewound or has received
// nothing for fetchDelay (see LacksStream). Any other standby whose replication was stopped, for a failover or by an
// operator, must not receive WAL. A standby that is being promoted must not wait for the repository.
func MayFetchWAL(a state.Assignment, host HostState, notStreamingFor time.Duration) bool {
	if a.FetchesFromArchive() {
		return true
	}
	if a.Duty.Kind != state.DutyFollow || a.Data.Spooled() {
		return false
	}
	streamFails := !a.StopReceiver && LacksStream(a, host.Server) && notStreamingFor >= fetchDelay
	return host.Data.Rewinding || streamFails
}

// LacksStream reports whether a server runs as a standby and receives no WAL. A standby that is not yet consistent
// cannot be queried. For such a standby, the result is false while it replays local WAL, and true once it waits for
// WAL, which its upstream may no longer have.
//
// The result is also false while a standby awaits its delay. If it fetched WAL then, it would always find the next
// segment in the archive and never stream again, and its slots would retain WAL forever. Nor does a standby lack a
// stream while it replays the WAL that precedes its spool.
func LacksStream(a state.Assignment, s pg.Server) bool {
	switch s.State {
	case pg.ServerStarting:
		consistentButIdle := s.AwaitsSnapshot() && !s.Receiver.Streaming()
		return a.Role() == state.RoleStandby && (s.AwaitedWAL != 0 || consistentButIdle)
	case pg.ServerRunning:
		replaysBeforeSpool := a.Data.Spooled() && s.Replaying()
		return s.Recovery && !s.Receiver.Streaming() && !a.AwaitsDelay(s) && !replaysBeforeSpool
	}
	return false
}
