package gitrepo

import (
	"fmt"
	"testing"
)

func TestDirectoriesCountTowardsTheLimitOfFiles(t *testing.T) {
	for pattern, want := range map[string]bool{"a/b/%d": false, "%d/a/b": true} {
		var entries []treeEntry
		for i := range maxTreeFiles / 2 {
			entries = append(entries, treeEntry{path: fmt.Sprintf(pattern, i)})
		}
		if got := tooLarge(entries); got != want {
			t.Errorf("%s: too large is %t, want %t", pattern, got, want)
		}
	}
}
