package main

import (
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
)

// tally counts statements.
type tally struct{ all, inCluster, anywhere int }

func (t *tally) add(f file) {
	for _, b := range f {
		t.all += b.statements
		if b.inCluster {
			t.inCluster += b.statements
		}
		if b.anywhere {
			t.anywhere += b.statements
		}
	}
}

func (t tally) row(name string) string {
	percent := func(n int) float64 { return 100 * float64(n) / float64(max(t.all, 1)) }
	return fmt.Sprintf("| %s | %d | %.1f %% | %.1f %% |\n", name, t.all, percent(t.inCluster), percent(t.anywhere))
}

// folderOf returns the row of a source file, which is a folder with its subfolders.
func folderOf(name string) string {
	depth := 2
	if strings.HasPrefix(name, "cmd/internal/") {
		depth = 3
	}
	elements := strings.Split(path.Dir(name), "/")
	return path.Join(elements[:min(depth, len(elements))]...)
}

const introduction = `# Coverage

[` + "`make coverage`" + `](README.md#coverage) generates this page. It counts the statements of ramd and ramctrl that the
tests execute, either in those programs on real clusters, or in any test. The measured areas are: %s.

`

// printPage prints the page. unreached describes those of the destructive statements that no test has reached.
func printPage(out io.Writer, areas string, files map[string]file, destructive int, unreached []string) {
	fmt.Fprintf(out, introduction, areas)
	fmt.Fprintf(out, "The tests reach %d of the %d statements that delete or rename data, promote, or signal a server.\n\n",
		destructive-len(unreached), destructive)
	for _, statement := range unreached {
		fmt.Fprintf(out, "- Not reached: `%s`\n", statement)
	}
	if len(unreached) > 0 {
		fmt.Fprintln(out)
	}

	var total tally
	folders := map[string]*tally{}
	for name, f := range files {
		folder := folderOf(name)
		if folders[folder] == nil {
			folders[folder] = &tally{}
		}
		folders[folder].add(f)
		total.add(f)
	}
	fmt.Fprint(out, "| Folder | Statements | On clusters | In any test |\n|---|---|---|---|\n", total.row("**all**"))
	for _, folder := range slices.Sorted(maps.Keys(folders)) {
		if folders[folder].all > 0 {
			fmt.Fprint(out, folders[folder].row("`"+folder+"`"))
		}
	}
}
