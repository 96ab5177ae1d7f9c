package state

import (
	"fmt"

	"github.com/ramhq/ram/spec"
)

// Count returns a number with its noun: "1 file", "3 files".
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// DataDirName names the data directory of a node in a message.
func DataDirName(n spec.Node) string {
	if n.DataDir == "" {
		return "the data directory"
	}
	return n.DataDir
}
