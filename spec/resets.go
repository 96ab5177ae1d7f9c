package spec

import (
	"maps"
	"slices"
	"strings"
)

// ResetPath returns the path by which PendingResets lists a parameter of the object with the given Object.Path.
func ResetPath(object, parameter string) string {
	return object + ".parameters." + strings.ToLower(parameter)
}

// PendingResets returns the sorted paths of the parameters of roles and databases that must be reset when the spec
// changes from before, which may be nil, to after. These are the parameters that a block no longer names, and those in
// pending that it does not name again. Any other parameter that a block omits belongs to the application.
func PendingResets(before, after *Cluster, pending []string) (paths []string) {
	declared := map[string]map[string]string{}
	for _, block := range before.parameterBlocks() {
		declared[block.path] = block.parameters
	}
	for _, block := range after.parameterBlocks() {
		previous := block.pathAmong(declared)
		if previous == "" {
			continue // a first block resets nothing
		}
		names := slices.Collect(maps.Keys(declared[previous]))
		prefix := ResetPath(previous, "")
		for _, path := range pending {
			if name, isReset := strings.CutPrefix(path, prefix); isReset {
				names = append(names, name)
			}
		}
		for _, name := range names {
			if findKeyFold(block.parameters, name) == "" {
				paths = append(paths, ResetPath(block.path, name))
			}
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// parameterBlock is a role, database or role_settings block that is not absent.
type parameterBlock struct {
	path string
	// previousPaths are the paths that it may have had before a rename. One with an empty name matches no block.
	previousPaths []string
	parameters    map[string]string
}

// pathAmong returns the path that the block has among those of an earlier spec, or "" if it is new.
func (b parameterBlock) pathAmong(declared map[string]map[string]string) string {
	for _, path := range append([]string{b.path}, b.previousPaths...) {
		if _, exists := declared[path]; exists {
			return path
		}
	}
	return ""
}

// parameterBlocks returns the blocks that can have parameters. A nil spec has none.
func (c *Cluster) parameterBlocks() (blocks []parameterBlock) {
	if c == nil {
		return nil
	}
	previousRoles := map[string]string{}
	for _, r := range c.Roles {
		if r.Ensure == Absent {
			continue
		}
		previousRoles[r.Name] = r.RenamedFrom
		blocks = append(blocks, parameterBlock{RolePath(r.Name), []string{RolePath(r.RenamedFrom)}, r.Parameters})
	}
	for _, db := range c.Databases {
		if db.Ensure == Absent {
			continue
		}
		blocks = append(blocks, parameterBlock{DatabasePath(db.Name), []string{DatabasePath(db.RenamedFrom)}, db.Parameters})
		previousDB := Database{Name: db.RenamedFrom}
		for _, s := range db.RoleSettings {
			const kind = "role_settings"
			previousRole := previousRoles[s.Name]
			previous := []string{db.Path(kind, previousRole), previousDB.Path(kind, s.Name), previousDB.Path(kind, previousRole)}
			blocks = append(blocks, parameterBlock{db.Path(kind, s.Name), previous, s.Parameters})
		}
	}
	return blocks
}
