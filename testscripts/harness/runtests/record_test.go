package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// recordSamples has the tests of each package of a module.
var recordSamples = map[string]string{
	"complete": `func TestComplete(t *testing.T) {}`,
	"mixed": `
func TestShort(t *testing.T)        {}
func TestSkippedToo(t *testing.T)   {}
func TestSkipped(t *testing.T)      { if testing.Short() { t.Skip() } }
func TestSkipsAPart(t *testing.T)   { t.Run("part", TestSkipped) }
func TestAbridged(t *testing.T)     { t.Attr("abridged", "true") }
func TestAbridgedPart(t *testing.T) { t.Run("part", TestAbridged) }`,
	"crashes": `
func TestPanics(t *testing.T)    { if testing.Short() { panic("short") } }
func TestUnreached(t *testing.T) {}`,
}

func TestOnlyTheTestsThatPassedInFullAreOmitted(t *testing.T) {
	if testing.Short() {
		t.Skip("integration test")
	}
	t.Setenv("TMPDIR", t.TempDir())
	t.Chdir(t.TempDir())
	files := map[string]string{"go.mod": "module sample\n"}
	for name, tests := range recordSamples {
		files[name+"/sample_test.go"] = "package sample\nimport \"testing\"\n" + tests
	}
	for path, text := range files {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	passed, err := run(t.Context(), &out, options{record: "record"}, []string{"-short", "-vet=off", "./..."})
	if passed || err != nil {
		t.Fatalf("run() = %t, %v; want a failed test\n%s", passed, err, &out)
	}

	for _, test := range []struct{ name, record, packages, want string }{
		{"nothing is left", "record", "sample/complete", ""},
		{"skipped and abridged tests", "record", "sample/complete sample/mixed", "Abridged AbridgedPart Skipped SkipsAPart"},
		{
			"a failed package", "record", "sample/complete sample/crashes sample/mixed",
			"Abridged AbridgedPart Panics Short Skipped SkippedToo SkipsAPart Unreached",
		},
		{"no record", "missing", "sample/complete", "Complete"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var out strings.Builder
			args := strings.Fields("-vet=off -run . -- " + test.packages)
			passed, err := run(t.Context(), &out, options{after: test.record, tests: true}, args)
			var ran []string
			for _, match := range regexp.MustCompile(`(?m)^PASS \S+\.Test(\w+) `).FindAllStringSubmatch(out.String(), -1) {
				ran = append(ran, match[1])
			}
			slices.Sort(ran)
			if got := strings.Join(ran, " "); !passed || err != nil || got != test.want {
				t.Errorf("run() = %t, %v, with the tests %q; want %q\n%s", passed, err, got, test.want, &out)
			}
		})
	}
}
