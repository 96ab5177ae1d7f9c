package impact

import (
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/spec"
)

// identity is the part of a block that determines which SQL object it declares.
type identity struct{ name, renamedFrom, ensure string }

// sqlObjects pairs each block of after with the block that declared the same object before, under either name. A pair
// is marked as removed if its object is dropped. Removed blocks are omitted, because their objects stay as they are. A
// block that renames an undeclared object is paired with the result of bare, which is nil for kinds without renames.
func sqlObjects[T any](
	prefix string, before, after []T, identify func(T) identity, bare func(name string) T,
) (pairs []Pair[T]) {
	earlier := make(map[string]T, len(before))
	for _, block := range before {
		earlier[identify(block).name] = block
	}
	for _, is := range after {
		id := identify(is)
		was, isDeclared := earlier[id.name]
		switch {
		case identify(was).ensure == spec.Absent: // it has no clients
		case id.ensure == spec.Absent:
			pairs = append(pairs, Pair[T]{Object: prefix + id.name, Was: was, Removed: true})
		case isDeclared:
			pairs = append(pairs, Pair[T]{Object: prefix + id.name, Was: was, Is: is})
		case id.renamedFrom != "":
			was, isDeclared = earlier[id.renamedFrom]
			if !isDeclared {
				was = bare(id.renamedFrom)
			}
			pairs = append(pairs, Pair[T]{Object: prefix + id.name, Was: was, Is: is})
		}
	}
	return pairs
}

func roles(before, after *spec.Cluster) []Pair[spec.Role] {
	identify := func(r spec.Role) identity { return identity{r.Name, r.RenamedFrom, r.Ensure} }
	return sqlObjects("role ", before.Roles, after.Roles, identify, func(name string) spec.Role { return spec.Role{Name: name} })
}

func databases(before, after *spec.Cluster) []Pair[spec.Database] {
	identify := func(d spec.Database) identity { return identity{d.Name, d.RenamedFrom, d.Ensure} }
	bare := func(name string) spec.Database { return spec.Database{Name: name} }
	return sqlObjects("database ", before.Databases, after.Databases, identify, bare)
}

// inDatabases returns table.Pairs for a kind of block in the databases that are in both specs.
func inDatabases[T any](
	kind string, blocks func(spec.Database) []T, identify func(T) identity, bare func(name string) T,
) func(before, after *spec.Cluster) []Pair[T] {
	return func(before, after *spec.Cluster) (pairs []Pair[T]) {
		for _, db := range databases(before, after) {
			pairs = append(pairs, sqlObjects(kind+" "+db.Is.Name+".", blocks(db.Was), blocks(db.Is), identify, bare)...)
		}
		return pairs
	}
}

// lowersLimit reports whether a connection limit is set or lowered. Nil and negative values mean no limit.
func lowersLimit(was, is *int) bool {
	limits := func(limit *int) bool { return limit != nil && *limit >= 0 }
	return limits(is) && (!limits(was) || *is < *was)
}

// overwrites reports whether an attribute that is not managed while it is omitted gets another value.
func overwrites(was, is string) bool { return is != "" && is != was }

