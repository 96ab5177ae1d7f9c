package pgconf

import (
	"maps"

	"github.com/ramhq/ram/spec"
)

// SetForPgraft adjusts the settings of a spec that preloads pgraft or sets one of its parameters. ram's extension has
// no library, so PostgreSQL would not start. The library is removed from the list, and the parameters that it would
// define are added.
func SetForPgraft(settings map[string]string, c *spec.Cluster, n spec.Node) {
	parameters := c.PgraftParameters(n)
	wanted := false
	for name := range parameters {
		_, set := settings[name]
		wanted = wanted || set
	}
	libraries := settings[spec.LibrariesParameter]
	if others := spec.WithoutPgraft(libraries); others != libraries {
		wanted = true
		settings[spec.LibrariesParameter] = others
		if others == "" {
			delete(settings, spec.LibrariesParameter)
		}
	}
	if wanted {
		maps.Copy(settings, parameters)
	}
}

// ChangesOnlyPgraft reports whether two values of a setting load the same libraries.
func ChangesOnlyPgraft(name, from, to string) bool {
	return name == spec.LibrariesParameter && spec.WithoutPgraft(from) == spec.WithoutPgraft(to)
}
