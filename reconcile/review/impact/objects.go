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
) (pairs []pair[T]) {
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
			pairs = append(pairs, pair[T]{object: prefix + id.name, was: was, removed: true})
		case isDeclared:
			pairs = append(pairs, pair[T]{object: prefix + id.name, was: was, is: is})
		case id.renamedFrom != "":
			was, isDeclared = earlier[id.renamedFrom]
			if !isDeclared {
				was = bare(id.renamedFrom)
			}
			pairs = append(pairs, pair[T]{object: prefix + id.name, was: was, is: is})
		}
	}
	return pairs
}

func roles(before, after *spec.Cluster) []pair[spec.Role] {
	identify := func(r spec.Role) identity { return identity{r.Name, r.RenamedFrom, r.Ensure} }
	return sqlObjects("role ", before.Roles, after.Roles, identify, func(name string) spec.Role { return spec.Role{Name: name} })
}

func databases(before, after *spec.Cluster) []pair[spec.Database] {
	identify := func(d spec.Database) identity { return identity{d.Name, d.RenamedFrom, d.Ensure} }
	bare := func(name string) spec.Database { return spec.Database{Name: name} }
	return sqlObjects("database ", before.Databases, after.Databases, identify, bare)
}

// inDatabases returns table.pairs for a kind of block in the databases that are in both specs.
func inDatabases[T any](
	kind string, blocks func(spec.Database) []T, identify func(T) identity, bare func(name string) T,
) func(before, after *spec.Cluster) []pair[T] {
	return func(before, after *spec.Cluster) (pairs []pair[T]) {
		for _, db := range databases(before, after) {
			pairs = append(pairs, sqlObjects(kind+" "+db.is.Name+".", blocks(db.was), blocks(db.is), identify, bare)...)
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

var roleRules = table[spec.Role]{
	pairs: roles,
	rules: []rule[spec.Role]{
		{paths: "role.ensure", impact: spec.ImpactDestroy, when: setAbsent},
		{
			paths: "role.ensure", impact: spec.ImpactLockout, when: setAbsent, atLogin: true,
			effect: func(c change[spec.Role]) string { return "can lock out clients that log in as " + c.object },
		},
		{
			paths: "role.renamed_from", impact: spec.ImpactLockout, when: "set", atLogin: true,
			effect: func(c change[spec.Role]) string {
				return textIf(c.was.Name != c.is.Name, "can lock out clients that log in as role %s", c.was.Name)
			},
		},
		{
			paths: "role.login", impact: spec.ImpactLockout, when: "turned off", atLogin: true,
			effect: func(c change[spec.Role]) string {
				return textIf(c.was.Login && !c.is.Login, "can lock out clients that log in as role %s", c.was.Name)
			},
		},
		{
			paths: "role.password role.password_file", impact: spec.ImpactLockout, when: "changed", atLogin: true,
			effect: func(c change[spec.Role]) string {
				return textIf(c.was.Login && changesPassword(c.was, c.is),
					"can lock out clients that use the present password of %s", c.object)
			},
		},
		{
			paths: "role.valid_until", impact: spec.ImpactLockout, when: "set, or moved to an earlier time", atLogin: true,
			effect: func(c change[spec.Role]) string {
				was, wasErr := time.Parse(time.RFC3339, c.was.ValidUntil)
				is, isErr := time.Parse(time.RFC3339, c.is.ValidUntil)
				isEarlier := isErr == nil && (wasErr != nil || is.Before(was))
				return textIf(c.was.Login && isEarlier, "can lock out the clients of %s at %s", c.object, c.is.ValidUntil)
			},
		},
		{
			paths: "role.connection_limit", impact: spec.ImpactLockout, when: "set or lowered", atLogin: true,
			effect: func(c change[spec.Role]) string {
				return textIf(c.was.Login && lowersLimit(c.was.ConnectionLimit, c.is.ConnectionLimit),
					"can lock out clients of %s, because it allows fewer connections", c.object)
			},
		},
	},
	harmless: "role.reassign_to",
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

var databaseRules = table[spec.Database]{
	pairs: databases,
	rules: []rule[spec.Database]{
		{paths: "database.ensure", impact: spec.ImpactDestroy, when: setAbsent},
		{
			paths: "database.ensure", impact: spec.ImpactLockout, when: setAbsent, atLogin: true,
			effect: func(c change[spec.Database]) string { return "can lock out clients that connect to " + c.object },
		},
		{
			paths: "database.renamed_from", impact: spec.ImpactLockout, when: "set", atLogin: true,
			effect: func(c change[spec.Database]) string {
				return textIf(c.was.Name != c.is.Name, "can lock out clients that connect to database %s", c.was.Name)
			},
		},
		{
			paths: "database.owner", impact: spec.ImpactLockout, when: "changed",
			effect: func(c change[spec.Database]) string { return changesOwner(c.after, c.object, c.was.Owner, c.is.Owner) },
		},
		{
			paths: "database.connection_limit", impact: spec.ImpactLockout, when: "set or lowered", atLogin: true,
			effect: func(c change[spec.Database]) string {
				return textIf(lowersLimit(c.was.ConnectionLimit, c.is.ConnectionLimit),
					"can lock out clients of %s, because it allows fewer connections", c.object)
			},
		},
	},
	harmless: `database.encoding database.locale database.lc_collate database.lc_ctype database.icu_locale
		database.builtin_locale database.tablespace`,
}

// changesOwner returns the effect of giving an object the owner is. An owner that is only renamed loses nothing.
func changesOwner(after *spec.Cluster, object, was, is string) string {
	isRenamed := was != "" && newRoleName(after, was) == is
	return textIf(overwrites(was, is) && !isRenamed, "takes %s away from its present owner", object)
}

var schemaRules = table[spec.Schema]{
	pairs: inDatabases("schema", func(d spec.Database) []spec.Schema { return d.Schemas },
		func(s spec.Schema) identity { return identity{s.Name, s.RenamedFrom, s.Ensure} },
		func(name string) spec.Schema { return spec.Schema{Name: name} }),
	rules: []rule[spec.Schema]{
		{paths: "database.schema.ensure", impact: spec.ImpactDestroy, when: setAbsent},
		{
			paths: "database.schema.ensure", impact: spec.ImpactLockout, when: setAbsent,
			effect: func(c change[spec.Schema]) string { return "breaks the queries that use " + c.object },
		},
		{
			paths: "database.schema.renamed_from", impact: spec.ImpactLockout, when: "set",
			effect: func(c change[spec.Schema]) string {
				return textIf(c.was.Name != c.is.Name, "breaks the queries that use the name %s for %s", c.was.Name, c.object)
			},
		},
		{
			paths: "database.schema.owner", impact: spec.ImpactLockout, when: "changed",
			effect: func(c change[spec.Schema]) string { return changesOwner(c.after, c.object, c.was.Owner, c.is.Owner) },
		},
	},
}

var extensionRules = table[spec.Extension]{
	pairs: inDatabases("extension", func(d spec.Database) []spec.Extension { return d.Extensions },
		func(e spec.Extension) identity { return identity{name: e.Name, ensure: e.Ensure} }, nil),
	rules: []rule[spec.Extension]{
		{paths: "database.extension.ensure", impact: spec.ImpactDestroy, when: setAbsent},
		{
			paths: "database.extension.ensure", impact: spec.ImpactLockout, when: setAbsent,
			effect: func(c change[spec.Extension]) string { return "breaks the queries that use " + c.object },
		},
		{paths: "database.extension database.extension.preload", impact: spec.ImpactInterrupt, when: "a library is preloaded"},
		{
			paths: "database.extension.version", impact: spec.ImpactDestroy, when: "changed",
			effect: func(c change[spec.Extension]) string {
				return textIf(overwrites(c.was.Version, c.is.Version), "updates %s, which a revert may not undo", c.object)
			},
		},
		{
			paths: "database.extension.schema", impact: spec.ImpactLockout, when: "changed",
			effect: func(c change[spec.Extension]) string {
				return textIf(overwrites(c.was.Schema, c.is.Schema), "can break the queries that use %s in its present schema", c.object)
			},
		},
	},
}

var publicationRules = table[spec.Publication]{
	pairs: inDatabases("publication", func(d spec.Database) []spec.Publication { return d.Publications },
		func(p spec.Publication) identity { return identity{name: p.Name, ensure: p.Ensure} }, nil),
	rules: []rule[spec.Publication]{
		{paths: "database.publication.ensure", impact: spec.ImpactDestroy, when: setAbsent},
		{
			paths: "database.publication.ensure", impact: spec.ImpactLockout, when: setAbsent,
			effect: func(c change[spec.Publication]) string { return "stops the subscribers of " + c.object },
		},
		{
			paths:  "database.publication.schemas database.publication.tables database.publication.publish",
			impact: spec.ImpactLockout, when: "an item is removed",
			effect: func(c change[spec.Publication]) string {
				operations := func(p spec.Publication) []string {
					if len(p.Publish) == 0 {
						return spec.PublishedOperations()
					}
					return p.Publish
				}
				tables := slices.DeleteFunc(missing(c.was.Tables, c.is.Tables), func(table string) bool {
					schema, _, _ := strings.Cut(table, ".")
					return slices.Contains(c.is.Schemas, schema)
				})
				lost := slices.Concat(missing(c.was.Schemas, c.is.Schemas), tables, missing(operations(c.was), operations(c.is)))
				return listIf(lost, "takes away from the subscribers of %s: %s", c.object)
			},
		},
		{
			paths:  "database.publication.via_partition_root database.publication.generated_columns",
			impact: spec.ImpactLockout, when: "changed",
			effect: func(c change[spec.Publication]) string {
				changes := c.was.ViaPartitionRoot != c.is.ViaPartitionRoot || c.was.GeneratedColumns != c.is.GeneratedColumns
				return textIf(changes, "can stop the subscribers of %s, which receive other tables or columns", c.object)
			},
		},
	},
	harmless: "database.publication.all_tables",
}
