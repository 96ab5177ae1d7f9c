package architecture

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestLayeringRulesReject(t *testing.T) {
	const ram = modulePath + "/"
	cases := []struct{ rule, from, to, want string }{
		{"a lower level may be imported", "reconcile/planner", ram + "spec", ""},
		{"levels may be skipped", "cmd/internal/api", ram + "pg", ""},
		{"spec may import pg", "spec", ram + "pg", ""},
		{"pg must not import spec", "pg", ram + "spec", "pg imports spec, which is above it: imports go down only"},
		{"instance uses guard", "pg/instance", ram + "pg/guard", ""},
		{
			"subpackages of instance do not import instance", "pg/instance/datadir", ram + "pg/instance",
			"pg/instance/datadir imports pg/instance, which is above it: imports go down only",
		},
		{
			"guard does not use instance", "pg/guard", ram + "pg/instance",
			"pg/guard imports pg/instance, which is above it: imports go down only",
		},
		{
			"packages of one level do not import each other", "raftstore", ram + "spec/hclspec",
			"raftstore imports spec/hclspec beside it: let a package above join the two",
		},
		{
			"a higher level must not be imported", "reconcile/planner", ram + "pg/instance",
			"reconcile/planner imports pg/instance, which is above it: imports go down only",
		},
		{
			"a subpackage of a higher level must not be imported", "spec", ram + "spec/hclspec",
			"spec imports spec/hclspec, which is above it: imports go down only",
		},
		{
			"main packages must not be imported", "cmd/internal/api", ram + "cmd/ramd",
			"cmd/internal/api imports cmd/ramd, which is above it: imports go down only",
		},
		{"the daemon may import the node packages", "cmd/internal/ramd/daemon", ram + "cmd/internal/node/localpg", ""},
		{"a node package may import a lower one", "cmd/internal/node/jobs", ram + "cmd/internal/node/local", ""},
		{
			"node packages of one level are independent", "cmd/internal/node/jobs", ram + "cmd/internal/node/control",
			"cmd/internal/node/jobs imports cmd/internal/node/control, which is not below it in nodeLevels",
		},
		{
			"a node does not import the server", "cmd/internal/node/localpg", ram + "cmd/internal/server/operator",
			"cmd/internal/node/localpg imports cmd/internal/server/operator, which is above it: imports go down only",
		},
		{
			"the leader loop does not import I/O packages", "reconcile/leader", ram + "raftstore",
			"reconcile/leader imports raftstore: declare the methods that the loop needs, and let cmd/internal pass them in",
		},
		{"the simulation may import decision packages", "reconcile/sim", ram + "reconcile/planner", ""},
		{
			"production code does not import the simulation", "reconcile/leader", ram + "reconcile/sim",
			"reconcile/leader imports reconcile/sim: that package is for tests only",
		},
		{
			"production code does not import test packages", "cmd/ramd", ram + "testscripts",
			"cmd/ramd imports testscripts: that package is for tests only",
		},
		{"test packages may import anything", "testscripts", ram + "raftstore", ""},
		{
			"production code does not import their subpackages", "cmd/ramd", ram + "testscripts/harness/cluster",
			"cmd/ramd imports testscripts/harness/cluster: that package is for tests only",
		},
		{
			"a new package needs a level", "pg/vacuum", "fmt",
			"pg/vacuum has no level: add it to the table in testscripts/architecture/layering_test.go",
		},
		{
			"an imported package needs a level", "cmd/ramd", ram + "pg/vacuum",
			"cmd/ramd imports pg/vacuum, which has no level: add it to the table",
		},
		{"decisions do not access files", "reconcile/planner", "os", "reconcile/planner imports os: decisions are pure; pass the value in"},
		{"decisions start no programs", "pg", "os/exec", "pg imports os/exec: decisions are pure; pass the value in"},
		{"decisions do not access the network", "spec", "net", "spec imports net: decisions are pure; pass the value in"},
		{
			"decisions serve no requests", "reconcile/planner", "net/http",
			"reconcile/planner imports net/http: decisions are pure; pass the value in",
		},
		{
			"decisions do not log", "reconcile/planner", "github.com/rs/zerolog",
			"reconcile/planner imports github.com/rs/zerolog: decisions are pure; pass the value in",
		},
		{
			"decisions use no randomness", "reconcile/planner", "math/rand/v2",
			"reconcile/planner imports math/rand/v2: decisions are pure; pass the value in",
		},
		{"the simulation may use seeded randomness", "reconcile/sim", "math/rand/v2", ""},
		{"addresses may be parsed", "spec", "net/netip", ""},
		{"embedded data is not file access", "pg", "embed", ""},
		{"packages that do I/O may access files", "pg/instance", "os", ""},
	}
	for _, c := range cases {
		t.Run(c.rule, func(t *testing.T) {
			found := importViolations(goPackage{ImportPath: ram + c.from, Imports: []string{c.to}})
			if diff := cmp.Diff(c.want, strings.Join(found, "\n")); diff != "" {
				t.Errorf("%s -> %s (-want +got):\n%s", c.from, c.to, diff)
			}
		})
	}
}

