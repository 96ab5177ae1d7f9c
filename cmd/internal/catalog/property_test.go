package catalog_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec"
)

var (
	someRoles   = []string{"r0", "r1", "r2", "r3"}
	someSchemas = []string{"s0", "s1"}
	// someObjects lists the objects in each schema, keyed by spec.Grant.On. None is owned by one of someRoles.
	someObjects = map[string][]string{
		spec.OnTables: {"t", "u", "v"}, spec.OnSequences: {"q"}, spec.OnFunctions: {"f(int)", "p()"},
	}
	targets = []string{spec.OnDatabase, spec.OnSchema, spec.OnTables, spec.OnSequences, spec.OnFunctions}
	keyword = map[string]string{
		spec.OnDatabase: "database", spec.OnSchema: "schema", spec.OnTables: "table", spec.OnSequences: "sequence", spec.OnFunctions: "routine",
	}
)

type generator struct {
	*rand.Rand
	major int
}

func (d generator) chance() bool               { return d.IntN(3) == 0 }
func (d generator) pick(list ...string) string { return list[d.IntN(len(list))] }

func (d generator) some(list []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(string) bool { return !d.chance() })
}

func objectsOf(on, schema string) (names []string) {
	switch on {
	case spec.OnDatabase:
		return []string{"p"}
	case spec.OnSchema:
		return []string{schema}
	}
	for _, name := range someObjects[on] {
		names = append(names, schema+"."+name)
	}
	return names
}

// declare fills a spec with grants for every role and target, so that it determines every privilege.
func (d generator) declare(c *spec.Cluster) {
	order := slices.Clone(someRoles)
	d.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	for i, name := range order {
		r := spec.Role{Name: name, Login: d.chance(), CreateDB: d.chance(), MemberOf: d.some(order[:i])}
		if d.chance() {
			r.ConnectionLimit, r.Parameters = new(d.IntN(5)), map[string]string{d.pick("work_mem", "temp_buffers"): d.pick("1MB", "2048")}
		}
		if len(r.MemberOf) > 0 && d.chance() {
			r.Memberships, r.MemberOf = []spec.Membership{{Name: r.MemberOf[0], Admin: true}}, r.MemberOf[1:]
		}
		c.Roles = append(c.Roles, r)
	}
	db := spec.Database{Name: "p", Owner: d.pick(someRoles...)}
	for _, name := range someSchemas {
		db.Schemas = append(db.Schemas, spec.Schema{Name: name, Owner: d.pick(someRoles...)})
	}
	for _, role := range append(order, spec.Public) {
		for _, on := range targets {
			for _, schema := range someSchemas { // the database deliberately gets two overlapping blocks
				g := spec.Grant{Role: role, On: on, Schema: schema, Privileges: d.some(spec.Privileges(on, d.major))}
				if g.GrantOption = role != spec.Public && d.chance(); on == spec.OnDatabase {
					g.Schema = ""
				}
				if d.IntN(10) == 0 {
					g.Privileges = []string{"all"}
				}
				db.Grants = append(db.Grants, g)
			}
		}
	}
	c.Databases = []spec.Database{db}
}

// manualChange returns random SQL statements, which may fail.
func (d generator) manualChange() string {
	a, b, on, schema := d.pick(someRoles...), d.pick(someRoles...), d.pick(targets...), d.pick(someSchemas...)
	what := d.pick(spec.Privileges(on, d.major)...) + " ON " + keyword[on] + " " + d.pick(objectsOf(on, schema)...)
	return d.pick(
		"GRANT "+what+" TO "+d.pick(a, "PUBLIC"),
		"REVOKE "+what+" FROM "+a+" CASCADE",
		"GRANT USAGE ON SCHEMA "+schema+" TO "+a+"; GRANT "+what+" TO "+a+" WITH GRANT OPTION; SET LOCAL ROLE "+a+
			"; GRANT "+what+" TO "+d.pick(b, b+" WITH GRANT OPTION", "PUBLIC")+"; RESET ROLE; REVOKE USAGE ON SCHEMA "+schema+" FROM "+d.pick(a, b),
		"SET LOCAL ROLE "+a+"; GRANT "+what+" TO "+b,
		"GRANT "+a+" TO "+b+d.pick("", " WITH ADMIN OPTION"),
		"SET LOCAL ROLE "+d.pick(someRoles...)+"; GRANT "+a+" TO "+b,
		"REVOKE "+a+" FROM "+b,
		"ALTER ROLE "+a+" "+d.pick("NOINHERIT", "LOGIN", "CONNECTION LIMIT 9", "VALID UNTIL '2040-01-01'", "SET search_path = a, b"),
		"ALTER SCHEMA "+schema+" OWNER TO "+a,
		"ALTER DATABASE p "+d.pick("OWNER TO "+a, "SET work_mem = '3MB'", "CONNECTION LIMIT 7"),
		"ALTER DEFAULT PRIVILEGES FOR ROLE "+a+" IN SCHEMA "+schema+" GRANT ALL ON TABLES TO "+b,
	)
}

