// Package objects computes the SQL that makes a server's roles, databases and their contents match a spec.
//
// Each type of object is a [resource] in a separate file, with the queries that observe it and the comparison that
// yields statements. [Observe] runs the queries through the caller's [Reader], [Diff] is pure, and cmd/internal/catalog
// applies the statements of all types in the same way.
//
// Statements run as a superuser with search_path set to pg_catalog, and qualify and quote every name. Renames come
// last, so all other statements use the name that an object has when it is observed.
//
// An object is pending if its declaration has changed and has yet to be applied. A difference in any other object is
// drift, a manual change, which the drift policy may keep.
package objects

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// resource is one type of object.
type resource interface {
	// observe returns the queries that fill the resource's part of the catalog.
	observe(s *scope) []Query
	// diff adds the statements that turn the observed objects into the declared ones.
	diff(s *scope)
}

// The resources of the whole server, and of each database, in the order of their dependencies.
var (
	clusterResources  = []resource{roles{}, memberships{}, databases{}, slots{}}
	databaseResources = []resource{schemas{}, extensions{}, grants{}, publications{}, roleSettings{}}
)

// Query reads a part of the catalog.
type Query struct {
	SQL  string
	Args []any
	// Into points to a slice of structs. It receives the rows as JSON objects, whose keys are the column names.
	Into any
	// Volatile, if not nil, reports after the queries of a call have run whether the result depends on more than the
	// catalogs, such as on files. Such a result must not be cached.
	Volatile func() bool
}

// Reader runs queries in a database. An empty name stands for any database.
type Reader func(database string, queries []Query) error

// Catalog is the observed state of a server. It holds the names of all tables only for schemas with declared grants.
// Otherwise its size does not depend on the number of tables.
type Catalog struct {
	Server       []server // one row
	Roles        []role
	Memberships  []membership
	Dependencies []dependency
	Databases    []database
	Tablespaces  []struct{ Name string }
	Slots        []struct{ Name string }
	// Available has the control files of the extensions in declared databases that do not exist yet.
	Available []availableExtension
	// Contents has the declared databases that exist, by their observed name.
	Contents map[string]*contents
}

type server struct {
	// Superuser is the role that runs the statements.
	Superuser string
	// Preloaded is shared_preload_libraries.
	Preloaded string
	WALLevel  string
	// CronDatabase is cron.database_name, or empty.
	CronDatabase string
}

// contents is the observed state of one database.
type contents struct {
	// Error is why the database could not be observed.
	Error        string
	Schemas      []schema
	Extensions   []extension
	Available    []availableExtension
	Dependents   []dependents
	ACLs         []aclGroup
	DefaultACLs  []aclGroup
	Publications []publication
	Tables       []tableName // the existing tables that declared publications may refer to
	Unidentified []unidentifiedTable
	RoleSettings []roleSetting
	// Gate is the result of gateQuery.
	Gate []struct{ Name string }
}

// Observe reads the catalogs that Diff needs for a spec. It returns an error if the cluster-wide catalogs cannot be
// read. A database that cannot be read is not an error; Diff reports it.
func Observe(c *spec.Cluster, read Reader) (*Catalog, error) {
	catalog := &Catalog{Contents: map[string]*contents{}}
	s := &scope{differ: &differ{Input: Input{Spec: c, Catalog: catalog}}}
	queries := append(s.queries(clusterResources), Query{Into: &catalog.Server, SQL: `SELECT current_user AS superuser,
		current_setting('shared_preload_libraries') AS preloaded, current_setting('wal_level') AS wallevel,
		current_setting('cron.database_name', true) AS crondatabase`})
	if err := read("", queries); err != nil {
		return nil, err
	}
	for i := range catalog.Dependencies {
		// The error is ignored: if this database cannot be read, DROP OWNED fails there too.
		dep := &catalog.Dependencies[i]
		_ = read(dep.Database, append(dep.observeGrantees(), s.observeOwned(dep)))
	}
	var uncreated []spec.Extension
	for _, db := range c.Databases {
		found, exists := catalog.database(db)
		if !exists && db.Ensure != spec.Absent {
			uncreated = append(uncreated, db.Extensions...)
		}
		if !exists || db.Ensure == spec.Absent {
			continue
		}
		s.db, s.have = db, &contents{}
		catalog.Contents[found.Name] = s.have
		if err := read(found.Name, s.queries(databaseResources)); err != nil {
			*s.have = contents{Error: err.Error()}
		}
	}
	if len(uncreated) > 0 {
		// Their databases do not exist yet, so no extension counts as installed. The catalog is incomplete after an
		// error.
		return catalog, read("", []Query{observeAvailable(&catalog.Available, uncreated, "'{}'")})
	}
	return catalog, nil
}

