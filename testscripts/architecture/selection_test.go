package architecture

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// featureSuite is a row of .ci/features.
type featureSuite struct {
	name string
	// paths are parts of the paths of its files, and words are parts of the names of its tests.
	paths, words []string
}

func readFeatureSuites(t *testing.T) (suites []featureSuite) {
	t.Helper()
	text, err := os.ReadFile("../../.ci/features")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		columns := strings.Fields(line)
		if len(columns) == 0 || strings.HasPrefix(line, "#") {
			continue
		}
		if len(columns) != 3 {
			t.Fatalf(".ci/features: want three columns: %s", line)
		}
		suites = append(suites, featureSuite{columns[0], strings.Split(columns[1], ","), strings.Split(columns[2], ",")})
	}
	return suites
}

// containsAny reports whether a text contains one of parts.
func containsAny(text string, parts []string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

// subtestName captures the name of a subtest whose name is a literal.
var subtestName = regexp.MustCompile(`\.(?:Part|Run)\("([^"]+)"`)

// clusterTestNames returns the names of the tests and subtests in testscripts, apart from this package.
func clusterTestNames(t *testing.T) []string {
	t.Helper()
	files, _ := filepath.Glob("../*/*_test.go")
	names := map[string]bool{}
	for _, file := range files {
		if strings.HasPrefix(file, "../architecture/") {
			continue
		}
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, pattern := range []*regexp.Regexp{testFunction, subtestName} {
			for _, match := range pattern.FindAllSubmatch(source, -1) {
				names[strings.ReplaceAll(string(match[1]), " ", "_")] = true
			}
		}
	}
	return slices.Collect(maps.Keys(names))
}

func TestTheTableOfFeatureSuitesIsCurrent(t *testing.T) {
	sources := slices.DeleteFunc(trackedFiles(t), func(file string) bool { return !strings.HasSuffix(file, ".go") })
	tests := clusterTestNames(t)
	var allPaths []string
	for _, suite := range readFeatureSuites(t) {
		allPaths = append(allPaths, suite.paths...)
		for _, path := range suite.paths {
			if !slices.ContainsFunc(sources, func(file string) bool { return strings.Contains(file, path) }) {
				t.Errorf(".ci/features: %s: no path of a Go file contains %q", suite.name, path)
			}
		}
		for _, word := range suite.words {
			if !slices.ContainsFunc(tests, func(test string) bool { return strings.Contains(test, word) }) {
				t.Errorf(".ci/features: %s: no test in testscripts has %q in its name", suite.name, word)
			}
		}
	}
	// A feature without nightly tests needs no row, so only those with tests of their own name are required.
	featureFile := regexp.MustCompile(`^(?:reconcile|cmd/internal)/feature/([a-z]+)/`)
	for _, file := range sources {
		match := featureFile.FindStringSubmatch(file)
		if match == nil || containsAny(file, allPaths) {
			continue
		}
		word := strings.ToUpper(match[1][:1]) + match[1][1:]
		if i := slices.IndexFunc(tests, func(test string) bool { return strings.Contains(test, word) }); i >= 0 {
			t.Errorf("a change of %s would not run %s: add the feature to .ci/features", file, tests[i])
		}
	}
}

func TestACommitSelectsItsShareAndItsFeatures(t *testing.T) {
	script, err := filepath.Abs("../../.ci/select.sh")
	if err != nil {
		t.Fatal(err)
	}
	const prelude = `git init -q -b work .
commit() { mkdir -p "$(dirname "$1")"; echo "$RANDOM" >>"$1"; git add .; git commit -qm "$1"; }
commit README.md
`
	for _, test := range []struct{ name, commands, want string }{
		{"commits are counted", "commit a; commit b; $0 share", "3"},
		{
			"a merge counts once",
			"git switch -qc topic; commit a; commit b; git switch -q work; git merge -q --no-ff --no-edit topic; $0 share", "2",
		},
		{"a lone commit is numbered by its hash", "echo $(($($0 share) - 0x$(git rev-parse HEAD | cut -c1-8)))", "0"},
		{"there is no repository", "rm -r .git; $0 share; $0 features", ""},
		{"a lone commit has no base", "$0 features", ""},
		{"the parent is the default base", "commit x/endpoint/a.go; commit pg/hotset/a.go; $0 features", "prewarm"},
		{"a base covers several commits", "commit x/endpoint/a.go; commit x/pooler/a.go; $0 features HEAD~2", "pooler endpoint"},
		{"an unknown base is ignored", "commit x/endpoint/a.go; $0 features 0000000", "endpoint"},
		{
			"the remote's main branch is a base",
			"git update-ref refs/remotes/origin/main HEAD; commit x/endpoint/a.go; commit a; $0 features", "endpoint",
		},
		{
			"the remote has the commit already",
			"commit x/endpoint/a.go; git update-ref refs/remotes/origin/main HEAD; $0 features", "endpoint",
		},
		{"a file leaves a feature", "commit x/endpoint/a.go; git mv x/endpoint/a.go .; commit b; $0 features", "endpoint"},
		{"documents and the core select nothing", "commit x/endpoint/a.md; commit pg/spool.go; $0 features HEAD~2", ""},
		{"features have suites", "$0 suites pooler endpoint", "Pool pooler Endpoint"},
		{"an unknown feature is an error", "$0 suites typo || echo failed", "failed"},
	} {
		t.Run(test.name, func(t *testing.T) {
			var stderr strings.Builder
			cmd := exec.Command("bash", "-euc", prelude+test.commands, script)
			cmd.Dir, cmd.Stderr = t.TempDir(), &stderr
			cmd.Env = []string{
				"PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1", "GIT_CEILING_DIRECTORIES=" + filepath.Dir(cmd.Dir),
				"EMAIL=ci@example.org", "GIT_AUTHOR_NAME=CI", "GIT_COMMITTER_NAME=CI",
			}
			out, err := cmd.Output()
			if got := strings.Join(strings.Fields(string(out)), " "); err != nil || got != test.want {
				t.Errorf("got %q, %v; want %q\n%s", got, err, test.want, &stderr)
			}
		})
	}
}

// make ignores the errors of go list, so an area would silently lose a package that has moved.
func TestThePackagesInTheMakefileExist(t *testing.T) {
	text, err := os.ReadFile("../../Makefile")
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range regexp.MustCompile(`[ '=]\./([a-z0-9/]+)`).FindAllStringSubmatch(string(text), -1) {
		if _, err := os.Stat(filepath.Join("../..", match[1])); err != nil {
			t.Errorf("the Makefile names ./%s, which does not exist", match[1])
		}
	}
}

// CI does not repeat a test that has passed with -short, unless it was skipped or has called testenv.Abridged.
func TestShortOnlySkipsTests(t *testing.T) {
	files := token.NewFileSet()
	for _, name := range trackedFiles(t) {
		if !strings.HasSuffix(name, ".go") || strings.HasPrefix(name, "pg/pgtest/testenv/") {
			continue
		}
		file, err := parser.ParseFile(files, filepath.Join("../..", name), nil, parser.SkipObjectResolution)
		if err != nil {
			continue // the file was deleted, or the compiler reports the error
		}
		ast.Inspect(file, func(node ast.Node) bool {
			if branch, ok := node.(*ast.IfStmt); ok && onlySkips(branch) {
				return false
			}
			if call, ok := node.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "testing.Short" {
				t.Errorf("%s:%d: skip the test, or use testenv.Abridged; otherwise CI never runs it in full",
					name, files.Position(call.Pos()).Line)
			}
			return true
		})
	}
}

// onlySkips reports whether a branch does nothing but skip the test.
func onlySkips(branch *ast.IfStmt) bool {
	if branch.Else != nil || len(branch.Body.List) != 1 {
		return false
	}
	statement, ok := branch.Body.List[0].(*ast.ExprStmt)
	return ok && strings.Contains(types.ExprString(statement.X), ".Skip")
}
