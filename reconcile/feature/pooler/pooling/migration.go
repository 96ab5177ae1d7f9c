package pooling

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// Migration is the state of a database that is migrated in, as far as poolers need it. See state.Migration.
type Migration struct {
	Database string `json:"database"`
	ID       string `json:"id"`
	Serial   uint64 `json:"serial"`
	// Pauses is set while both sides may be gated.
	Pauses bool `json:"pauses,omitempty"`
	// Disconnects is set if a client must not keep its connection when the other side begins to serve. Drivers look up
	// the OID of a type once for each connection.
	Disconnects bool `json:"disconnects,omitempty"`
	// Origin is zero if the cluster serves the database.
	Origin Origin `json:"origin,omitzero"`
}

// Origin is a database on a server outside the cluster.
type Origin struct {
	Host     string `json:"host"`
	Port     int    `json:"port"`
	Database string `json:"database"`
	// CAs are the PEM certificates that verify the server. They are empty if their file cannot be read.
	CAs string `json:"cas,omitempty"`
}

// Cutover identifies the stage of a migration in which the clients of its database are held.
type Cutover struct {
	Database string `json:"database"`
	ID       string `json:"id"`
	Serial   uint64 `json:"serial"`
}

func (c Cutover) find(migrations []Migration) (Migration, bool) {
	i := slices.IndexFunc(migrations, func(m Migration) bool { return m.Database == c.Database && m.ID == c.ID })
	if i < 0 {
		return Migration{}, false
	}
	return migrations[i], true
}

// Outdated reports whether it is too late to begin the hold. migrations may lag behind the cutover.
func (c Cutover) Outdated(migrations []Migration) bool {
	m, found := c.find(migrations)
	return !found || m.Serial > c.Serial
}

// Ended reports whether one side accepts clients again, or the migration is gone.
func (c Cutover) Ended(migrations []Migration) bool {
	m, _ := c.find(migrations)
	return c.Outdated(migrations) && !m.Pauses
}

// Route is the entry of one database in PgBouncer's configuration.
type Route struct {
	// Origin is zero for a route to the cluster.
	Origin Origin
	// Lookups enables auth_query. Without it, only the roles in the users file can log in. It is never set together
	// with Origin, which would receive the password of state.PoolerRole.
	Lookups bool
}

// ToOrigin reports whether the route leaves the cluster.
func (r Route) ToOrigin() bool { return r.Origin != Origin{} }

// Routes has the databases that have their own entry, by name. All others are routed to the cluster.
type Routes map[string]Route

// Next returns the routes for migrations, in a PgBouncer that has loaded r. held reports whether the clients of a
// database are held.
func (r Routes) Next(migrations []Migration, held func(database string) bool) Routes {
	next := Routes{}
	for database := range r {
		// PgBouncer disconnects the clients of an entry that is removed.
		next[database] = Route{Lookups: true}
	}
	for _, m := range migrations {
		route := Route{Origin: m.Origin}
		if route.ToOrigin() {
			route.Origin.CAs = cmp.Or(m.Origin.CAs, r[m.Database].Origin.CAs)
		} else {
			// A lookup that waits during a cutover to the origin would run there.
			route.Lookups = !m.Pauses
		}
		next[m.Database] = route
	}
	for database, route := range r {
		if held(database) {
			// After a change of server, a new client makes PgBouncer log in there, and that side may still be gated.
			next[database] = Route{Origin: route.Origin}
		}
	}
	return next
}

// Disconnected returns the databases whose clients must be disconnected before next replaces r.
func (r Routes) Disconnected(next Routes, migrations []Migration) (databases []string) {
	for _, m := range migrations {
		route, isLoaded := r[m.Database]
		changesSides := isLoaded && route.ToOrigin() != next[m.Database].ToOrigin()
		if m.Disconnects && changesSides {
			databases = append(databases, m.Database)
		}
	}
	return databases
}

// CAs returns the PEM certificates that verify the origins.
func (r Routes) CAs() (certificates string) {
	for _, database := range slices.Sorted(maps.Keys(r)) {
		certificates += r[database].Origin.CAs
	}
	return certificates
}

// entries returns the section [databases] without its heading. cluster has the host and port of the cluster.
func (r Routes) entries(cluster string) string {
	// Each entry has its own auth_user, because the global setting would also apply to an origin.
	const lookups = " auth_user=" + state.PoolerRole
	var text strings.Builder
	for _, database := range slices.Sorted(maps.Keys(r)) {
		route, target := r[database], cluster
		if o := route.Origin; route.ToOrigin() {
			target = fmt.Sprintf("host=%s port=%d dbname=%s", o.Host, o.Port, quoteValue(o.Database))
		} else if route.Lookups {
			target += lookups
		}
		fmt.Fprintf(&text, "%s = %s\n", database, target)
	}
	return text.String() + "* = " + cluster + lookups + "\n"
}

