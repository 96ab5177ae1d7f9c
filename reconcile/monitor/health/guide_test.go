package health

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

var update = flag.Bool("update", false, "rewrite the tables of conditions in the guides")

const guides = "../../../examples/guides/"

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestTheGuideListsTheRules(t *testing.T) {
	const header = "| code | meaning | alert after |\n|---|---|---|\n"
	table := header
	for _, r := range rules {
		delay := spec.Duration(r.delay).String()
		switch {
		case strings.HasPrefix(r.meaning, "Notice:"), r.code == notifyFailing, r.code == "no_spec":
			delay = "never"
		case r.planned != unplanned:
			delay += " *"
		}
		table += fmt.Sprintf("| `%s` | %s | %s |\n", r.code, r.meaning, delay)
	}
	checkTable(t, "monitor.md", header, table)
}

func TestTheGuideListsTheRemediesOfFeatures(t *testing.T) {
	const header = "| code of an optional feature | action |\n|---|---|\n"
	table := header
	for _, f := range planner.Features {
		for _, r := range f.Conditions {
			if r.Meaning == "" || r.Remedy == "" {
				t.Errorf("%s needs a Meaning and a Remedy", r.Code)
			}
			table += fmt.Sprintf("| `%s` | %s |\n", r.Code, r.Remedy)
		}
	}
	checkTable(t, "troubleshoot.md", header, table)
}

// checkTable compares a generated table with the one in a guide that has its header, or replaces that.
func checkTable(t *testing.T, name, header, table string) {
	t.Helper()
	guide := readFile(t, guides+name)
	current := regexp.MustCompile(regexp.QuoteMeta(header) + `(\|.*\n)*`).FindString(guide)
	if *update && current != "" {
		if err := os.WriteFile(guides+name, []byte(strings.Replace(guide, current, table, 1)), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if diff := cmp.Diff(table, current); diff != "" {
		t.Errorf("run make golden (-rules +guide):\n%s", diff)
	}
}

func TestEveryCodeHasATroubleshootingEntry(t *testing.T) {
	guide := readFile(t, guides+"troubleshoot.md")
	for _, r := range rules {
		entry := regexp.MustCompile("(?m)^\\| [^|]*`" + string(r.code) + "`[^|]* \\| \\S")
		if !entry.MatchString(guide) {
			t.Errorf("the table of conditions in troubleshoot.md has no row for %s", r.code)
		}
	}
}

// The components of a node declare their own codes.
func TestEveryDeclaredCodeHasARule(t *testing.T) {
	declaration := regexp.MustCompile(`\bConditionCode += "(\w+)"`)
	for _, tree := range []string{"../../../cmd", "../../../reconcile"} {
		err := filepath.WalkDir(tree, func(path string, _ fs.DirEntry, err error) error {
			if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
				return err
			}
			for _, match := range declaration.FindAllStringSubmatch(readFile(t, path), -1) {
				if ruleOf(state.ConditionCode(match[1])).meaning == "" {
					t.Errorf("%s: add %s to reportedRules, or to the Conditions of its feature", path, match[1])
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