func (s *scope) queries(resources []resource) (queries []Query) {
	for _, r := range resources {
		queries = append(queries, r.observe(s)...)
	}
	return queries
}

// Input is the argument of Diff.
type Input struct {
	// Spec is valid, and Catalog was observed for it.
	Spec    *spec.Cluster
	Catalog *Catalog
	// Pending has the paths of the objects whose declaration has yet to be applied; see spec.PendingObjects. A
	// difference in any other object is drift. Only pending objects are dropped.
	Pending []string
	// StalePasswords has the declared names of the roles that lack their declared password.
	StalePasswords map[string]bool
	// UnknownLocales has the locales from Catalog.NewLocales that the server's operating system lacks.
	UnknownLocales []string
}

// Phase orders statements. Privileges are granted before memberships are revoked, so a role that moves from one group
// to another never temporarily lacks a privilege that both groups have.
type Phase int

// The phases. Consecutive statements with the same phase and database form one transaction, unless the phase is Standalone.
const (
	PhaseRoles Phase = iota
	PhaseLockOut
	PhaseCreateDatabases
	PhaseContents
	PhaseRevokeMemberships
	PhaseDropDatabases
	PhaseDisown
	PhaseDropRoles
	PhaseRenames
	PhaseSlots
)

// Standalone reports whether each statement of the phase runs in a separate transaction.
func (p Phase) Standalone() bool {
	return p == PhaseCreateDatabases || p == PhaseDropDatabases || p == PhaseSlots
}

// Statement is one SQL statement of a plan.
type Statement struct {
	state.ObjectChange
	Phase Phase
	// PasswordOf is the declared name of a role if SQL ends with VerifierPlaceholder, which the executor replaces.
	PasswordOf string
	// RequireNoObjectsOf is the role of a DROP OWNED. The executor fails the transaction if that role owns an object in
	// the database. The role may have created the object after the catalog was observed.
	RequireNoObjectsOf string
	// UpdatesExtension is the extension of an ALTER EXTENSION UPDATE. The executor keeps the privileges on its objects,
	// which the update's script may create again.
	UpdatesExtension string
	// Trial, if not empty, is a statement that PostgreSQL rejects for the same invalid values as SQL, but that depends on
	// no other statement of the plan. It must be rolled back.
	Trial string
	// Destructive statements are preceded by a restore point.
	Destructive bool
	// LocksTables is set if the statement takes locks that block queries, so that clients queue behind it while it waits.
	LocksTables bool
	// Needs has the paths of the objects whose earlier statements must have succeeded, such as the grants that replace a
	// revoked membership. The failure of any other object does not postpone the statement.
	Needs []string

	// disinherits lists the roles that lose inherited privileges through the statement.
	disinherits []string
	// found and have are state.Drift.Found and state.Drift.Have for the object of a statement that reverts drift.
	found, have string
	// renames is set if the statement gives its object the declared name.
	renames bool
	// setsSearchPath is set if the statement applies a declared search_path, which may name a renamed schema.
	setsSearchPath bool
	// exclusive is nil unless the statement fails while its database is in use; see Plan.Hold.
	exclusive *exclusiveUse
}