// quoteValue returns a value in the syntax of an entry.
func quoteValue(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }

// entryName matches the name of an entry. PgBouncer 1.18 supports no quotes there, although its manual describes them.
var entryName = regexp.MustCompile(`^[A-Za-z0-9_.-]+$`)

// Routable reports whether PgBouncer's configuration can express a route from a database to one on an origin.
func Routable(database, onOrigin string) bool {
	return database != ConsoleDatabase && entryName.MatchString(database) && !strings.ContainsFunc(onOrigin, unicode.IsControl)
}

// Passwords has the passwords in the users file other than that of state.PoolerRole, by role.
type Passwords map[string]string

// Next returns the passwords for a PgBouncer that has loaded p. current has the roles that may log in, with an empty
// password if it cannot be read; nil changes nothing. Roles are added only if adds is set.
//
// No role is ever removed, because PgBouncer would neither forget it nor look it up again, but give it an empty
// password. A role that may no longer log in gets the password revoked, which must be secret.
func (p Passwords) Next(current Passwords, adds bool, revoked string) Passwords {
	if current == nil {
		return p
	}
	next := Passwords{}
	for role := range p {
		next[role] = revoked
	}
	for role, password := range current {
		loaded, isLoaded := p[role]
		if isLoaded || adds && password != "" {
			next[role] = cmp.Or(password, loaded)
		}
	}
	return next
}

// Quote returns a name or password in the syntax of PgBouncer's users file and console.
func Quote(text string) string { return `"` + strings.ReplaceAll(text, `"`, `""`) + `"` }

// MayRoute reports whether poolers may log in as a declared role with its password. Like LoginFunction, it excludes
// superusers and their members, because pg_hba.conf sees only the pooler's address.
func MayRoute(c *spec.Cluster, r spec.Role) bool {
	return r.Login && r.HasPassword() && !reachesSuperuser(c, r, map[string]bool{})
}

func reachesSuperuser(c *spec.Cluster, r spec.Role, visited map[string]bool) bool {
	if r.Superuser || r.Name == pg.Superuser || r.Name == pg.OwnSuperuser {
		return true
	}
	if visited[r.Name] {
		return false
	}
	visited[r.Name] = true
	return slices.ContainsFunc(r.AllMemberships(), func(m spec.Membership) bool {
		granted := spec.Role{Name: m.Name}
		if i := slices.IndexFunc(c.Roles, func(r spec.Role) bool { return r.Name == m.Name }); i >= 0 {
			granted = c.Roles[i]
		}
		return reachesSuperuser(c, granted, visited)
	})
}

// migrationWarnings describes which clients of each migrated database the poolers cannot route to its origin.
func migrationWarnings(c *spec.Cluster) (warnings []string) {
	if c == nil || c.Pooler == nil {
		return nil
	}
	for _, db := range c.MigratedDatabases() {
		unrouted := fmt.Sprintf("pooler: clients of database %s are neither routed to its origin nor held in a cutover", db.Name)
		var warning string
		switch {
		case c.Pooler.Hook != nil:
			warning = unrouted + ", because the pooler is a hook: redirect them after the cutover"
		case !c.ManagesTLS():
			warning = unrouted + `, because the poolers do not verify servers: set postgres.tls = "on", or redirect ` +
				"the clients after the cutover"
		case !Routable(db.Name, db.Origin.Database):
			warning = unrouted + ", because PgBouncer does not support the name: use only ASCII letters, digits, " +
				"underscores, periods and hyphens, or redirect the clients after the cutover"
		default:
			warning = rolesWarning(c, db.Name)
		}
		warnings = append(warnings, warning)
	}
	return warnings
}

// rolesWarning names the roles that cannot reach an origin. Hashed passwords are encrypted in a spec, and not detected.
func rolesWarning(c *spec.Cluster, database string) string {
	warning := fmt.Sprintf("pooler: while its origin serves database %s, the poolers admit to it only declared roles "+
		"whose password is in the spec, is not a hash, and is the same on the origin", database)
	var refused []string
	for _, r := range c.Roles {
		if r.Login && r.Ensure != spec.Absent && !MayRoute(c, r) {
			refused = append(refused, r.Name)
		}
	}
	if len(refused) == 0 {
		return warning
	}
	return fmt.Sprintf("%s; they reject %s: declare the password of each that is not a superuser, or connect it directly",
		warning, strings.Join(refused, ", "))
}
