package catalog_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
	"github.com/ramhq/ram/reconcile/review/routine"
	"github.com/ramhq/ram/reconcile/source/approval"
	"github.com/ramhq/ram/reconcile/source/gitsync"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// choices describes a spec by the index of the chosen variant at each place that has several.
type choices map[string]int

// variants gives the number of variants at each place. Variant 0 declares the least.
var variants = map[string]int{
	"rename role": 2, "rename database": 2, "rename schema": 2, "drop role": 2, "drop schema": 2, "drop extension": 2,
	"attributes": 3, "password": 2, "membership": 2, "new role": 2, "database owner": 3, "database parameters": 2,
	"new schema": 2, "schema owner": 3, "new extension": 2, "grant": 4, "publication": 3, "named grant": 3, "role settings": 3,
}

func (c choices) blocks() string {
	pick := func(place string, list ...string) string { return list[c[place]] }
	const absent = `ensure = "absent"`
	app, db := pick("rename role", "app", "service"), pick("rename database", "orders", "shop")
	sales := pick("rename schema", "sales", "retail")
	owners := []string{"", `owner = "o1"`, `owner = "o2"`}
	onTables := func(role, more, privileges string) string {
		return fmt.Sprintf("grant {\nrole = %q\non = \"tables\"\nschema = %q\n%s\nprivileges = [%s]\n}", role, sales, more, privileges)
	}
	const whole, named = "no_defaults = true", `objects = ["t"]`
	return role("o1") + role("o2") + role("spare", pick("drop role", "", absent)) + pick("new role", "", role("extra", "login = true")) +
		role(app, pick("rename role", "", `renamed_from = "app"`), pick("password", "", `password_file = "/1"`),
			pick("attributes", "", "createdb = true", `parameters = { work_mem = "8MB" }`), pick("membership", "", `member_of = ["o1"]`)) +
		database(db, pick("rename database", "", `renamed_from = "orders"`), pick("database owner", owners...),
			pick("database parameters", "", `parameters = { jit = "off" }`),
			fmt.Sprintf("schema %q {\n%s\n%s\n}", sales, pick("rename schema", "", `renamed_from = "sales"`), pick("schema owner", owners...)),
			`schema "old" { `+pick("drop schema", "", absent)+` }`, pick("new schema", "", `schema "extra" {}`),
			`extension "tcn" { `+pick("drop extension", "", absent)+` }`, pick("new extension", "", `extension "tsm_system_rows" {}`),
			pick("grant", "", onTables(app, whole, ""), onTables(app, whole, `"select"`), onTables(app, whole, `"all"`)),
			pick("named grant", "", onTables(app, named, ""), onTables(app, named, `"insert"`)),
			pick("role settings", "", `role_settings "o1" {}`, `role_settings "o1" { parameters = { jit = "off" } }`),
			pick("publication", "", `publication "p" {}`, `publication "p" { tables = ["`+sales+`.t"] }`))
}

// randomPair returns two specs that differ in several places. Changes that hold a revert are rare, so that most of the
// reverts are applied.
func randomPair(random *rand.Rand, places []string) (first, second choices) {
	first, second = choices{}, choices{}
	for _, place := range places {
		if n := variants[place]; n > 2 {
			first[place], second[place] = 1+random.IntN(n-1), random.IntN(n)
		} else if random.IntN(20) == 0 {
			second[place] = 1
		}
	}
	return first, second
}

// snapshot lists the objects of the server and of one database. It has their OIDs, so a replaced object differs.
const snapshot = `SELECT array_agg(line ORDER BY line) FROM (
	SELECT concat_ws(' ', oid, rolname, rolcanlogin, rolcreatedb, rolpassword) FROM pg_authid
	UNION ALL SELECT concat_ws(' ', 'member', roleid, member) FROM pg_auth_members
	UNION ALL SELECT concat_ws(' ', 'setting', setdatabase, setrole, setconfig) FROM pg_db_role_setting
	UNION ALL SELECT concat_ws(' ', oid, datname, datdba) FROM pg_database
	UNION ALL SELECT concat_ws(' ', oid, nspname, nspowner) FROM pg_namespace
	UNION ALL SELECT concat_ws(' ', oid, extname) FROM pg_extension
	UNION ALL SELECT concat_ws(' ', oid, pubname, ARRAY(SELECT prrelid FROM pg_publication_rel WHERE prpubid = p.oid))
		FROM pg_publication p
	UNION ALL SELECT concat_ws(' ', relname, grantee, privilege_type) FROM pg_class, aclexplode(relacl)
		WHERE relname IN ('t', 'u') AND grantee <> relowner) lines(line)`

