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

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

var update = flag.Bool("update", false, "rewrite the reference of conditions")

const referencePath = "../../../examples/guides/reference/conditions.md"

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// The page is the text of testdata/conditions.md, followed by an entry for each rule.
func TestTheReferenceHasAnEntryForEachRule(t *testing.T) {
	want := readFile(t, "testdata/conditions.md")
	for _, r := range rules {
		if r.meaning == "" || r.remedy == "" {
			t.Errorf("%s needs a meaning and a remedy", r.code)
		}
		want += fmt.Sprintf("\n### `%s`\n\n%s\n\n- **Action:** %s\n- **Alert:** %s\n", r.code, r.meaning, r.remedy, alertText(r))
	}
	if *update {
		if err := os.WriteFile(referencePath, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(want, readFile(t, referencePath)); diff != "" {
		t.Errorf("run make golden (-rules +reference):\n%s", diff)
	}
}

// alertText describes when the condition of a rule becomes an alert.
func alertText(r rule) string {
	if strings.HasPrefix(r.meaning, "Notice:") || r.code == notifyFailing || r.code == "no_spec" {
		return "never"
	}
	text := "at once"
	if r.delay > 0 {
		text = "after " + spec.Duration(r.delay).String()
	}
	if r.planned != unplanned {
		text += ", or later during planned work"
	}
	return text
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
