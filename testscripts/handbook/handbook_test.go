package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

const guides = "../../examples/guides"

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// The tests of cmd/ramctrl check that the handbook's commands, flags and links exist.
func TestEveryBlockOfTheHandbookCanBeRun(t *testing.T) {
	text := readFile(t, filepath.Join(guides, "handbook.md"))
	p, err := parse(text)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(text, p.text()); diff != "" {
		t.Errorf("an update would change the text (-page +written):\n%s", diff)
	}
}

// The limits count words as wc does, including commands and their output.
func TestTheGuidesAreShort(t *testing.T) {
	const featureLimit = 2000
	limits := map[string]int{"handbook.md": 12000, "on-call.md": 3000, "known-issues.md": 3500}
	paths, err := filepath.Glob(filepath.Join(guides, "*.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		limit, hasOwnLimit := limits[filepath.Base(path)]
		if !hasOwnLimit {
			limit = featureLimit
		}
		if words := len(strings.Fields(readFile(t, path))); words > limit {
			t.Errorf("%s has %d words, and may have %d: move rare cases to the reference", path, words, limit)
		}
	}

	const end, limit = "This ends the path to production.", 5000
	toProduction, _, found := strings.Cut(readFile(t, filepath.Join(guides, "handbook.md")), end)
	if !found {
		t.Fatalf("the handbook lacks the sentence %q", end)
	}
	if words := len(strings.Fields(toProduction)); words > limit {
		t.Errorf("the path to production has %d words, and may have %d", words, limit)
	}
}

// runText runs a page in an empty directory, and returns its text afterwards. A tilde stands for a backtick.
func runText(t *testing.T, r runner, text string) (string, error) {
	t.Helper()
	t.Chdir(t.TempDir())
	if err := os.WriteFile("page.md", []byte(strings.ReplaceAll(text, "~", "`")), 0o644); err != nil {
		t.Fatal(err)
	}
	r.home, r.log = shownHome, io.Discard
	err := r.runPage(t.Context(), "page.md")
	return strings.ReplaceAll(readFile(t, "page.md"), "`", "~"), err
}

func TestAnUpdateSuppliesTheOutput(t *testing.T) {
	const begin = `Text.
~~~sh
mkdir work
cd work
printf '%s\n' one \
  two > list
~~~
<!-- test: export NAME=three -->
~~~diff
--- list
 one
-two
+2
~~~
~~~console
`
	const stale = begin + "$ cat list\nzero\n$ echo $NAME >&2\n$ echo took 2.5s\ntook 1m03s\n~~~\nEnd.\n"
	const want = begin + "$ cat list\none\n2\n$ echo $NAME >&2\nthree\n$ echo took 2.5s\ntook 1m03s\n~~~\nEnd.\n"
	got, err := runText(t, runner{update: true}, stale)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if _, err := runText(t, runner{}, want); err != nil {
		t.Errorf("the updated page fails: %v", err)
	}
}

func TestAStalePageFails(t *testing.T) {
	const twoLines = "~~~sh\nprintf 'one\\none\\n' > list\n~~~\n"
	for name, c := range map[string]struct{ page, want string }{
		"other output":            {"~~~console\n$ echo new\nold\n~~~\n", "page.md:2: echo new: the output differs"},
		"missing output":          {"~~~console\n$ echo new\n~~~\n", "the output differs"},
		"a failed command":        {"~~~sh\nfalse\ntrue\n~~~\n", "page.md:2: false: exit status 1"},
		"a failure with output":   {"~~~console\n$ echo no; false\nno\n~~~\n", "exit status 1"},
		"a failed pipeline":       {"~~~sh\nfalse | cat\n~~~\n", "exit status 1"},
		"a failed event":          {"<!-- test: false -->\n", "exit status 1"},
		"the end of the shell":    {"~~~sh\nexit\n~~~\n", "the shell has exited"},
		"a diff without a match":  {twoLines + "~~~diff\n--- list\n-ne\n~~~\n", "0 times"},
		"an ambiguous diff":       {"~~~sh\nprintf 'x\\ny\\nx\\n' > list\n~~~\n~~~diff\n--- list\n-x\n~~~\n", "2 times"},
		"a block that is not run": {"~~~sql\nSELECT 1;\n~~~\n", "cannot be run"},
		"an indented block":       {"- Item.\n  ~~~sh\n  true\n  ~~~\n" + twoLines, "indented"},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := runText(t, runner{}, c.page)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("error %v, want %q", err, c.want)
			}
			if got != c.page {
				t.Errorf("the page was changed to:\n%s", got)
			}
		})
	}
}

func TestAReadOnlyCommandIsRepeated(t *testing.T) {
	const page = `<!-- test: ramctrl() { [ -e called ] && echo healthy || { touch called; false; }; } -->
~~~console
$ ramctrl health
healthy
~~~
`
	if _, err := runText(t, runner{patience: time.Hour}, page); err != nil {
		t.Error(err)
	}
	_, err := runText(t, runner{patience: time.Hour}, strings.Replace(page, "$ ramctrl health", "$ ramctrl switchover", 1))
	if err == nil {
		t.Error("a command that changes the cluster was repeated")
	}
}

func TestOnlyValuesMayDifferBetweenRuns(t *testing.T) {
	const shown = `  b  primary  0/1800138      -  0.6s
  c  standby  0/1800138    0 B  0.7s
...
Commit 3f9c2a1 is applied.
`
	const another = `  b  standby  1/A0  1.5 kB  1m02s
  c  primary  1/A0       -    12s
  start backing up, 9.6 MB of 22 MB
  done  backing up [0.1s]
Commit 1234567 is applied.

Conditions:
  notice   PostgreSQL 15.18 has 6 known defects [known_defects]
`
	if diff := cmp.Diff(normalize(shown), normalize(abridge(another))); diff != "" {
		t.Errorf("(-shown +another run):\n%s", diff)
	}
	for _, stale := range []string{
		strings.Replace(another, "is applied", "is rejected", 1),
		strings.Replace(another, "primary", "standby", 1),
		strings.Replace(another, "known_defects", "node_unreachable", 1),
	} {
		if normalize(abridge(stale)) == normalize(shown) {
			t.Errorf("this output is accepted:\n%s", stale)
		}
	}
}