var roleRules = Table[spec.Role]{
	Pairs: roles,
	Rules: []Rule[spec.Role]{
		{Paths: "role.ensure", Impact: spec.ImpactDestroy, When: SetAbsent},
		{
			Paths: "role.ensure", Impact: spec.ImpactLockout, When: SetAbsent, AtLogin: true,
			Effect: func(c Change[spec.Role]) string { return "can lock out clients that log in as " + c.Object },
		},
		{
			Paths: "role.renamed_from", Impact: spec.ImpactLockout, When: "set", AtLogin: true,
			Effect: func(c Change[spec.Role]) string {
				return TextIf(c.Was.Name != c.Is.Name, "can lock out clients that log in as role %s", c.Was.Name)
			},
		},
		{
			Paths: "role.login", Impact: spec.ImpactLockout, When: "turned off", AtLogin: true,
			Effect: func(c Change[spec.Role]) string {
				return TextIf(c.Was.Login && !c.Is.Login, "can lock out clients that log in as role %s", c.Was.Name)
			},
		},
		{
			Paths: "role.password role.password_file", Impact: spec.ImpactLockout, When: "changed", AtLogin: true,
			Effect: func(c Change[spec.Role]) string {
				return TextIf(c.Was.Login && changesPassword(c.Was, c.Is),
					"can lock out clients that use the present password of %s", c.Object)
			},
		},
		{
			Paths: "role.valid_until", Impact: spec.ImpactLockout, When: "set, or moved to an earlier time", AtLogin: true,
			Effect: func(c Change[spec.Role]) string {
				was, wasErr := time.Parse(time.RFC3339, c.Was.ValidUntil)
				is, isErr := time.Parse(time.RFC3339, c.Is.ValidUntil)
				isEarlier := isErr == nil && (wasErr != nil || is.Before(was))
				return TextIf(c.Was.Login && isEarlier, "can lock out the clients of %s at %s", c.Object, c.Is.ValidUntil)
			},
		},
		{
			Paths: "role.connection_limit", Impact: spec.ImpactLockout, When: "set or lowered", AtLogin: true,
			Effect: func(c Change[spec.Role]) string {
				return TextIf(c.Was.Login && lowersLimit(c.Was.ConnectionLimit, c.Is.ConnectionLimit),
					"can lock out clients of %s, because it allows fewer connections", c.Object)
			},
		},
	},
	Harmless: "role.reassign_to",
}

// newRoleName returns the name that a role of the previous spec has in after.
func newRoleName(after *spec.Cluster, name string) string {
	for _, r := range after.Roles {
		if r.RenamedFrom == name {
			return r.Name
		}
	}
	return name
}

var databaseRules = Table[spec.Database]{
	Pairs: databases,
	Rules: []Rule[spec.Database]{
		{Paths: "database.ensure", Impact: spec.ImpactDestroy, When: SetAbsent},
		{
			Paths: "database.ensure", Impact: spec.ImpactLockout, When: SetAbsent, AtLogin: true,
			Effect: func(c Change[spec.Database]) string { return "can lock out clients that connect to " + c.Object },
		},
		{
			Paths: "database.renamed_from", Impact: spec.ImpactLockout, When: "set", AtLogin: true,
			Effect: func(c Change[spec.Database]) string {
				return TextIf(c.Was.Name != c.Is.Name, "can lock out clients that connect to database %s", c.Was.Name)
			},
		},
		{
			Paths: "database.owner", Impact: spec.ImpactLockout, When: "changed",
			Effect: func(c Change[spec.Database]) string { return changesOwner(c.After, c.Object, c.Was.Owner, c.Is.Owner) },
		},
		{
			Paths: "database.connection_limit", Impact: spec.ImpactLockout, When: "set or lowered", AtLogin: true,
			Effect: func(c Change[spec.Database]) string {
				return TextIf(lowersLimit(c.Was.ConnectionLimit, c.Is.ConnectionLimit),
					"can lock out clients of %s, because it allows fewer connections", c.Object)
			},
		},
	},
	Harmless: `database.encoding database.locale database.lc_collate database.lc_ctype database.icu_locale
		database.builtin_locale database.tablespace`,
}

// changesOwner returns the effect of giving an object the owner is. An owner that is only renamed loses nothing.
func changesOwner(after *spec.Cluster, object, was, is string) string {
	isRenamed := was != "" && newRoleName(after, was) == is
	return TextIf(overwrites(was, is) && !isRenamed, "takes %s away from its present owner", object)
}

