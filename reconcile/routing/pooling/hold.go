package pooling

import (
	"slices"

	"github.com/ramhq/ram/pg"
)

// Observation is the result of the latest probe of a server.
type Observation struct {
	Server
	// Primary is set if the server responded and accepts writes.
	Primary bool
	// Started is the server's start time, in microseconds since the Unix epoch. Timeline is the timeline of a primary.
	Started  int64
	Timeline pg.Timeline
	// LSN is the end of a primary's WAL, or a standby's replay position. PreviousLSN is the LSN of the previous probe.
	LSN, PreviousLSN pg.LSN
}

// Hold is the state of the servers at the time when a process began to hold clients.
type Hold struct {
	// Before maps each node that was a primary when the hold began to the start time of its server. It has one entry,
	// unless another server was promoted manually.
	Before map[string]int64
}

// NewHold returns the Hold for the probe results at its beginning.
func NewHold(seen []Observation) Hold {
	h := Hold{Before: map[string]int64{}}
	for _, s := range seen {
		if s.Primary {
			h.Before[s.Node] = s.Started
		}
	}
	return h
}

// Replaced reports whether another server is the primary while the clients' current server is a standby or does not
// respond. There is then no change left to wait for. seen contains only servers that have been probed.
func Replaced(seen []Observation, current Server) bool {
	lost, other := false, false
	for _, s := range seen {
		if s.Node == current.Node {
			lost = !s.Primary
		} else {
			other = other || s.Primary
		}
	}
	return lost && other
}

// NewPrimary returns the server that has become the primary since the hold began, or that was restarted and is the
// primary again. It returns false if there is none yet.
func (h Hold) NewPrimary(seen []Observation) (Server, bool) {
	primary, ok := newestPrimary(slices.DeleteFunc(slices.Clone(seen), func(s Observation) bool {
		started, known := h.Before[s.Node]
		return known && started == s.Started
	}))
	return primary.Server, ok
}

// Fallback returns the server for clients when a hold ends without a new primary: the primary if there is one, and
// otherwise their current server.
func Fallback(seen []Observation, current Server) Server {
	if primary, ok := newestPrimary(seen); ok {
		return primary.Server
	}
	return current
}

// newestPrimary returns the primary with the highest timeline, which is the one promoted last.
func newestPrimary(seen []Observation) (newest Observation, ok bool) {
	for _, s := range seen {
		if s.Primary && (!ok || s.Timeline > newest.Timeline) {
			newest, ok = s, true
		}
	}
	return newest, ok
}
