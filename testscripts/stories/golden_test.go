package stories

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/diff"
	"github.com/rogpeppe/go-internal/txtar"

	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// settleTime is how long -update waits for the old golden output, before it records the current one.
const settleTime = 10 * time.Second

func (s *story) golden(args []string) {
	file, timeout := args[0], cluster.Timeout
	if *update {
		timeout = settleTime
	}
	var got string
	want := s.ts.ReadFile(file)
	if s.repeat(args[1:], timeout, func(r cluster.Result) bool {
		got = s.transcript(r)
		return got == want
	}) {
		return
	}
	s.mismatch(file, want, got)
}

// mismatch fails the story with the difference from a golden file. With -update, it rewrites that file instead.
func (s *story) mismatch(file, want, got string) {
	if !*update {
		s.ts.Fatalf("the output differs from %s; if that is intended, run make golden\n%s", file,
			diff.Diff("want", []byte(want), "got", []byte(got)))
	}
	archive, err := txtar.ParseFile(s.path)
	s.ts.Check(err)
	i := slices.IndexFunc(archive.Files, func(f txtar.File) bool { return f.Name == file })
	if i < 0 {
		s.ts.Fatalf("%s is not a file of the story", file)
	}
	archive.Files[i].Data = []byte(got)
	s.ts.Check(os.WriteFile(s.path, txtar.Format(archive), 0o644))
	s.write(file, got) // the story may use the file again
}

// transcript returns the normalized output of a client, followed by its exit code unless that is zero.
func (s *story) transcript(r cluster.Result) string {
	text := normalize(r.Stdout, s.ts.Getenv) + normalize(r.Stderr, s.ts.Getenv)
	if r.Code != 0 {
		text += fmt.Sprintf("[exit code %d]\n", r.Code)
	}
	return text
}

// replacement replaces the matches of a pattern, as in regexp.Regexp.ReplaceAllString.
type replacement struct {
	pattern *regexp.Regexp
	text    string
}

func replaceAll(text string, replacements []replacement) string {
	for _, r := range replacements {
		text = r.pattern.ReplaceAllString(text, r.text)
	}
	return text
}

// variableText lists the text that differs between runs, in the order in which it is replaced.
var variableText = []replacement{
	// The known defects depend on the minor release, and other tests may fill the disk.
	{regexp.MustCompile(`(?m)^  \w+ .* \[(known_defects|disk_space)\b.*\n`), ""},
	{regexp.MustCompile(`\nConditions:\n(\n|$)`), "$1"},
	{regexp.MustCompile(`raft leader [a-d],`), "raft leader NODE,"},
	{regexp.MustCompile(`PostgreSQL \d+(\.\d+|beta\d+|rc\d+|devel)?`), "PostgreSQL $$VERSION"},
	{regexp.MustCompile(`( version += )\d+`), "$1$$VERSION"},
	{regexp.MustCompile(`\b\d{8}T\d{6}Z`), "TIME"},
	{regexp.MustCompile(`\b\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(\.\d+)?(Z| UTC)?`), "TIME"},
	{regexp.MustCompile(`([ (])(\d+\.\ds|\d+m\d\ds|\d+[sm])\b`), "${1}DURATION"}, // but not the quoted ones of a spec
	{regexp.MustCompile(`([ (])[0-9A-F]{1,8}/[0-9A-F]{1,8}\b`), "${1}LSN"},
	{regexp.MustCompile(`\b\d+(\.\d+)? [kMGT]?B\b( \(\d+\.\d : 1\))?`), "SIZE"},
	{regexp.MustCompile(`\b[0-9a-f]{10}([0-9a-f]{30})?\b`), "COMMIT"},
	{regexp.MustCompile(`\b[0-9a-f]{12}\b`), "DIGEST"},
	// The files that ram generates differ between major versions, and a plan pads a line number to a fixed width.
	{regexp.MustCompile(`\bline \d+( \(\S+\)) +=`), "line N$1 ="},
	{regexp.MustCompile(`\bline \d+`), "line N"},
}

// normalize replaces the text that differs between runs. variable returns the value of a variable of the story.
func normalize(text string, variable func(name string) string) string {
	var names []string
	for _, name := range slices.Concat(nodeNames, []string{"CLUSTER", "BACKUPS", "REPOSITORY", "WORK", "BINDIR"}) {
		names = append(names, variable(name), "$"+name)
	}
	text = strings.NewReplacer(append(names, variable("TEMPLATE_BINDIR"), "$BINDIR")...).Replace(text)
	return table.ReplaceAllStringFunc(replaceAll(text, variableText), align)
}

var (
	// table matches a header of at least two titles in capitals, and the lines up to the next empty one.
	table         = regexp.MustCompile(`(?m)^ *[A-Z]+( [A-Z]+)?(  +[A-Z]+( [A-Z]+)?)+\n(.+\n)+`)
	columnGap     = regexp.MustCompile(`(\S)  +`)
	trailingSpace = regexp.MustCompile(`(?m) +$`)
)

// align aligns the columns of a table again, because their widths depend on the replaced values.
func align(table string) string {
	var aligned strings.Builder
	w := tabwriter.NewWriter(&aligned, 0, 0, 2, ' ', 0)
	for line := range strings.Lines(table) {
		fmt.Fprint(w, columnGap.ReplaceAllString(strings.TrimSuffix(line, "\n")+"  ", "$1\t"), "\n")
	}
	_ = w.Flush() // a strings.Builder returns no error
	return trailingSpace.ReplaceAllString(aligned.String(), "")
}

func TestNormalize(t *testing.T) {
	variables := map[string]string{"a": "127.50.7.1", "b": "127.50.7.2"}
	variable := func(name string) string {
		if value, ok := variables[name]; ok {
			return value
		}
		return "/path/of/" + name
	}
	const want = `  raft leader NODE, 2 voters   PostgreSQL $VERSION

  NODE  ADDRESS  LSN  LAG   LAST SEEN  NOTE
  a     $a:5432  LSN  -     DURATION
  b     $b:5432  LSN  SIZE  DURATION   lease = "9s"
`
	for name, text := range map[string]string{
		"an idle machine": `  raft leader a, 2 voters   PostgreSQL 13.23

  NODE  ADDRESS          LSN        LAG  LAST SEEN  NOTE
  a     127.50.7.1:5432  0/3000060    -       0.1s
  b     127.50.7.2:5432  0/3000060  0 B       0.0s  lease = "9s"
`,
		"a busy machine with a full disk": `  raft leader b, 2 voters   PostgreSQL 19beta1

  NODE  ADDRESS          LSN            LAG  LAST SEEN  NOTE
  a     127.50.7.1:5432  0/1300A060       -        12s
  b     127.50.7.2:5432  0/03000060  1.5 kB      1m02s  lease = "9s"

Conditions:
  warning  node a has little space [disk_space]
`,
	} {
		if diff := cmp.Diff(want, normalize(text, variable)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}
