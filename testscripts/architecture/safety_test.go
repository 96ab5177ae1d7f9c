package architecture

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEveryCommitRunsTheTestsOfTheSafetyRules(t *testing.T) {
	page, err := os.ReadFile("../../reconcile/DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## Tests of the safety rules\n")
	section, _, _ = strings.Cut(section, "\n#")
	for rule := 1; rule <= 11; rule++ {
		if !strings.Contains(section, fmt.Sprintf("| S%d | `Test", rule)) {
			t.Errorf("reconcile/DESIGN.md names no test of S%d", rule)
		}
	}
	sources := testSources(t)
	for _, match := range quoted.FindAllStringSubmatch(section, -1) {
		// TestArchitectureNamesExist reports a test that is missing.
		if name := match[1]; strings.Contains(sources[name], "Nightly(") {
			t.Errorf("%s tests a safety rule, so neither it nor a part of it may be nightly", name)
		}
	}
}

// testSources returns the source of the tests of all packages, by name. Tests with the same name are concatenated.
func testSources(t *testing.T) map[string]string {
	t.Helper()
	sources := map[string]string{}
	for _, file := range trackedFiles(t) {
		if !strings.HasSuffix(file, "_test.go") {
			continue
		}
		source, err := os.ReadFile(filepath.Join("../..", file))
		if os.IsNotExist(err) {
			continue // deleted, and not committed yet
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, function := range strings.Split(string(source), "\nfunc ") {
			if name, _, _ := strings.Cut(function, "("); testName.MatchString(name) {
				sources[name] += function
			}
		}
	}
	return sources
}
