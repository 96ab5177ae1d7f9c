package objects

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/spec"
)

type publications struct{}

type publication struct {
	Name                        string
	AllTables, ViaPartitionRoot bool
	GeneratedColumns            bool
	// Publish is in the order of spec.PublishedOperations.
	Publish []string
	Schemas []string
	Tables  []tableName
	// Filtered has the qualified names of the tables with a row filter or a column list.
	Filtered []string
}

func (p publication) objectName() string { return p.Name }

type tableName struct{ Schema, Name string }

// unidentifiedTable is a table without a replica identity. PostgreSQL rejects its updates and deletes while a
// publication has them.
type unidentifiedTable struct {
	Schema, Name string
	// Ancestors are the partitioned tables through which a publication can include it.
	Ancestors []tableName
}

// unidentifiedQuery selects the tables that can be published. 16384 is FirstNormalObjectId. A deferrable key is no
// replica identity.
//
// See https://www.postgresql.org/docs/current/logical-replication-publication.html.
const unidentifiedQuery = `SELECT nspname AS schema, relname AS name,
		(SELECT json_agg(json_build_object('schema', an.nspname, 'name', a.relname)) FROM pg_partition_ancestors(c.oid)
			JOIN pg_class a ON a.oid = relid JOIN pg_namespace an ON an.oid = a.relnamespace WHERE relid <> c.oid) AS ancestors
	FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
	WHERE relkind = 'r' AND relpersistence = 'p' AND c.oid >= 16384 AND nspname <> 'information_schema'
		AND relreplident <> 'f' AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
			AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident))
	ORDER BY 1, 2`

func (publications) observe(s *scope) []Query {
	schemas, filtered := "NULL", "NULL"
	if s.major() >= 15 {
		filtered = `ARRAY(SELECT prrelid::regclass::text FROM pg_publication_rel
			WHERE prpubid = p.oid AND (prqual IS NOT NULL OR prattrs IS NOT NULL) ORDER BY 1)`
		schemas = `ARRAY(SELECT nspname FROM pg_publication_namespace JOIN pg_namespace n ON n.oid = pnnspid WHERE pnpubid = p.oid ORDER BY 1)`
	}
	names := []string{}
	for _, p := range s.db.Publications {
		for _, table := range p.Tables {
			_, name, _ := strings.Cut(table, ".")
			names = append(names, name)
		}
	}
	const tables = `SELECT nspname AS schema, relname AS name FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE `
	queries := []Query{{
		Into: &s.have.Publications, SQL: `SELECT pubname AS name, puballtables AS alltables, pubviaroot AS viapartitionroot,
			to_jsonb(p) @> '{"pubgencols": "s"}' AS generatedcolumns,
			array_remove(ARRAY[CASE WHEN pubinsert THEN 'insert' END, CASE WHEN pubupdate THEN 'update' END,
				CASE WHEN pubdelete THEN 'delete' END, CASE WHEN pubtruncate THEN 'truncate' END], NULL) AS publish,
			` + schemas + ` AS schemas, ` + filtered + ` AS filtered,
			(SELECT json_agg(t) FROM (` + tables + `c.oid IN (SELECT prrelid FROM pg_publication_rel
				WHERE prpubid = p.oid AND NOT puballtables) ORDER BY 1, 2) t) AS tables
		FROM pg_publication p ORDER BY 1`,
	}, {Into: &s.have.Tables, Args: []any{names}, SQL: tables + `relname = ANY($1::text[]::name[]) AND relkind IN ('r', 'p')`}}
	if len(s.db.Publications) == 0 {
		return queries
	}
	return append(queries, Query{Into: &s.have.Unidentified, SQL: unidentifiedQuery})
}

// diff creates, changes and drops the declared publications. mayDrop permits only the drop that was approved with the
// revision which declared the publication absent.
func (publications) diff(s *scope) {
	known := map[string]bool{}
	for _, want := range s.db.Publications {
		path := s.db.Path("publication", want.Name)
		have, exists := find(s.have.Publications, want.Name, "")
		known[want.Name] = true
		switch {
		case want.Ensure == spec.Absent:
			if exists && s.mayDrop(path) {
				drop := s.statement(PhaseContents, path, "DROP PUBLICATION %s", ident(want.Name))
				s.addLast(destructive(drop, "its subscribers stop receiving changes"))
			}
		case exists && have.AllTables != want.AllTables:
			s.conflict(path, "all_tables is %t and cannot change; declare a publication with another name", have.AllTables)
		default:
			resolved := s.resolve(path, want)
			s.warnOfUnidentified(path, resolved, have)
			s.diffPublication(path, resolved, have, exists)
		}
	}
	listUndeclared(s.differ, s.have.Publications, known, func(name string) string { return s.db.Path("publication", name) })
}