// Plan is the result of Diff. Its messages are for operators.
type Plan struct {
	Statements []Statement
	// Conflicts are declarations that no statement can satisfy. Problems are blockers that may be temporary.
	Conflicts []state.ObjectConflict
	Problems  []string
	Warnings  []string
	// Held has the statements that Hold has removed, each with its remedy.
	Held []state.ObjectConflict
	// Unreadable has the paths of Input.Pending in databases that could not be observed.
	Unreadable []string
	// NotCompared has those of Problems that may hide a difference, such as a database that could not be observed.
	NotCompared []string
	// Kept is the drift that the drift policy leaves in place.
	Kept []state.Drift
	// Unfinished has the paths of Input.Pending for which work remains.
	Unfinished []string
	// Undeclared has the paths of objects that exist without a block, in the server and in declared databases.
	Undeclared []string

	// withheld has the statements that Hold has removed only because another rename is held.
	withheld []Statement
	// differ has the input of Diff, for Logins.
	differ *differ
}

// Diff returns the plan that makes the catalog match the spec. It does not modify its input.
func Diff(in Input) Plan {
	d := &differ{Input: in, pending: map[string]bool{}, unfinished: map[string]bool{}, oldRoles: renamedRoles(in)}
	d.gains, d.memberOf = map[string][]string{}, map[string][]string{}
	for _, path := range in.Pending {
		d.pending[path] = true
	}
	for _, r := range clusterResources {
		r.diff(&scope{differ: d})
	}
	slices.SortStableFunc(d.plan.Statements, func(a, b Statement) int { return cmp.Compare(a.Phase, b.Phase) })
	for _, path := range in.Pending {
		if d.unfinished[path] {
			d.plan.Unfinished = append(d.plan.Unfinished, path)
		}
	}
	d.reportObstacles()
	d.addNeeds()
	d.addFound(d.plan.Statements, d.kept)
	d.plan.Kept = ManualChanges(d.kept)
	d.plan.differ = d
	return d.plan
}

// Runnable returns the statements that do not wait for a restart.
func (p Plan) Runnable() []Statement {
	return slices.DeleteFunc(slices.Clone(p.Statements), func(s Statement) bool { return s.AfterRestart })
}

// FullReport returns the plan for an operator, with the exact text of every statement. Only a plan that would not fit
// into a response between nodes, at more than 6 MB, is shortened as by ShortReport.
func (p Plan) FullReport() state.ObjectReport {
	const (
		maxBytes     = 6 << 20
		maxShortened = 2000 // statements
		overhead     = 100  // bytes per statement
	)
	r := p.ShortReport(0)
	r.Omitted = 0
	size := 0
	for _, s := range p.Statements {
		r.Changes = append(r.Changes, s.ObjectChange)
		size += len(s.SQL) + overhead
	}
	if size > maxBytes {
		r = p.ShortReport(maxShortened)
	}
	r.Undeclared = p.Undeclared
	r.Warnings = slices.Concat(r.Warnings, p.inUseWarnings())
	return r
}

// ShortReport returns the plan for an agent's periodic report. It has at most limit statements, each shortened to about
// a thousand bytes and limit details.
func (p Plan) ShortReport(limit int) state.ObjectReport {
	const maxSQL = 1000
	r := state.ObjectReport{
		Conflicts: p.Conflicts, Problems: p.Problems, Warnings: p.Warnings, Unfinished: p.Unfinished, Held: p.Held,
		Omitted: max(len(p.Statements)-limit, 0),
	}
	for _, s := range p.Statements[:len(p.Statements)-r.Omitted] {
		if extra := len(s.SQL) - maxSQL; extra > 0 {
			s.SQL = strings.ToValidUTF8(fmt.Sprintf("%s /* %d more bytes */ %s", s.SQL[:maxSQL-200], extra, s.SQL[len(s.SQL)-200:]), "")
		}
		if extra := len(s.Details) - limit; extra > 0 {
			s.Details = append(s.Details[:limit:limit], fmt.Sprintf("and %d more", extra))
		}
		r.Changes = append(r.Changes, s.ObjectChange)
	}
	return r
}

