package impact

import (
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
			pairs = append(pairs, pair[T]{Object: prefix + id.name, Was: was, Removed: true})
		case isDeclared:
			pairs = append(pairs, pair[T]{Object: prefix + id.name, Was: was, Is: is})
		case id.renamedFrom != "":
			was, isDeclared = earlier[id.renamedFrom]
			if !isDeclared {
				was = bare(id.renamedFrom)
			}
			pairs = append(pairs, pair[T]{Object: prefix + id.name, Was: was, Is: is})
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

// lowersLimit reports whether a connection limit is set or lowered. Nil and negative values mean no limit.
func lowersLimit(was, is *int) bool {
	limits := func(limit *int) bool { return limit != nil && *limit >= 0 }
	return limits(is) && (!limits(was) || *is < *was)
}

// overwrites reports whether an attribute that is not managed while it is omitted gets another value.
func overwrites(was, is string) bool { return is != "" && is != was }

// newRoleName returns the name that a role of the previous spec has in after.
func newRoleName(after *spec.Cluster, name string) string {
	for _, r := range after.Roles {
		if r.RenamedFrom == name {
			return r.Name
		}
	}
	return name
}

func (c *comparison) roles() {
	for _, r := range roles(c.before, c.after) {
		if r.Removed {
			c.add(atLogin, r.Object, "can lock out clients that log in as %s", r.Object)
			continue
		}
		losesLogin := r.Was.Login && !r.Is.Login
		if losesLogin || r.Was.Name != r.Is.Name {
			c.add(atLogin, r.Object, "can lock out clients that log in as role %s", r.Was.Name)
		}
		if !r.Was.Login {
			continue
		}
		if overwrites(r.Was.Password, r.Is.Password) || overwrites(r.Was.PasswordFile, r.Is.PasswordFile) {
			c.add(atLogin, r.Object, "can lock out clients that use the present password of %s", r.Object)
		}
		was, wasErr := time.Parse(time.RFC3339, r.Was.ValidUntil)
		is, isErr := time.Parse(time.RFC3339, r.Is.ValidUntil)
		expiresEarlier := isErr == nil && (wasErr != nil || is.Before(was))
		if expiresEarlier {
			c.add(atLogin, r.Object, "can lock out the clients of %s at %s", r.Object, r.Is.ValidUntil)
		}
		if lowersLimit(r.Was.ConnectionLimit, r.Is.ConnectionLimit) {
			c.add(atLogin, r.Object, "can lock out clients of %s, because it allows fewer connections", r.Object)
		}
	}
}

func (c *comparison) databases() {
	for _, db := range databases(c.before, c.after) {
		if db.Removed {
			c.add(atLogin, db.Object, "can lock out clients that connect to %s", db.Object)
			continue
		}
		if db.Was.Name != db.Is.Name {
			c.add(atLogin, db.Object, "can lock out clients that connect to database %s", db.Was.Name)
		}
		ownerIsRenamed := db.Was.Owner != "" && newRoleName(c.after, db.Was.Owner) == db.Is.Owner
		if overwrites(db.Was.Owner, db.Is.Owner) && !ownerIsRenamed {
			c.add(locksOut, db.Object, "takes %s away from its present owner", db.Object)
		}
		if lowersLimit(db.Was.ConnectionLimit, db.Is.ConnectionLimit) {
			c.add(atLogin, db.Object, "can lock out clients of %s, because it allows fewer connections", db.Object)
		}
		identify := func(e spec.Extension) identity { return identity{name: e.Name, ensure: e.Ensure} }
		for _, e := range sqlObjects("extension "+db.Is.Name+".", db.Was.Extensions, db.Is.Extensions, identify, nil) {
			if overwrites(e.Was.Version, e.Is.Version) {
				c.add(destroys, e.Object, "updates %s, which a revert may not undo", e.Object)
			}
		}
	}
}
