package lockout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/hba"
	"github.com/ramhq/ram/reconcile/config/pgconf"
	"github.com/ramhq/ram/reconcile/state"
)

// Retention is how long a kind of session is stored after it was last seen. It covers a daily job that was missed once.
const Retention = 48 * time.Hour

// Sample has the number of sessions of each kind at one time.
type Sample map[state.ClientKind]int

// SampleOf returns the sessions of a server, except those of ram's own roles.
func SampleOf(activity pg.Activity) Sample {
	sample := Sample{}
	own := pgconf.OwnRoles()
	for _, b := range activity.Backends {
		isSession := b.Type == pg.BackendClient || b.Type == pg.BackendWALSender
		isOwn := slices.Contains(own, b.User)
		// A session has no user until it is authenticated.
		if !isSession || b.User == "" || isOwn {
			continue
		}
		sample[state.ClientKind{Client: hba.Client{
			Role: b.User, Database: b.Database, Address: b.Client, Encryption: b.Encryption,
			Replication: b.Type == pg.BackendWALSender,
		}}]++
	}
	return sample
}

// Memory stores when each kind of session was last seen. It has at most state.MaxClientKinds kinds, and discards the
// oldest first. The zero value is empty and ready to use. It is not safe for concurrent use.
type Memory struct {
	lastSeen map[state.ClientKind]time.Time
	// since is the time after which no kind has been discarded.
	since time.Time
	// peaks has the highest counts of each hour, by its beginning in seconds since 1970.
	peaks map[int64]state.SessionCounts
}

// Add stores a sample that was taken at now.
func (m *Memory) Add(sample Sample, now time.Time) {
	if m.lastSeen == nil {
		m.lastSeen = map[state.ClientKind]time.Time{}
		m.peaks = map[int64]state.SessionCounts{}
		m.since = now
	}
	hour := now.Truncate(time.Hour).Unix()
	m.peaks[hour] = m.peaks[hour].Max(sample.counts())
	maps.DeleteFunc(m.peaks, func(hour int64, _ state.SessionCounts) bool { return hasAgedOut(hour, now) })
	for kind := range sample {
		m.lastSeen[kind] = now
	}
	maps.DeleteFunc(m.lastSeen, func(_ state.ClientKind, at time.Time) bool { return now.Sub(at) > Retention })
	if len(m.lastSeen) <= state.MaxClientKinds {
		return
	}
	discarded := m.newestFirst()[state.MaxClientKinds:]
	m.since = m.lastSeen[discarded[0]]
	for _, kind := range discarded {
		delete(m.lastSeen, kind)
	}
}

// Recall returns the stored kinds, newest first, with their sessions in current. That sample must have been added; it
// is nil if there is none.
func (m *Memory) Recall(current Sample, now time.Time) state.SeenClients {
	var seen state.SeenClients
	if m.lastSeen != nil {
		seen.Period = min(now.Sub(m.since), Retention)
	}
	for _, kind := range m.newestFirst() {
		if ago := now.Sub(m.lastSeen[kind]); ago <= Retention {
			seen.Clients = append(seen.Clients, state.SeenClient{Kind: kind, Sessions: current[kind], Ago: ago})
		}
	}
	for hour, peaks := range m.peaks {
		if !hasAgedOut(hour, now) {
			seen.Peaks = seen.Peaks.Max(peaks)
		}
	}
	if len(current) > state.MaxClientKinds {
		seen.Problem = fmt.Sprintf("more than %d kinds of session are connected", state.MaxClientKinds)
	}
	return seen
}

// hasAgedOut reports whether all samples of an hour in Memory.peaks are older than Retention.
func hasAgedOut(hour int64, now time.Time) bool {
	return now.Sub(time.Unix(hour, 0)) >= Retention+time.Hour
}

// newestFirst returns the stored kinds. Ties have a fixed order, so that equal samples keep the same kinds.
func (m *Memory) newestFirst() []state.ClientKind {
	return slices.SortedFunc(maps.Keys(m.lastSeen), func(a, b state.ClientKind) int {
		if byTime := m.lastSeen[b].Compare(m.lastSeen[a]); byTime != 0 {
			return byTime
		}
		return cmp.Or(cmp.Compare(a.Client.Address, b.Client.Address), cmp.Compare(a.Client.Role, b.Client.Role),
			cmp.Compare(a.Client.Database, b.Client.Database), cmp.Compare(a.Client.Encryption, b.Client.Encryption),
			cmp.Compare(a.Route, b.Route))
	})
}
