package pgconf

import (
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/spec"
)

// HasLibrary reports whether the items of shared_preload_libraries include a library, with any directory or suffix.
func HasLibrary(items []string, library string) bool {
	return slices.ContainsFunc(items, func(item string) bool { return spec.LibraryName(item) == library })
}

// setForExtensions appends the libraries of extensions to shared_preload_libraries. The libraries that the spec lists
// there keep their order.
func setForExtensions(settings map[string]string, libraries []string) {
	for _, library := range libraries {
		if list := settings[spec.LibrariesParameter]; !HasLibrary(pg.SplitList(list), library) {
			settings[spec.LibrariesParameter] = strings.TrimPrefix(strings.TrimSpace(list)+","+library, ",")
		}
	}
}
