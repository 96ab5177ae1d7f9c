package architecture

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// unguardedDeletion matches the recursive deletions of the standard library, and the program rm. Any RemoveAll in a
// file that uses os.Root counts as the method of that type.
var unguardedDeletion = regexp.MustCompile(`(?s)\b(os|\w*[rR]oot)\.RemoveAll\b|"(/usr)?(/bin/)?rm"|` +
	`\bos\.(Open)?Root\b.*\.RemoveAll\(|\.RemoveAll\(.*\bos\.(Open)?Root\b`)

func TestOneFunctionGuardsEveryRecursiveDeletion(t *testing.T) {
	for _, sample := range []string{
		"defer os.RemoveAll(dir)", "u.At(path, os.RemoveAll)", "t.root.RemoveAll(name)",
		"dir, _ := os.OpenRoot(path)\ndir.RemoveAll(name)", `exec.Command("rm", "-r", dir)`,
	} {
		if !unguardedDeletion.MatchString(sample) {
			t.Errorf("the check misses %q", sample)
		}
	}
	const guard = "pg/base/sysuser/remove.go"
	for _, p := range listPackages(t) {
		for _, file := range p.GoFiles {
			name := p.name() + "/" + file
			if isTestOnly(p.name()) || name == guard {
				continue
			}
			source, err := os.ReadFile(filepath.Join(p.Dir, file))
			if err != nil {
				t.Fatal(err)
			}
			if unguardedDeletion.Match(source) {
				t.Errorf("%s deletes recursively: use a function of %s", name, guard)
			}
		}
	}
}