// resolve returns a declared publication with observed names, and without the tables that do not exist.
func (s *scope) resolve(path string, want spec.Publication) publication {
	p := publication{Name: want.Name, AllTables: want.AllTables, ViaPartitionRoot: want.ViaPartitionRoot}
	p.GeneratedColumns = want.GeneratedColumns
	p.Publish = slices.DeleteFunc(spec.PublishedOperations(), func(op string) bool {
		return len(want.Publish) > 0 && !slices.Contains(want.Publish, op)
	})
	for _, name := range want.Schemas {
		p.Schemas = append(p.Schemas, s.schema(name))
	}
	for _, qualified := range want.Tables {
		schema, name, _ := strings.Cut(qualified, ".")
		if table := (tableName{s.schema(schema), name}); slices.Contains(s.have.Tables, table) {
			p.Tables = append(p.Tables, table)
		} else {
			s.warn("%s: table %s does not exist, and is added when it does", path, qualified)
		}
	}
	return p
}

// needsIdentity reports whether the publication has the updates or deletes of a table.
func (p publication) needsIdentity(t unidentifiedTable) bool {
	if !slices.Contains(p.Publish, "update") && !slices.Contains(p.Publish, "delete") {
		return false
	}
	includes := func(table tableName) bool {
		return p.AllTables || slices.Contains(p.Schemas, table.Schema) || slices.Contains(p.Tables, table)
	}
	return includes(tableName{t.Schema, t.Name}) || slices.ContainsFunc(t.Ancestors, includes)
}

// warnOfUnidentified names the tables whose updates or deletes begin to fail with a change of a publication.
func (s *scope) warnOfUnidentified(path string, want, have publication) {
	var names []string
	for _, t := range s.have.Unidentified {
		if want.needsIdentity(t) && !have.needsIdentity(t) {
			names = append(names, t.Schema+"."+t.Name)
		}
	}
	if len(names) > 0 {
		s.warn("%s: PostgreSQL will reject the updates and deletes of published tables without a replica identity: %s; "+
			"give each a primary key first", path, someOf(names))
	}
}

// members returns the schemas and tables as ALTER PUBLICATION names them.
func (p publication) members() (members []string) {
	for _, name := range p.Schemas {
		members = append(members, "TABLES IN SCHEMA "+ident(name))
	}
	for _, t := range p.Tables {
		members = append(members, "TABLE ONLY "+ident(t.Schema)+"."+ident(t.Name))
	}
	slices.Sort(members)
	return slices.Compact(members)
}

// diffPublication adds and drops members individually, because ALTER PUBLICATION SET would discard the row filters and
// column lists of the unchanged members.
func (s *scope) diffPublication(path string, want, have publication, exists bool) {
	name := ident(want.Name)
	options := fmt.Sprintf("(publish = %s, publish_via_partition_root = %t)",
		literal(strings.Join(want.Publish, ", ")), want.ViaPartitionRoot)
	switch {
	case !exists && want.AllTables:
		s.emit(PhaseContents, path, "CREATE PUBLICATION %s FOR ALL TABLES WITH %s", name, options)
	case !exists:
		s.emit(PhaseContents, path, "CREATE PUBLICATION %s WITH %s", name, options)
	case !slices.Equal(want.Publish, have.Publish) || want.ViaPartitionRoot != have.ViaPartitionRoot:
		s.emit(PhaseContents, path, "ALTER PUBLICATION %s SET %s", name, options)
	}
	if want.GeneratedColumns != have.GeneratedColumns { // only then, because older versions lack the option
		columns := "none"
		if want.GeneratedColumns {
			columns = "stored"
		}
		s.emit(PhaseContents, path, "ALTER PUBLICATION %s SET (publish_generated_columns = %s)", name, columns)
	}
	wanted, present := want.members(), have.members()
	for _, member := range present {
		if _, found := slices.BinarySearch(wanted, member); !found {
			s.emit(PhaseContents, path, "ALTER PUBLICATION %s DROP %s", name, member)
		}
	}
	for _, member := range wanted {
		if _, found := slices.BinarySearch(present, member); !found {
			s.emit(PhaseContents, path, "ALTER PUBLICATION %s ADD %s", name, member)
		}
	}
}