func TestLayeringPurityRejects(t *testing.T) {
	const passIn = ": decisions are pure; pass the value in"
	cases := []struct {
		rule, source, want string
		seeded             bool
	}{
		{
			rule:   "the time may be an argument",
			source: "import \"time\"\nfunc f(now time.Time) time.Time { return now.Add(time.Second) }",
		},
		{rule: "no clock", source: "import \"time\"\nvar t = time.Now()", want: "f.go:3: uses time.Now" + passIn},
		{
			rule: "no clock under another name", source: "import clock \"time\"\nvar now = clock.Now",
			want: "f.go:3: uses clock.Now" + passIn,
		},
		{
			rule: "no elapsed time", source: "import \"time\"\nfunc f(t time.Time) any { return time.Since(t) }",
			want: "f.go:3: uses time.Since" + passIn,
		},
		{
			rule: "no timers", source: "import \"time\"\nfunc f() { <-time.After(1) }",
			want: "f.go:3: uses time.After" + passIn,
		},
		{rule: "no files", source: "import \"os\"\nvar _ = os.Args", want: "f.go:3: uses os.Args" + passIn},
		{
			rule: "no goroutines", source: "\nfunc f() { go f() }",
			want: "f.go:3: starts a goroutine: decisions are pure; leave concurrency to the caller",
		},
		{
			rule: "nothing printed", source: "import \"fmt\"\nfunc f() { fmt.Println(1) }",
			want: "f.go:3: uses fmt.Println" + passIn,
		},
		{rule: "strings may be formatted", source: "import \"fmt\"\nvar s = fmt.Sprint(1)"},
		{
			rule: "no dot imports", source: "import . \"time\"\nvar t = Now()",
			want: `f.go:2: dot import of "time": it hides where names come from`,
		},
		{
			rule: "no randomness", source: "import \"math/rand/v2\"\nvar n = rand.New(rand.NewPCG(1, 2))",
			want: "f.go:3: uses rand.New" + passIn + "\nf.go:3: uses rand.NewPCG" + passIn,
		},
		{
			rule:   "seeded randomness in the simulation",
			source: "import \"math/rand/v2\"\nvar n = rand.New(rand.NewPCG(1, 2))", seeded: true,
		},
		{
			rule: "no unseeded randomness in the simulation", source: "import \"math/rand/v2\"\nvar n = rand.IntN(6)",
			seeded: true, want: "f.go:3: uses rand.IntN" + passIn,
		},
	}
	for _, c := range cases {
		t.Run(c.rule, func(t *testing.T) {
			found, err := impurities("f.go", "f.go", "package f\n"+c.source, c.seeded)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(c.want, strings.Join(found, "\n")); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestLayeringTopLevelRejectsUnknownEntries(t *testing.T) {
	found := topLevelViolations([]string{".ci/run", "Makefile", "cmd/ramd/main.go", "internal/x.go", "docs.md"})
	want := []string{"internal/x.go", "docs.md"}
	for i := range found {
		found[i], _, _ = strings.Cut(found[i], ":")
	}
	if diff := cmp.Diff(want, found); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
