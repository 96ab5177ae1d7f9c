package migration

import (
	"cmp"

	"github.com/ramhq/ram/reconcile/review/impact"
	"github.com/ramhq/ram/spec"
)

// origins pairs the origin blocks by database. A new block is paired with the zero value, because it can request a
// cutover too.
func origins(before, after *spec.Cluster) (pairs []impact.Pair[spec.Origin]) {
	for _, db := range after.MigratedDatabases() {
		earlier, _ := before.MigratedDatabase(db.Name)
		pairs = append(pairs, impact.Pair[spec.Origin]{Object: "database " + db.Name, Was: impact.OrZero(earlier.Origin), Is: *db.Origin})
	}
	for _, db := range before.MigratedDatabases() {
		if _, stays := after.MigratedDatabase(db.Name); !stays {
			pairs = append(pairs, impact.Pair[spec.Origin]{Object: "database " + db.Name, Was: *db.Origin, Removed: true})
		}
	}
	return pairs
}

// impacts declares what a change of an origin block can do.
var impacts = impact.Table[spec.Origin]{
	Pairs: origins,
	Rules: []impact.Rule[spec.Origin]{
		{
			Paths: "database.origin", Impact: spec.ImpactDestroy, When: impact.BlockRemoved,
			Effect: func(c impact.Change[spec.Origin]) string {
				return "ends the migration of " + c.Object + ", after which the side that does not serve cannot catch up"
			},
		},
		{
			Paths: "database.origin.serve_from", Impact: spec.ImpactLockout, When: "changed",
			Effect: func(c impact.Change[spec.Origin]) string {
				// A migration begins with the origin. Otherwise a command may have chosen either side while it was
				// omitted.
				was := c.Was.ServeFrom
				if c.Was.Host == "" {
					was = spec.SideOrigin
				}
				is := cmp.Or(c.Is.ServeFrom, was)
				return impact.TextIf(is != was, "locks out the clients that connect directly to %s on the %s", c.Object, is.Other())
			},
		},
		{
			Paths: "database.origin.reverse", Impact: spec.ImpactWeaken, When: "turned off",
			Effect: func(c impact.Change[spec.Origin]) string {
				turnsOff := c.Was.Host != "" && c.Was.Reverses() && !c.Is.Reverses()
				return impact.TextIf(turnsOff, "gives up the way back to the origin of %s", c.Object)
			},
		},
		{Paths: "database.origin database.origin.reverse", Impact: spec.ImpactInterrupt, When: "wal_level changes"},
	},
	Harmless: `database.origin.host database.origin.port database.origin.database database.origin.user
		database.origin.password database.origin.password_file database.origin.ca_file
		database.origin.max_retained_wal database.origin.cutover_timeout database.origin.leave_behind`,
}