// ManualChanges returns the drift that the statements revert, with one entry for each object. An entry has the first few
// statements, each shortened, so that its size does not depend on the number of tables.
func ManualChanges(statements []Statement) (drift []state.Drift) {
	const maxStatements = 5
	var paths []string
	byPath := map[string][]Statement{}
	for _, s := range statements {
		if !s.Drift {
			continue
		}
		if byPath[s.Path] == nil {
			paths = append(paths, s.Path)
		}
		byPath[s.Path] = append(byPath[s.Path], s)
	}
	for _, path := range paths {
		report := Plan{Statements: byPath[path]}.ShortReport(maxStatements)
		var sql []string
		for _, c := range report.Changes {
			sql = append(sql, c.SQL)
		}
		if report.Omitted > 0 {
			sql = append(sql, "/* "+state.Count(report.Omitted, "further statement")+" */")
		}
		first := byPath[path][0]
		drift = append(drift, state.Drift{
			Path: path, Where: state.InSQL, Name: path,
			Have: cmp.Or(first.have, "changed"), Want: strings.Join(sql, "; "), Found: first.found,
		})
	}
	return drift
}

// differ holds the state of one call of Diff.
type differ struct {
	Input
	plan                Plan
	pending, unfinished map[string]bool
	// kept has the statements that the drift policy withholds.
	kept []Statement
	// obstacles prevent the change of an object, but the statements for other objects may remove them.
	obstacles []state.ObjectConflict
	// oldRoles has the observed names of the roles that are yet to be renamed, by their declared name.
	oldRoles map[string]string
	// gains maps each role to the paths of the pending objects that give it privileges. memberOf maps each role to its
	// observed and declared memberships. Both use observed role names.
	gains, memberOf map[string][]string
}

// scope is the server or, if db is set, one database.
type scope struct {
	*differ
	db spec.Database
	// name is the observed name of db, and owner its owner after the plan.
	name, owner string
	have        *contents
	// schemas has the schemas that exist after the plan's statements so far, by their declared name. It is filled by the
	// resource schemas.
	schemas map[string]schema
	// last are the statements that end the database's transaction.
	last []Statement
}

func (d *differ) major() int     { return d.Spec.Postgres.Version }
func (d *differ) server() server { return d.Catalog.Server[0] }

// role returns the observed name of a declared role.
func (d *differ) role(name string) string { return cmp.Or(d.oldRoles[name], name) }

// statement returns a statement for the scope's database.
func (s *scope) statement(phase Phase, path, format string, args ...any) Statement {
	return Statement{Phase: phase, ObjectChange: state.ObjectChange{
		Path: path, Database: s.name, SQL: fmt.Sprintf(format, args...), Drift: !s.pending[path],
	}}
}

// admit reports whether a statement belongs in the plan. If the drift policy keeps the manual change that the statement
// would revert, admit records that drift instead.
func (d *differ) admit(s Statement) bool {
	if s.Drift && d.Spec.Drift.Keeps(s.Path, d.major()) {
		d.kept = append(d.kept, s)
		return false
	}
	d.unfinished[s.Path] = true
	return true
}

// add adds a statement, and reports whether the drift policy admits it.
func (d *differ) add(s Statement) bool {
	admitted := d.admit(s)
	if admitted {
		d.plan.Statements = append(d.plan.Statements, s)
	}
	return admitted
}

// emit adds a statement. It returns false if the drift policy keeps the change that the statement would revert.
func (s *scope) emit(phase Phase, path, format string, args ...any) bool {
	return s.add(s.statement(phase, path, format, args...))
}

// addLast adds a statement to the end of the database's transaction. Such statements run in reverse order of addition.
func (s *scope) addLast(statement Statement) {
	if s.admit(statement) {
		s.last = slices.Insert(s.last, 0, statement)
	}
}

