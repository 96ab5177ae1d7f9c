package objects

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

type databases struct{}

type database struct {
	Name, Owner, Encoding, LCCollate, LCCtype, Tablespace string
	// ICULocale and BuiltinLocale are empty unless the database has that locale provider.
	ICULocale, BuiltinLocale string
	ConnectionLimit          int
	Connectable              bool
	Settings                 []string
	// Items are the privileges on the database.
	Items []aclItem
	// Size is observed only for a database that is declared absent.
	Size int64
	// The other counts are also observed for a database that is to be renamed. Sessions omits those of ramd, which are
	// short, and autovacuum, which PostgreSQL cancels.
	Sessions, PreparedTransactions, ActiveSlots, Subscriptions int
}

func (d database) objectName() string { return d.Name }

// preventsDrop describes the users of the database that DROP DATABASE WITH (FORCE) does not remove.
//
// See https://www.postgresql.org/docs/current/sql-dropdatabase.html.
func (d database) preventsDrop() string {
	return describeUsers(map[string]int{
		"prepared transaction": d.PreparedTransactions, "active logical slot": d.ActiveSlots, "subscription": d.Subscriptions,
	})
}

// preventsRename describes the users of the database for which ALTER DATABASE RENAME would wait.
func (d database) preventsRename() string {
	return describeUsers(map[string]int{"session": d.Sessions, "prepared transaction": d.PreparedTransactions})
}

// describeUsers lists the counts that are not zero. The keys are singular nouns.
func describeUsers(counts map[string]int) string {
	var users []string
	for _, noun := range slices.Sorted(maps.Keys(counts)) {
		if counts[noun] > 0 {
			users = append(users, state.Count(counts[noun], noun))
		}
	}
	return strings.Join(users, " and ")
}

func (c *Catalog) database(want spec.Database) (database, bool) {
	return find(c.Databases, want.Name, want.RenamedFrom)
}

// systemLocales returns the locales of the operating system that a database uses.
func systemLocales(db spec.Database) []string {
	locales := []string{cmp.Or(db.LCCollate, db.Locale), cmp.Or(db.LCCtype, db.Locale)}
	return slices.DeleteFunc(slices.Compact(locales), func(l string) bool { return l == "" })
}

// NewLocales returns the locales of the operating system that the missing databases of a spec need.
func (c *Catalog) NewLocales(want *spec.Cluster) (locales []string) {
	for _, db := range want.Databases {
		if _, exists := c.database(db); !exists && db.Ensure != spec.Absent {
			locales = append(locales, systemLocales(db)...)
		}
	}
	slices.Sort(locales)
	return slices.Compact(locales)
}

func (databases) observe(s *scope) []Query {
	absent, renamed := []string{}, []string{}
	for _, db := range s.Spec.Databases {
		if db.Ensure == spec.Absent {
			absent = append(absent, db.Name)
		} else if db.RenamedFrom != "" {
			renamed = append(renamed, db.RenamedFrom)
		}
	}
	// The columns of locale providers differ between versions, so they are read from JSON.
	return []Query{
		{Into: &s.Catalog.Databases, Args: []any{absent, renamed}, SQL: `SELECT datname AS name, pg_get_userbyid(datdba) AS owner,
			pg_encoding_to_char(encoding) AS encoding, datcollate AS lccollate, datctype AS lcctype, spcname AS tablespace,
			CASE j->>'datlocprovider' WHEN 'i' THEN coalesce(j->>'datlocale', j->>'daticulocale') END AS iculocale,
			CASE j->>'datlocprovider' WHEN 'b' THEN j->>'datlocale' END AS builtinlocale,
			datconnlimit AS connectionlimit, datallowconn AS connectable, setconfig AS settings,
			` + aclItems + `,
			CASE WHEN absent THEN pg_database_size(d.oid) END AS size,
			CASE WHEN absent OR renamed THEN (SELECT count(*) FROM pg_stat_activity WHERE datid = d.oid
				AND usename IS DISTINCT FROM session_user AND backend_type <> 'autovacuum worker') END AS sessions,
			CASE WHEN absent OR renamed THEN (SELECT count(*) FROM pg_prepared_xacts WHERE database = d.datname)
				END AS preparedtransactions,
			CASE WHEN absent THEN (SELECT count(*) FROM pg_replication_slots WHERE datoid = d.oid AND active) END AS activeslots,
			CASE WHEN absent THEN (SELECT count(*) FROM pg_subscription WHERE subdbid = d.oid) END AS subscriptions
		FROM pg_database d JOIN pg_tablespace t ON t.oid = dattablespace
		LEFT JOIN pg_db_role_setting ON setdatabase = d.oid AND setrole = 0,
		LATERAL (SELECT to_jsonb(d) AS j, datname = ANY($1::text[]::name[]) AS absent,
			datname = ANY($2::text[]::name[]) AS renamed,
			coalesce(datacl, acldefault('d', datdba)) AS acl) more ORDER BY 1`},
		{Into: &s.Catalog.Tablespaces, SQL: `SELECT spcname AS name FROM pg_tablespace`},
	}
}

