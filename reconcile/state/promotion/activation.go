package promotion

import "github.com/ramhq/ram/pg"

// Activation is the evidence on which earlier sync sets are retired, after which a failover no longer needs the promises
// of their members. The zero Activation proves nothing.
type Activation struct {
	// Term is that of the primary that was observed.
	Term uint64 `json:"term"`
	// Since is the primary's position when a new session first showed the set in synchronous_standby_names.
	Since pg.LSN `json:"since"`
	// Flushed is how far each standby that streams from the primary has flushed its WAL, by node.
	Flushed map[string]pg.LSN `json:"flushed,omitempty"`
}

// Proves reports whether every acknowledged write is on k members of a set, and every later one will be (S2).
//
// Writes before Since may have been acknowledged under other sets, so k members must have flushed those writes. Later
// WAL is acknowledged only by this set: a walsender that sends WAL after the reload reads its new configuration before
// it processes the standby's reply.
func (a Activation) Proves(set SyncSet) bool {
	if a.Since == 0 {
		return false // the primary has not been seen to use the set
	}
	copies := 0
	for _, member := range set.Members {
		if a.Flushed[member] >= a.Since {
			copies++
		}
	}
	return copies >= set.K
}
