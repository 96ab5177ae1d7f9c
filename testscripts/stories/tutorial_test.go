package stories

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/diff"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// tutorialValues are the addresses and the directory that the tutorial shows, by the names of a story's variables.
var tutorialValues = map[string]string{
	"a": "127.0.0.11", "b": "127.0.0.12", "c": "127.0.0.13", "CLUSTER": "/var/lib/ram-dev/demo",
}

// tutorialText lists the text that varies in the tutorial, in addition to variableText. Either standby may be promoted,
// for more than one reason.
var tutorialText = []replacement{
	{regexp.MustCompile(`\b(pid|event|explain)( +)\d+`), "$1${2}N"},
	{regexp.MustCompile(`\b(node|primary) [bc]( was chosen|, 3 nodes| -> a| are closed)`), "$1 STANDBY$2"},
	{regexp.MustCompile(`(?m)^(  because +)it has .*WAL.*`), "${1}REASON"},
}

var (
	consoleBlock = regexp.MustCompile("(?s)\n```console\n(.*?)```")
	prompt       = regexp.MustCompile(`(?m)^\$ `)
	// readOnly matches the commands that are repeated until they have the tutorial's output.
	readOnly = regexp.MustCompile(`^ramctrl (plan|status|spec drift|failover explain|health|connect psql -- -Atc "SELECT)\b`)
)

// TestTutorial runs the commands in the tutorial's console blocks in a shell, and compares their output with the lines
// that follow them. A line "..." matches any number of lines.
func TestTutorial(t *testing.T) {
	testenv.Nightly(t)
	t.Parallel()
	page, err := os.ReadFile("../../examples/guides/tutorial.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := consoleBlock.FindAllStringSubmatch(string(page), -1)
	if len(blocks) == 0 {
		t.Fatal("the tutorial has no console block")
	}
	sh := newShell(t)
	for _, block := range blocks {
		for _, step := range prompt.Split(block[1], -1)[1:] {
			line, shown, _ := strings.Cut(step, "\n")
			want := normalizeTutorial(shown)
			pattern := regexp.MustCompile(`\A` + strings.ReplaceAll(regexp.QuoteMeta(want), `\.\.\.`+"\n", `(.*\n)*`) + `\z`)
			for deadline := time.Now().Add(cluster.Timeout); ; time.Sleep(time.Second) {
				output, err := sh.run(line)
				got := normalizeTutorial(output)
				if err == nil && pattern.MatchString(got) {
					break
				}
				if !readOnly.MatchString(line) || time.Now().After(deadline) {
					t.Fatalf("%s: error %v; update tutorial.md if this output is intended:\n%s\n%s", line, err, output,
						diff.Diff("want", []byte(want), "got", []byte(got)))
				}
			}
		}
	}
}

func normalizeTutorial(text string) string {
	text = normalize(text, func(name string) string {
		if value, ok := tutorialValues[name]; ok {
			return value
		}
		return "$" + name
	})
	return replaceAll(text, tutorialText)
}

// shell runs the tutorial's commands with the addresses and the directory of a test cluster.
type shell struct {
	dir string
	env []string
	// prelude runs before each command, and has the variables that earlier commands have set.
	prelude string
	// toTutorial replaces the cluster's addresses and directory with tutorialValues.
	toTutorial *strings.Replacer
}

// newShell returns a shell whose working directory has examples/quickstart.hcl. That copy has the installed version of
// PostgreSQL, and timeouts with which a stall of the machine causes no failover.
func newShell(t *testing.T) *shell {
	t.Helper()
	c := cluster.New(t, "")
	quickstart, err := os.ReadFile("../../examples/quickstart.hcl")
	if err != nil {
		t.Fatal(err)
	}
	installed, err := pgtest.Installed()
	if err != nil {
		t.Fatal(err)
	}
	programs, err := cluster.Programs()
	if err != nil {
		t.Fatal(err)
	}
	toTest := []string{
		"version = 15", fmt.Sprintf("version = %d\nbin_dir = %q", installed.Major, installed.Dir),
		"  postgres {", "failover {\ndetect = \"20s\"\nlease = \"1m\"\n}\npostgres {",
	}
	toTutorial := []string{c.Dir("dev"), tutorialValues["CLUSTER"]}
	for _, node := range cluster.ABC {
		toTest = append(toTest, tutorialValues[node], c.Host(node))
		toTutorial = append(toTutorial, c.Host(node), tutorialValues[node])
	}
	sh := &shell{
		dir:        c.Dir("work"),
		env:        cluster.Environment("PATH="+programs+":"+installed.Dir+":"+os.Getenv("PATH"), "TZ=UTC", "DEV="+c.Dir("dev")),
		prelude:    `ramctrl() { if [ "$1" = dev ]; then set -- "$@" --dir "$DEV"; fi; command ramctrl "$@"; }` + "\n",
		toTutorial: strings.NewReplacer(toTutorial...),
	}
	spec := strings.NewReplacer(toTest...).Replace(string(quickstart))
	cluster.WriteFile(t, filepath.Join(sh.dir, "examples", "quickstart.hcl"), spec)
	return sh
}

// run returns the standard output and standard error of a command line, and an error unless it succeeds.
func (sh *shell) run(line string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", sh.prelude+line)
	cmd.Dir, cmd.Env, cmd.WaitDelay = sh.dir, sh.env, cluster.Timeout
	output, err := cmd.CombinedOutput()
	if strings.HasPrefix(line, "eval ") {
		sh.prelude += line + "\n"
	}
	return sh.toTutorial.Replace(string(output)), err
}