func (databases) diff(s *scope) {
	known := map[string]bool{pg.Database: true, "template0": true, "template1": true}
	for _, want := range s.Spec.Databases {
		path := spec.DatabasePath(want.Name)
		have, exists := s.Catalog.database(want)
		missingLocales := slices.DeleteFunc(systemLocales(want), func(l string) bool { return !slices.Contains(s.UnknownLocales, l) })
		known[have.Name] = true
		checkRename(s.differ, path, s.Catalog.Databases, want.Name, want.RenamedFrom)
		switch {
		case want.Ensure == spec.Absent:
			if exists && s.mayDrop(path) {
				drop := destructive(s.statement(PhaseDropDatabases, path, "DROP DATABASE %s WITH (FORCE)", ident(want.Name)),
					fmt.Sprintf("the database has %s and %s", pg.Bytes(have.Size).Human(), state.Count(have.Sessions, "session")))
				s.addExclusive(drop, exclusiveUse{database: have.Name, action: "drop", users: have.preventsDrop()})
			}
		case exists:
			s.checkImmutable(want, have)
			s.diffDatabase(want, have, s.Catalog.Contents[have.Name])
		case !s.pending[path] && !s.Spec.Drift.Keeps(path, s.major()):
			// An empty database would hide the loss, and accept writes that a restore would discard.
			s.unreadable(want, fmt.Sprintf("the database no longer exists; recover it with ramctrl backup extract "+
				"--database %[1]s --as %[1]s --to-time TIME, create an empty one with SQL, or remove its block", want.Name))
		case want.Tablespace != "" && !slices.Contains(s.Catalog.Tablespaces, struct{ Name string }{want.Tablespace}):
			s.conflict(path, "tablespace %q does not exist; create it with CREATE TABLESPACE, or correct the name", want.Tablespace)
		case len(missingLocales) > 0:
			s.conflict(path, "locale %q does not exist; install it on every node, or correct the name", missingLocales[0])
		default:
			s.warnOfNoRename(path, want.RenamedFrom)
			have = database{Name: want.Name, Owner: cmp.Or(s.role(want.Owner), s.server().Superuser), ConnectionLimit: -1}
			if s.emit(PhaseCreateDatabases, path, "%s", CreateDatabase(want, have.Owner)) {
				s.diffDatabase(want, have, s.template(have.Owner))
			}
		}
	}
	listUndeclared(s.differ, s.Catalog.Databases, known, spec.DatabasePath)
}

// CreateDatabase returns the CREATE DATABASE statement. It copies template0, because any session in template1 would
// make the statement fail.
func CreateDatabase(want spec.Database, owner string) string {
	sql := "CREATE DATABASE " + ident(want.Name) + " OWNER " + ident(owner) + " TEMPLATE template0"
	for _, option := range [][2]string{
		{"ENCODING", want.Encoding},
		{"LC_COLLATE", cmp.Or(want.LCCollate, want.Locale)},
		{"LC_CTYPE", cmp.Or(want.LCCtype, want.Locale)},
		{"LOCALE_PROVIDER icu ICU_LOCALE", want.ICULocale},
		{"LOCALE_PROVIDER builtin BUILTIN_LOCALE", want.BuiltinLocale},
	} {
		if option[1] != "" {
			sql += " " + option[0] + " " + literal(option[1])
		}
	}
	if want.Tablespace != "" {
		sql += " TABLESPACE " + ident(want.Tablespace)
	}
	return sql
}

// publicPrivileges returns the privileges that PostgreSQL grants to PUBLIC on a new object, or on the schema public of a
// new database. on is a value of spec.Grant.On.
func publicPrivileges(on, schema string, major int) []string {
	switch {
	case on == spec.OnDatabase:
		return []string{"connect", "temporary"}
	case on == spec.OnFunctions:
		return []string{"execute"}
	case on != spec.OnSchema || schema != "public":
		return nil
	case major < 15:
		return []string{"usage", "create"}
	}
	return []string{"usage"}
}