// expectations returns the expected result of has_*_privilege for every role, object and privilege, as SQL expressions.
// It is derived from the spec alone.
func expectations(c *spec.Cluster) (list []string) {
	db := c.Databases[0]
	var inherited func(name string) []string
	inherited = func(name string) []string {
		all := []string{name, spec.Public}
		for _, m := range c.Roles[slices.IndexFunc(c.Roles, func(r spec.Role) bool { return r.Name == name })].AllMemberships() {
			all = append(all, inherited(m.Name)...)
		}
		return all
	}
	for _, role := range someRoles {
		roles := inherited(role)
		for _, on := range targets {
			for _, schema := range db.Schemas {
				if on == spec.OnDatabase && slices.Contains(roles, db.Owner) || on == spec.OnSchema && slices.Contains(roles, schema.Owner) {
					continue // the privileges of owners are not managed
				}
				for _, privilege := range spec.Privileges(on, c.Postgres.Version) {
					for _, option := range []string{"", " with grant option"} {
						want := slices.ContainsFunc(db.Grants, func(g spec.Grant) bool {
							return slices.Contains(roles, g.Role) && g.On == on && (g.Schema == "" || g.Schema == schema.Name) &&
								(slices.Contains(g.Privileges, privilege) || slices.Contains(g.Privileges, "all")) && (option == "" || g.GrantOption)
						})
						for _, object := range objectsOf(on, schema.Name) {
							function := strings.Replace(keyword[on], "routine", "function", 1)
							list = append(list, fmt.Sprintf("has_%s_privilege('%s', '%s', '%s') = %t", function, role, object, privilege+option, want))
						}
					}
				}
			}
		}
	}
	return list
}

// After random manual changes, a random spec is applied exactly as planned, and the resulting privileges match it.
func TestRandomSpecsAndManualChanges(t *testing.T) {
	s := start(t, "log_statement = none")
	s.exec("", "CREATE DATABASE p")
	for _, schema := range someSchemas {
		s.exec("p", "CREATE SCHEMA "+schema+"; SET search_path = "+schema+`;
			CREATE TABLE t (); CREATE TABLE u (); CREATE VIEW v AS SELECT; CREATE SEQUENCE q;
			CREATE FUNCTION f(int) RETURNS int LANGUAGE sql AS 'SELECT 1'; CREATE PROCEDURE p() LANGUAGE sql AS 'SELECT'`)
	}
	rounds := uint64(15)
	if testenv.IsNightly() {
		rounds = 60
	}
	manual := s.session("p")
	for seed := range rounds {
		d, c := generator{rand.New(rand.NewPCG(seed, 34)), s.major}, s.spec
		var changes []string
		for range 20 {
			sql := d.manualChange()
			if _, err := manual.Exec(t.Context(), sql); err == nil {
				changes = append(changes, sql)
			}
		}
		if seed == 0 || !d.chance() { // otherwise only drift is reverted
			c = s.parse("")
			d.declare(c)
		}
		done := s.applyAsPlanned(c)
		var wrong []string
		cases := "NULL"
		for _, expression := range expectations(c) {
			cases += ", CASE WHEN NOT " + expression + " THEN $$" + expression + "$$ END"
		}
		if err := manual.QueryRow(t.Context(), "SELECT array_remove(ARRAY["+cases+"], NULL)").Scan(&wrong); err != nil || len(wrong) > 0 {
			t.Fatalf("seed %d: %v; unmet expectations: %q\nmanual: %q\n%s", seed, err, wrong, changes, done)
		}
	}
}