// mayDrop reports whether an existing object that is declared absent may be dropped. An object that reappears after the
// approved drop, manually or by a restore, is not dropped again.
func (d *differ) mayDrop(path string) bool {
	if !d.pending[path] {
		d.warn(`%s is declared absent but exists; to drop it, remove its block, apply, and declare it absent again`, path)
	}
	return d.pending[path]
}

// warnOfNoRename warns that an object is created because its previous name does not exist either. It does nothing if
// previous is empty.
func (d *differ) warnOfNoRename(path, previous string) {
	if previous != "" {
		d.warn("%s is created, because renamed_from names %q, which does not exist", path, previous)
	}
}

// checkRename reports an object that cannot be renamed because both of its names exist. That is a conflict only if the
// block has changed, because the previous name may have been reused since the rename.
func checkRename[T named](d *differ, path string, objects []T, name, previous string) {
	if previous == "" {
		return
	}
	_, hasName := find(objects, name, "")
	if _, hasPrevious := find(objects, previous, ""); !hasName || !hasPrevious {
		return
	}
	const text = "%q cannot be renamed, because %q exists too; rename or drop one of them with SQL, or remove renamed_from"
	if d.pending[path] {
		d.conflict(path, text, previous, name)
	} else {
		d.warn("%s: "+text, path, previous, name)
	}
}

func destructive(s Statement, details ...string) Statement {
	s.Destructive, s.Details = true, details
	return s
}

func (d *differ) warn(format string, args ...any) {
	d.plan.Warnings = append(d.plan.Warnings, fmt.Sprintf(format, args...))
}

func (d *differ) problem(path, format string, args ...any) {
	d.unfinished[path] = true
	d.plan.Problems = append(d.plan.Problems, path+": "+fmt.Sprintf(format, args...))
}

// obstacle records why an object cannot be changed in the present state of the catalog.
func (d *differ) obstacle(path, format string, args ...any) {
	d.unfinished[path] = true
	d.obstacles = append(d.obstacles, state.ObjectConflict{Path: path, Text: fmt.Sprintf(format, args...)})
}

// reportObstacles reports each obstacle as a problem or, if no statement is left that could remove it, as a conflict.
func (d *differ) reportObstacles() {
	if len(d.plan.Statements)+len(d.plan.Unreadable) == 0 {
		d.plan.Conflicts = append(d.plan.Conflicts, d.obstacles...)
		return
	}
	for _, o := range d.obstacles {
		d.problem(o.Path, "%s", o.Text)
	}
}

func (d *differ) conflict(path, format string, args ...any) {
	d.plan.Conflicts = append(d.plan.Conflicts, state.ObjectConflict{Path: path, Text: fmt.Sprintf(format, args...)})
}

// named is an observed object.
type named interface{ objectName() string }

// find returns the object with a name or, failing that, with the previous name, which may be empty.
func find[T named](objects []T, name, previous string) (found T, ok bool) {
	for _, want := range []string{name, previous} {
		if i := slices.IndexFunc(objects, func(o T) bool { return o.objectName() == want }); i >= 0 {
			return objects[i], true
		}
	}
	return found, false
}

// listUndeclared records the objects whose name is not known.
func listUndeclared[T named](d *differ, objects []T, known map[string]bool, path func(name string) string) {
	for _, o := range objects {
		if !known[o.objectName()] {
			d.plan.Undeclared = append(d.plan.Undeclared, path(o.objectName()))
		}
	}
}

// ident quotes an identifier.
func ident(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// literal quotes a string, for any value of standard_conforming_strings.
func literal(text string) string {
	text = strings.ReplaceAll(text, "'", "''")
	if strings.Contains(text, `\`) {
		return "E'" + strings.ReplaceAll(text, `\`, `\\`) + "'"
	}
	return "'" + text + "'"
}

// valueOr returns *p, or a default for nil.
func valueOr[T any](p *T, byDefault T) T {
	if p == nil {
		return byDefault
	}
	return *p
}