// template returns the contents of a new database. It omits the privileges of owners, which are never compared.
func (s *scope) template(owner string) *contents {
	toPublic := func(on, schema, owner string) aclGroup {
		g := aclGroup{On: on, Schema: schema, Owner: owner}
		for _, p := range publicPrivileges(on, schema, s.major()) {
			g.Items = append(g.Items, aclItem{Grantor: owner, Grantee: spec.Public, Privilege: p})
		}
		return g
	}
	public := toPublic(spec.OnSchema, "public", databaseOwnerRole)
	if s.major() < 15 {
		public = toPublic(spec.OnSchema, "public", s.server().Superuser)
	}
	return &contents{
		Schemas:    []schema{{Name: "public", Owner: public.Owner}},
		Extensions: []extension{{Name: "plpgsql", Version: "1.0", Schema: "pg_catalog"}},
		ACLs:       []aclGroup{toPublic(spec.OnDatabase, "", owner), public},
	}
}

// databaseOwnerRole is the predefined role whose only member is the owner of the current database.
const databaseOwnerRole = "pg_database_owner"

// checkImmutable reports a conflict for each declared attribute that differs and that ram cannot change.
func (s *scope) checkImmutable(want spec.Database, have database) {
	// PostgreSQL stores "en_US.utf8" as written, but canonicalizes the locales of other providers.
	plain := strings.NewReplacer("-", "", "_", "")
	for _, a := range []struct{ name, want, have string }{
		{"encoding", want.Encoding, have.Encoding},
		{"lc_collate", cmp.Or(want.LCCollate, want.Locale), have.LCCollate},
		{"lc_ctype", cmp.Or(want.LCCtype, want.Locale), have.LCCtype},
		{"icu_locale", want.ICULocale, have.ICULocale},
		{"builtin_locale", want.BuiltinLocale, have.BuiltinLocale},
		{"tablespace", want.Tablespace, have.Tablespace},
	} {
		same := a.want == a.have
		if !same && a.name != "tablespace" {
			same = strings.EqualFold(plain.Replace(a.want), plain.Replace(a.have))
		}
		if a.want != "" && !same {
			s.conflict(spec.DatabasePath(want.Name),
				"%s is %q and cannot change to %q; declare the present value, or a new database", a.name, a.have, a.want)
		}
	}
}

// unreadable reports a database that could not be observed, and marks all its pending objects as unfinished. The roles
// of its grants count as gaining privileges, so that the revocation of a membership which those grants may replace
// waits for them.
func (d *differ) unreadable(db spec.Database, reason string) {
	path := spec.DatabasePath(db.Name)
	d.problem(path, "%s", reason)
	d.plan.NotCompared = append(d.plan.NotCompared, path+": "+reason)
	for _, pending := range d.Pending {
		if strings.HasPrefix(pending, path+".") {
			d.unfinished[pending] = true
			d.plan.Unreadable = append(d.plan.Unreadable, pending)
		}
	}
	for _, g := range db.Grants {
		if len(g.Privileges) > 0 {
			d.recordPrivilegeGain(db.Path("grant", g.Role), d.role(g.Role))
		}
	}
}

// diffDatabase adds the statements for one database and its contents.
func (d *differ) diffDatabase(want spec.Database, have database, inside *contents) {
	path, name := spec.DatabasePath(want.Name), ident(have.Name)
	if inside.Error != "" {
		d.unreadable(want, inside.Error)
		// The other renames must not happen without this one.
		d.renameDatabase(want, have)
		return
	}
	s := &scope{differ: d, db: want, name: have.Name, owner: have.Owner, have: inside}
	if owner := s.role(want.Owner); owner != "" && owner != have.Owner {
		if admitted := s.emit(PhaseContents, path, "ALTER DATABASE %s OWNER TO %s", name, ident(owner)); admitted {
			s.owner = owner
			s.recordPrivilegeGain(path, owner)
		}
	}
	if limit := valueOr(want.ConnectionLimit, -1); limit != have.ConnectionLimit {
		s.emit(PhaseContents, path, "ALTER DATABASE %s CONNECTION LIMIT %d", name, limit)
	}
	s.diffSettings(PhaseContents, path, "DATABASE "+name, want.Parameters, have.Settings)
	for _, r := range databaseResources {
		r.diff(s)
	}
	// Drops and renames of the contents come last in the database's transaction.
	d.plan.Statements = append(d.plan.Statements, s.last...)
	d.renameDatabase(want, have)
}

// renameDatabase adds the statement that gives a database its declared name, unless it has that name.
func (d *differ) renameDatabase(want spec.Database, have database) {
	if have.Name == want.Name {
		return
	}
	// The scope has no database, because a session cannot rename its own. addExclusive holds the statement while the
	// database is in use.
	rename := (&scope{differ: d}).statement(PhaseRenames, spec.DatabasePath(want.Name),
		"ALTER DATABASE %s RENAME TO %s", ident(have.Name), ident(want.Name))
	rename.renames = true
	d.addExclusive(rename, exclusiveUse{database: have.Name, action: "rename", users: have.preventsRename()})
}
