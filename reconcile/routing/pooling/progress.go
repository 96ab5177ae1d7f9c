package pooling

import (
	"time"

	"github.com/ramhq/ram/pg"
)

// Progress tracks the WAL positions of the servers, including those that no longer respond. The zero value is ready to
// use.
type Progress struct {
	// primary is the last successful probe of a primary, and respondedAt is its time.
	primary     Observation
	respondedAt time.Time
	standbys    map[string]position // by node
}

// position is the replay progress of a standby.
type position struct {
	lsn pg.LSN
	// current is when the standby last made progress or was caught up. It is zero until either has been observed.
	current time.Time
}

// Add records the latest probe results.
func (p *Progress) Add(seen []Observation, now time.Time) {
	primary, found := newestPrimary(seen)
	if found {
		p.primary, p.respondedAt = primary, now
	}
	if p.standbys == nil {
		p.standbys = map[string]position{}
	}
	for _, s := range seen {
		if !s.isStandby() {
			continue
		}
		at, known := p.standbys[s.Node]
		advanced := known && s.LSN > at.lsn
		caughtUp := found && s.LSN >= p.primary.PreviousLSN
		if advanced || caughtUp {
			at.current = now
		}
		at.lsn = max(at.lsn, s.LSN) // a restarted standby resumes slightly before its previous position
		p.standbys[s.Node] = at
	}
}

// written returns the LSN that standbys should have replayed, which is the primary's LSN at its previous probe. The
// standbys were probed after that, so WAL written between two probes does not count as lag. While there is no primary,
// a standby may be ahead of the last primary's reported position; written then returns the highest standby LSN.
func (p *Progress) written(seen []Observation, hasPrimary bool) pg.LSN {
	lsn := p.primary.PreviousLSN
	for _, s := range seen {
		if !hasPrimary && s.isStandby() {
			lsn = max(lsn, s.LSN)
		}
	}
	return lsn
}

// stalledFor returns how long a lagging standby had made no progress when a primary last responded. Time without a
// primary is excluded, because there is no WAL to replay then.
func (p *Progress) stalledFor(node string) time.Duration {
	return p.respondedAt.Sub(p.standbys[node].current)
}