// After a random commit, its revert restores every object, or is held or rejected. Each kind of change occurs alone
// once, and then in random combinations.
func TestARevertRestoresTheObjectsOrWaits(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	s := start(t, "log_statement = none")
	places := slices.Sorted(maps.Keys(variants))
	restored := 0
	for seed := range len(places) + 12 {
		first, second := randomPair(rand.New(rand.NewPCG(uint64(seed), 46)), places)
		if seed < len(places) {
			first[places[seed]] = 0
			second = maps.Clone(first)
			second[places[seed]] = variants[places[seed]] - 1
		}
		s.part(fmt.Sprint(seed), func(t *testing.T, s *server) {
			t.Log(first, second)
			if revertIsApplied(t, s, s.parse(first.blocks()), s.parse(second.blocks())) {
				restored++
			}
		})
	}
	if restored < 5 {
		t.Errorf("only %d reverts were applied", restored)
	}
}

// revertIsApplied applies two specs to an empty server, and commits the first one again. If a cluster would apply that
// commit, it does so, and checks that the objects are restored.
func revertIsApplied(t *testing.T, s *server, first, second *spec.Cluster) bool {
	s.exec("", "DROP DATABASE IF EXISTS orders WITH (FORCE)")
	s.exec("", "DROP DATABASE IF EXISTS shop WITH (FORCE)")
	s.exec("", "DROP ROLE IF EXISTS app, service, o1, o2, spare, extra")
	observe := func() (lines []string) {
		conn := s.session("orders")
		defer conn.Close(t.Context())
		if err := conn.QueryRow(t.Context(), snapshot).Scan(&lines); err != nil {
			t.Fatal(err)
		}
		return lines
	}
	s.apply(first)
	s.exec("orders", "CREATE TABLE sales.t (); CREATE TABLE sales.u ()")
	s.apply(first)
	before := observe()
	s.apply(second)

	w := reconciletest.ConvergedWorld(t, "a")
	commit := func(objects *spec.Cluster) *spec.Cluster {
		c := *w.Record.Spec
		c.Roles, c.Databases, c.Source = objects.Roles, objects.Databases, new(spec.NewSource())
		return &c
	}
	rec := w.Record
	for _, c := range []*spec.Cluster{first, second} {
		rec = reconciletest.Apply(t, rec, state.Command{AcceptSpec: &state.AcceptSpec{Spec: commit(c), Base: rec.Revision}})
	}
	rec.PendingObjects, rec.Source.Override = nil, nil
	plan := func(c *spec.Cluster) planner.Plan { return planner.Diff(c, rec, w.Observed()) }
	inAnyStage := func(c *spec.Cluster, _ approval.Stage) planner.Plan { return plan(c) }
	update := gitsync.Decide(rec, gitsync.Candidate{Commit: state.Commit{ID: "1"}, Spec: commit(first)}, inAnyStage, time.Time{})
	// A revert that is not routine needs an approval like any other commit, but must then restore the objects too.
	isDeclared := func(effect string) bool {
		isEffect := slices.ContainsFunc(plan(commit(first)).Effects, func(e planner.Effect) bool { return e.Text == effect })
		return isEffect || slices.Contains(routine.Exceptions(rec.Spec, commit(first), routine.Facts{}).Texts(), effect)
	}
	held := update.Source.Unapproved
	onlyDeclaredEffects := len(held) > 0 && len(slices.DeleteFunc(slices.Clone(held), isDeclared)) == 0
	if update.Accept == nil && !onlyDeclaredEffects {
		if update.Source.Rejection == "" && len(update.Source.Unapproved) == 0 {
			t.Errorf("the revert is not applied, without a reason: %+v", update.Source)
		}
		t.Log(update.Source.Rejection, update.Source.Unapproved)
		return false
	}
	s.apply(first)
	if diff := cmp.Diff(before, observe()); diff != "" {
		t.Errorf("the revert has not restored the objects (-before +after):\n%s", diff)
	}
	return true
}
