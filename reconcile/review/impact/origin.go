package impact

import (
	"cmp"

	"github.com/ramhq/ram/spec"
)

// origins pairs the origin blocks by database. A new block is paired with the zero value, because it can request a
// cutover too.
func origins(before, after *spec.Cluster) (pairs []pair[spec.Origin]) {
	for _, db := range after.MigratedDatabases() {
		earlier, _ := before.MigratedDatabase(db.Name)
		pairs = append(pairs, pair[spec.Origin]{object: "database " + db.Name, was: orZero(earlier.Origin), is: *db.Origin})
	}
	for _, db := range before.MigratedDatabases() {
		if _, stays := after.MigratedDatabase(db.Name); !stays {
			pairs = append(pairs, pair[spec.Origin]{object: "database " + db.Name, was: *db.Origin, removed: true})
		}
	}
	return pairs
}

var originRules = table[spec.Origin]{
	pairs: origins,
	rules: []rule[spec.Origin]{
		{
			paths: "database.origin", impact: spec.ImpactDestroy, when: blockRemoved,
			effect: func(c change[spec.Origin]) string {
				return "ends the migration of " + c.object + ", after which the side that does not serve cannot catch up"
			},
		},
		{
			paths: "database.origin.serve_from", impact: spec.ImpactLockout, when: "changed",
			effect: func(c change[spec.Origin]) string {
				// A migration begins with the origin. Otherwise a command may have chosen either side while it was
				// omitted.
				was := c.was.ServeFrom
				if c.was.Host == "" {
					was = spec.SideOrigin
				}
				is := cmp.Or(c.is.ServeFrom, was)
				return textIf(is != was, "locks out the clients that connect directly to %s on the %s", c.object, is.Other())
			},
		},
		{
			paths: "database.origin.reverse", impact: spec.ImpactWeaken, when: "turned off",
			effect: func(c change[spec.Origin]) string {
				turnsOff := c.was.Host != "" && c.was.Reverses() && !c.is.Reverses()
				return textIf(turnsOff, "gives up the way back to the origin of %s", c.object)
			},
		},
		{paths: "database.origin database.origin.reverse", impact: spec.ImpactInterrupt, when: "wal_level changes"},
	},
	harmless: `database.origin.host database.origin.port database.origin.database database.origin.user
		database.origin.password database.origin.password_file database.origin.ca_file
		database.origin.max_retained_wal database.origin.cutover_timeout database.origin.leave_behind`,
}
