package state

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ramhq/ram/pg"
)

// DescribeIncompatibilities returns a message about the requirements of the databases that a host fails, such as a
// missing file or another collation version. It describes the first three entries of the list, each with up to three
// affected indexes, and ends with the remedies for the whole list. It returns an empty string for an empty list.
func DescribeIncompatibilities(list []pg.Incompatibility) string {
	const maxShown = 3
	var parts []string
	for _, x := range list[:min(len(list), maxShown)] {
		text := x.String()
		// IndexCount is the number of all affected indexes, which may exceed that of the names.
		if names := x.Indexes[:min(len(x.Indexes), maxShown)]; len(names) == x.IndexCount && len(names) > 0 {
			text += fmt.Sprintf(" (affected indexes: %s)", strings.Join(names, ", "))
		} else if len(names) > 0 {
			text += fmt.Sprintf(" (affected indexes: %s and %d more)", strings.Join(names, ", "), x.IndexCount-len(names))
		}
		parts = append(parts, text)
	}
	if len(list) > maxShown {
		parts = append(parts, "ramctrl status -o json lists more")
	}
	isChanged := func(x pg.Incompatibility) bool { return x.Kind == pg.CollationChanged }
	if slices.ContainsFunc(list, func(x pg.Incompatibility) bool { return !isChanged(x) }) {
		parts = append(parts, "install the missing files on this host")
	}
	if slices.ContainsFunc(list, isChanged) {
		parts = append(parts, "install the collation library of the recorded version or, on a primary that has the new "+
			"one, rebuild the indexes and refresh the version (see \"Operating system upgrades\" in ram's reference)")
	}
	return strings.Join(parts, "; ")
}
