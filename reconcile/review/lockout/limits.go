package lockout

import (
	"fmt"
	"math"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

// ownSessions is an upper estimate of ram's own sessions on a server, which are not sampled.
const ownSessions = 10

// noLimit is the value of a connection limit that is not set.
const noLimit = math.MaxInt

// limits has the connection limits of a server.
type limits struct {
	// server is the number of sessions that applications can have, and pooler the number of each pooler's clients.
	server, pooler int
	// roles and databases have the declared limits by name.
	roles, databases map[string]int
}

// limitsOf returns the limits in the spec and the settings of a server.
func limitsOf(s server) limits {
	setting := func(name string, byDefault int) int {
		known, _ := pg.LookupSetting(name, s.spec.Postgres.Version)
		value, err := known.Number(s.settings[name])
		if err != nil {
			return byDefault
		}
		return int(value)
	}
	reserved := setting("superuser_reserved_connections", 3) + setting("reserved_connections", 0)
	l := limits{
		server: setting("max_connections", 100) - reserved - ownSessions, pooler: noLimit,
		roles: map[string]int{}, databases: map[string]int{},
	}
	if s.spec.Pooler != nil {
		l.pooler = s.spec.Pooler.MaxClientConn
	}
	for _, r := range s.spec.Roles {
		if r.ConnectionLimit != nil && *r.ConnectionLimit >= 0 {
			l.roles[r.Name] = *r.ConnectionLimit
		}
	}
	for _, db := range s.spec.Databases {
		if db.ConnectionLimit != nil && *db.ConnectionLimit >= 0 {
			l.databases[db.Name] = *db.ConnectionLimit
		}
	}
	return l
}

func limitIn(limits map[string]int, name string) int {
	if limit, isSet := limits[name]; isSet {
		return limit
	}
	return noLimit
}

// exceedsLimit checks the connection limits that the change lowers. Each must leave room for a quarter more sessions
// than were ever sampled, because a sample can miss a peak.
func (c change) exceedsLimit(kind state.ClientKind) outcome {
	check := func(object, name string, was, is, peak int) outcome {
		if is >= was || is > peak+peak/4 {
			return outcome{}
		}
		return outcome{unknown, object, fmt.Sprintf("%s leaves little or no room for the peak of %s", name,
			state.Count(peak, "session"))}
	}
	client := kind.Client
	isSuperuser := c.after.rights != nil && c.after.rights.Roles[client.Role].Superuser
	if client.Replication || isSuperuser {
		// These have reserved connections, and the limits of roles and databases do not apply to them.
		return outcome{}
	}
	was, is := c.before.limits, c.after.limits
	found := worst(
		check("postgres", "max_connections", was.server, is.server, c.peaks.Server),
		check("role "+client.Role, "the connection limit of the role",
			limitIn(was.roles, client.Role), limitIn(is.roles, client.Role), c.peaks.Roles[client.Role]),
		check("database "+client.Database, "the connection limit of the database",
			limitIn(was.databases, client.Database), limitIn(is.databases, client.Database), c.peaks.Databases[client.Database]),
	)
	if kind.Route == "" {
		return found
	}
	return worst(found, check("pooler", "max_client_conn", was.pooler, is.pooler, c.peaks.Pooler))
}

// peaksOf returns the highest numbers of sessions on any node, since any of them may get these clients.
func peaksOf(checks map[string]state.HostCheck) (peaks state.SessionCounts) {
	for _, check := range checks {
		if check.Clients != nil {
			peaks = peaks.Max(check.Clients.Peaks)
		}
	}
	return peaks
}

func (s Sample) counts() state.SessionCounts {
	counts := state.SessionCounts{Roles: map[string]int{}, Databases: map[string]int{}}
	pooled := map[state.Route]int{}
	for kind, sessions := range s {
		switch {
		case kind.Route != "":
			pooled[kind.Route] += sessions
			counts.Pooler = max(counts.Pooler, pooled[kind.Route])
		case !kind.Client.Replication:
			counts.Server += sessions
			counts.Roles[kind.Client.Role] += sessions
			counts.Databases[kind.Client.Database] += sessions
		}
	}
	return counts
}