var schemaRules = Table[spec.Schema]{
	Pairs: inDatabases("schema", func(d spec.Database) []spec.Schema { return d.Schemas },
		func(s spec.Schema) identity { return identity{s.Name, s.RenamedFrom, s.Ensure} },
		func(name string) spec.Schema { return spec.Schema{Name: name} }),
	Rules: []Rule[spec.Schema]{
		{Paths: "database.schema.ensure", Impact: spec.ImpactDestroy, When: SetAbsent},
		{
			Paths: "database.schema.ensure", Impact: spec.ImpactLockout, When: SetAbsent,
			Effect: func(c Change[spec.Schema]) string { return "breaks the queries that use " + c.Object },
		},
		{
			Paths: "database.schema.renamed_from", Impact: spec.ImpactLockout, When: "set",
			Effect: func(c Change[spec.Schema]) string {
				return TextIf(c.Was.Name != c.Is.Name, "breaks the queries that use the name %s for %s", c.Was.Name, c.Object)
			},
		},
		{
			Paths: "database.schema.owner", Impact: spec.ImpactLockout, When: "changed",
			Effect: func(c Change[spec.Schema]) string { return changesOwner(c.After, c.Object, c.Was.Owner, c.Is.Owner) },
		},
	},
}

var extensionRules = Table[spec.Extension]{
	Pairs: inDatabases("extension", func(d spec.Database) []spec.Extension { return d.Extensions },
		func(e spec.Extension) identity { return identity{name: e.Name, ensure: e.Ensure} }, nil),
	Rules: []Rule[spec.Extension]{
		{Paths: "database.extension.ensure", Impact: spec.ImpactDestroy, When: SetAbsent},
		{
			Paths: "database.extension.ensure", Impact: spec.ImpactLockout, When: SetAbsent,
			Effect: func(c Change[spec.Extension]) string { return "breaks the queries that use " + c.Object },
		},
		{Paths: "database.extension database.extension.preload", Impact: spec.ImpactInterrupt, When: "a library is preloaded"},
		{
			Paths: "database.extension.version", Impact: spec.ImpactDestroy, When: "changed",
			Effect: func(c Change[spec.Extension]) string {
				return TextIf(overwrites(c.Was.Version, c.Is.Version), "updates %s, which a revert may not undo", c.Object)
			},
		},
		{
			Paths: "database.extension.schema", Impact: spec.ImpactLockout, When: "changed",
			Effect: func(c Change[spec.Extension]) string {
				return TextIf(overwrites(c.Was.Schema, c.Is.Schema), "can break the queries that use %s in its present schema", c.Object)
			},
		},
	},
}

var publicationRules = Table[spec.Publication]{
	Pairs: inDatabases("publication", func(d spec.Database) []spec.Publication { return d.Publications },
		func(p spec.Publication) identity { return identity{name: p.Name, ensure: p.Ensure} }, nil),
	Rules: []Rule[spec.Publication]{
		{Paths: "database.publication.ensure", Impact: spec.ImpactDestroy, When: SetAbsent},
		{
			Paths: "database.publication.ensure", Impact: spec.ImpactLockout, When: SetAbsent,
			Effect: func(c Change[spec.Publication]) string { return "stops the subscribers of " + c.Object },
		},
		{
			Paths:  "database.publication.schemas database.publication.tables database.publication.publish",
			Impact: spec.ImpactLockout, When: "an item is removed",
			Effect: func(c Change[spec.Publication]) string {
				operations := func(p spec.Publication) []string {
					if len(p.Publish) == 0 {
						return spec.PublishedOperations()
					}
					return p.Publish
				}
				tables := slices.DeleteFunc(missing(c.Was.Tables, c.Is.Tables), func(table string) bool {
					schema, _, _ := strings.Cut(table, ".")
					return slices.Contains(c.Is.Schemas, schema)
				})
				lost := slices.Concat(missing(c.Was.Schemas, c.Is.Schemas), tables, missing(operations(c.Was), operations(c.Is)))
				return listIf(lost, "takes away from the subscribers of %s: %s", c.Object)
			},
		},
		{
			Paths:  "database.publication.via_partition_root database.publication.generated_columns",
			Impact: spec.ImpactLockout, When: "changed",
			Effect: func(c Change[spec.Publication]) string {
				changes := c.Was.ViaPartitionRoot != c.Is.ViaPartitionRoot || c.Was.GeneratedColumns != c.Is.GeneratedColumns
				return TextIf(changes, "can stop the subscribers of %s, which receive other tables or columns", c.Object)
			},
		},
	},
	Harmless: "database.publication.all_tables",
}
