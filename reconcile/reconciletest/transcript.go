package reconciletest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Transcripts runs each case in testdata/*.txt as a subtest. Cases are separated by blank lines. Each has a line with #
// and its name, the input of run, a line ----, and the expected result. With update, the results are rewritten instead
// of compared.
func Transcripts(t *testing.T, update bool, run func(t *testing.T, input string) string) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no cases: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) { runCases(t, file, update, run) })
	}
}

func runCases(t *testing.T, file string, update bool, run func(*testing.T, string) string) {
	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	cases := strings.Split(strings.TrimSpace(string(content)), "\n\n")
	for i, text := range cases {
		script, want, _ := strings.Cut(text, "\n----")
		rule, input, _ := strings.Cut(script, "\n")
		t.Run(strings.TrimPrefix(rule, "# "), func(t *testing.T) {
			got := run(t, input)
			if diff := cmp.Diff(strings.TrimSpace(want), got); diff != "" && !update {
				t.Errorf("(-want +got):\n%s", diff)
			}
			cases[i] = script + "\n----\n" + got
		})
	}
	if update {
		if err := os.WriteFile(file, []byte(strings.Join(cases, "\n\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
