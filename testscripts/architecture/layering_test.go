package architecture

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const modulePath = "github.com/ramhq/ram"

// levels lists the packages from the bottom up: a package imports only packages of levels before its own.
// A name that ends in "/..." stands for everything below it.
var levels = [][]string{
	0: {
		"pg", "pg/hba", "pg/base/backoff", "pg/base/clock", "pg/base/pace", "pg/base/sysuser", "pg/base/secretfile",
		"pg/base/strictjson", "pg/backup/objstore", "pg/backup/zstdenc",
		"reconcile/config", "reconcile/monitor", "reconcile/review", "reconcile/routing", "reconcile/source", // only documentation
	},
	1: {
		"spec", "reconcile/state/access", "reconcile/state/promotion", "reconcile/state/rejoin", "pg/base/flock", "pg/base/socket",
		"pg/internal/...",
		"pg/backup/ident", "pg/backup/objstore/...",
	},
	2: {"reconcile/state", "examples"},
	3: {
		"reconcile/failover/readiness", "reconcile/config/pgconf", "reconcile/routing/pooling",
		"reconcile/routing/endpoint", "reconcile/monitor/contention",
	},
	4: {"reconcile/failover/liveness", "reconcile/failover/wording", "reconcile/review/lockout", "reconcile/monitor/activity"},
	5: {
		"reconcile/backups", "reconcile/failover", "reconcile/source/filechange", "reconcile/nodeplan",
		"reconcile/monitor/notify",
		"reconcile/config/objects",
	},
	6:  {"reconcile/review/impact", "reconcile/failover/dryrun", "reconcile/failover/survival", "reconcile/backups/extraction"},
	7:  {"reconcile/operation", "reconcile/review/checklist", "reconcile/review/routine"},
	8:  {"reconcile/operation/..."},
	9:  {"reconcile/planner"},
	10: {"reconcile/planner/preview", "reconcile/monitor/health"},
	11: {"reconcile/source/approval"},
	12: {"reconcile/source/gitsync"},
	13: {"reconcile/monitor/status", "reconcile/reservation"},
	14: {"reconcile/round"},
	15: {"reconcile/sim"},
	16: {
		"spec/hclspec", "raftstore", "pg/guard", "pg/walstore", "pg/backup", "spec/ramdconf",
		"spec/hostfile",
	},
	17: {"pg/backup/...", "pg/instance/...", "spec/specfile", "spec/gitrepo"},
	18: {"pg/instance", "pg/pgraft"},
	19: {"reconcile/agent", "reconcile/leader"},
	20: {"cmd/internal/base/..."},
	21: {"cmd/internal/api", "cmd/internal/catalog", "cmd/internal/routing/pooler/pgbouncer"},
	22: {"cmd/internal/render", "cmd/internal/cluster/...", "cmd/internal/node/..."},
	23: {"cmd/internal/server/...", "cmd/internal/feature", "cmd/internal/feature/...", "cmd/internal/routing/..."},
	24: {"cmd/internal/ramd/...", "cmd/internal/ctl/..."},
	25: {"cmd/internal/ramd", "cmd/internal/ctl"},
	26: {"cmd/ramctrl", "cmd/ramd", "cmd/packages"},
}

// Packages of the levels from firstIO to lastIO access files, processes and the network. The control loops, on the
// level loops, must not import those packages. They declare interfaces with the methods that they need.
const (
	firstIO = 16
	lastIO  = 18
	loops   = 19
)

// sameLevel lists the permitted imports within one level.
var sameLevel = map[string]bool{
	// A line of pg_hba.conf selects connections by properties that pg defines.
	"pg/hba -> pg": true,
	// Recovery and cloning build on the data directory and the programs; Go forbids the cycles.
	"pg/instance/... -> pg/instance/...": true,
	// Taking and restoring read and write the archive; Go forbids the cycles.
	"pg/backup/... -> pg/backup/...": true,
	// The cluster key file holds the password key.
	"cmd/internal/base/... -> cmd/internal/base/...": true,
	// nodeLevels orders these packages.
	"cmd/internal/node/... -> cmd/internal/node/...": true,
	// The protocols share one backend.
	"cmd/internal/server/... -> cmd/internal/server/...": true,
	// A feature implements the hooks.
	"cmd/internal/feature/... -> cmd/internal/feature": true,
	// The service of a feature builds on operator.Core.
	"cmd/internal/feature/... -> cmd/internal/server/...": true,
	// The service of a feature builds on operator.Core.
	"cmd/internal/feature -> cmd/internal/server/...": true,
	// The daemon starts the background services.
	"cmd/internal/ramd/... -> cmd/internal/ramd/...": true,
	// The commands share flags, output and progress display.
	"cmd/internal/ctl/... -> cmd/internal/ctl/...": true,
}

// nodeLevels orders the packages below nodePrefix, which share one of the levels, in the same way.
var nodeLevels = [][]string{
	{"adopt", "logfiles", "memory", "repositories", "usage", "witness"},
	{"basebackup", "local"},
	{"disks"},
	{"archive", "backupcheck", "certificates", "declared", "nodetest", "pitr", "roles"},
	{"control", "jobs", "opening", "slotcopy", "tablestats"},
	{"provision", "release", "upgrades"},
	{"hostcheck"},
	{"localpg"},
}

const nodePrefix = "cmd/internal/node/"

// nodeLevelOf returns the index of a package in nodeLevels, or -1.
func nodeLevelOf(name string) int {
	return slices.IndexFunc(nodeLevels, func(level []string) bool {
		return slices.Contains(level, strings.TrimPrefix(name, nodePrefix))
	})
}

// testOnly packages and their subpackages may import anything, and production code must not import them. The exceptions
// are reconcile/sim and nodetest, which also have levels and may import only lower levels.
var testOnly = []string{
	"reconcile/sim", "reconcile/reconciletest", "pg/pgtest", "spec/gitrepo/gittest", "testscripts",
	"cmd/internal/node/nodetest", "reconcile/state/converged", "cmd/internal/server/httpapi/backendtest",
	"cmd/internal/server/httpapi/conformance",
}

// purity reports whether a package's results must depend only on its arguments, and whether it may use seeded
// randomness, which the simulation needs. A new package below reconcile is pure unless it is exempted here.
func purity(name string) (pure, seeded bool) {
	switch name {
	case "reconcile/agent", "reconcile/leader", "reconcile/reconciletest", "reconcile/reconciletest/fieldtest":
		return false, false
	case "spec", "pg", "pg/hba", "pg/base/backoff", "pg/base/strictjson":
		return true, false
	}
	return strings.HasPrefix(name, "reconcile/"), name == "reconcile/sim"
}

// goPackage is a subset of the output of `go list -json`.
type goPackage struct {
	Dir        string
	ImportPath string
	GoFiles    []string
	Imports    []string
}

func (p goPackage) name() string { return strings.TrimPrefix(p.ImportPath, modulePath+"/") }

func TestLayeringImportsGoDownOnly(t *testing.T) {
	for _, p := range listPackages(t) {
		for _, violation := range importViolations(p) {
			t.Error(violation)
		}
	}
}

// The levels alone would allow it, because the pure decisions are below all packages that do I/O.
func TestLayeringPgDoesNotImportReconcile(t *testing.T) {
	const format = `{{.ImportPath}} {{join .Imports " "}} {{join .TestImports " "}} {{join .XTestImports " "}}`
	out, err := exec.Command("go", "list", "-f", format, "../../pg/...").Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		name, imports, _ := strings.Cut(line, " ")
		for imported := range strings.FieldsSeq(imports) {
			if strings.HasPrefix(imported, modulePath+"/reconcile/") {
				t.Errorf("%s imports %s: move the type to pg, or the code that executes decisions to cmd/internal",
					name, imported)
			}
		}
	}
}

func TestLayeringRamctrlLinksNoServer(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "../../cmd/ramctrl").Output()
	if err != nil {
		t.Fatal(err)
	}
	for name := range strings.FieldsSeq(string(out)) {
		if strings.HasPrefix(name, modulePath+"/cmd/internal/server/") {
			t.Errorf("ramctrl links %s: move the shared declarations to cmd/internal/api", name)
		}
	}
}

func TestLayeringPurePackagesReadNothingAmbient(t *testing.T) {
	for _, p := range listPackages(t) {
		isPure, seeded := purity(p.name())
		if !isPure {
			continue
		}
		for _, file := range p.GoFiles {
			violations, err := impurities(path.Join(p.name(), file), filepath.Join(p.Dir, file), nil, seeded)
			if err != nil {
				t.Error(err)
			}
			for _, violation := range violations {
				t.Error(violation)
			}
		}
	}
}

// The vendors' SDKs take minutes to compile and seconds to link.
func TestLayeringOnlyRamdAndStorageTestsLinkTheCloudSDKs(t *testing.T) {
	list := exec.Command("go", "list", "-e", "-test", "-f", `{{.ImportPath}}: {{join .Deps " "}}`, "./...")
	list.Dir = "../.."
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	sdk := regexp.MustCompile(` (github\.com/aws|github\.com/Azure|google\.golang\.org/api|cloud\.google\.com)/\S*`)
	allowed := regexp.MustCompile(`^(cmd/ramd|testscripts/stores|pg/backup/objstore/\w+)(\.test| |$)`)
	for line := range strings.Lines(string(out)) {
		name, dependencies, _ := strings.Cut(strings.TrimPrefix(line, modulePath+"/"), ":")
		if found := sdk.FindString(dependencies); found != "" && !allowed.MatchString(name) {
			t.Errorf("%s depends on%s: use pg/backup/objstore, and leave the import of its drivers to cmd/ramd",
				name, found)
		}
	}
}

// From v1.8.1, azblob imports Apache Arrow for a listing format that ram does not request. Arrow and its dependencies
// add a sixth to the time of the first build.
func TestLayeringRamdLinksNoArrow(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", "../../cmd/ramd").Output()
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(out, []byte("github.com/apache/arrow-go/")) {
		t.Error(`ramd links Apache Arrow: see "Dependencies" in testscripts/release/README.md`)
	}
}

func TestLayeringTopLevelHasOnlyKnownEntries(t *testing.T) {
	for _, violation := range topLevelViolations(trackedFiles(t)) {
		t.Error(violation)
	}
}

// trackedFiles returns the files of the checkout that git tracks, relative to its top.
func trackedFiles(t *testing.T) []string {
	t.Helper()
	// safe.directory: the checkout may belong to another user.
	files, err := exec.Command("git", "-c", "safe.directory=*", "-C", "../..", "ls-files").Output()
	if err != nil {
		t.Skipf("not a git checkout: %v", err)
	}
	return strings.Fields(string(files))
}

// listPackages returns the module's packages that have non-test files, including those that do not compile.
func listPackages(t *testing.T) []goPackage {
	t.Helper()
	list := exec.Command("go", "list", "-e", "-json=Dir,ImportPath,GoFiles,Imports", "./...")
	list.Dir = "../.."
	var stderr bytes.Buffer
	list.Stderr = &stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.String())
	}
	var packages []goPackage
	for decoder := json.NewDecoder(bytes.NewReader(out)); ; {
		var p goPackage
		switch err := decoder.Decode(&p); {
		case errors.Is(err, io.EOF):
			if len(packages) == 0 {
				t.Fatal("go list shows no package with non-test files")
			}
			return packages
		case err != nil:
			t.Fatalf("go list: %v", err)
		}
		if len(p.GoFiles) > 0 {
			packages = append(packages, p)
		}
	}
}

// importViolations returns the forbidden imports of a package.
func importViolations(p goPackage) []string {
	from := p.name()
	fromRule, fromLevel, known := levelOf(from)
	switch {
	case !known && isTestOnly(from):
		return nil
	case !known, strings.HasPrefix(from, nodePrefix) && nodeLevelOf(from) < 0:
		return []string{from + " has no level: add it to the table in testscripts/architecture/layering_test.go"}
	}
	isPure, seeded := purity(from)
	var found []string
	for _, imported := range p.Imports {
		to, internal := strings.CutPrefix(imported, modulePath+"/")
		if !internal {
			if isPure && ambient(imported) && !(seeded && isRand(imported)) {
				found = append(found, fmt.Sprintf(
					"%s imports %s: decisions are pure; pass the value in", from, imported))
			}
			continue
		}
		toRule, toLevel, known := levelOf(to)
		switch {
		case isTestOnly(to) && !isTestOnly(from):
			found = append(found, fmt.Sprintf("%s imports %s: that package is for tests only", from, to))
		case !known:
			found = append(found, fmt.Sprintf("%s imports %s, which has no level: add it to the table", from, to))
		case fromLevel == loops && firstIO <= toLevel && toLevel <= lastIO:
			found = append(found, fmt.Sprintf(
				"%s imports %s: declare the methods that the loop needs, and let cmd/internal pass them in", from, to))
		case toLevel > fromLevel:
			found = append(found, fmt.Sprintf("%s imports %s, which is above it: imports go down only", from, to))
		case toLevel == fromLevel && !sameLevel[fromRule+" -> "+toRule]:
			found = append(found, fmt.Sprintf("%s imports %s beside it: let a package above join the two", from, to))
		case strings.HasPrefix(from, nodePrefix) && strings.HasPrefix(to, nodePrefix) &&
			nodeLevelOf(to) >= nodeLevelOf(from):
			found = append(found, fmt.Sprintf("%s imports %s, which is not below it in nodeLevels", from, to))
		}
	}
	return found
}

func isTestOnly(name string) bool {
	return slices.ContainsFunc(testOnly, func(top string) bool {
		return name == top || strings.HasPrefix(name, top+"/")
	})
}

// levelOf returns the entry of levels that matches a package, and its level. An exact match takes precedence over a
// "/..." pattern.
func levelOf(name string) (rule string, level int, known bool) {
	for level, packages := range levels {
		if slices.Contains(packages, name) {
			return name, level, true
		}
	}
	for level, packages := range levels {
		for _, rule := range packages {
			if prefix, isTree := strings.CutSuffix(rule, "..."); isTree && strings.HasPrefix(name, prefix) {
				return rule, level, true
			}
		}
	}
	return "", 0, false
}

// ambient reports whether an import gives access to state other than a function's arguments. net/netip and net/url only
// parse.
func ambient(imported string) bool {
	switch imported {
	case "net/netip", "net/url":
		return false
	case "os", "net", "syscall", "log", "io/ioutil", "math/rand", "math/rand/v2", "crypto/rand", "unsafe":
		return true
	}
	for _, tree := range []string{"os/", "net/", "log/", "golang.org/x/sys/", "github.com/rs/zerolog"} {
		if strings.HasPrefix(imported, tree) {
			return true
		}
	}
	return false
}

func isRand(imported string) bool { return imported == "math/rand" || imported == "math/rand/v2" }

// ambientNames lists the functions of otherwise harmless packages that read the clock or the environment, or use the
// terminal.
var ambientNames = map[string][]string{
	"time":          {"Now", "Since", "Until", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick", "Sleep", "Local"},
	"fmt":           {"Print", "Printf", "Println", "Scan", "Scanf", "Scanln"},
	"path/filepath": {"Abs", "EvalSymlinks", "Glob", "Walk", "WalkDir"},
}

// seededNames lists the parts of math/rand that seeded randomness needs. Everything else uses the global source.
var seededNames = []string{
	"New", "NewPCG", "NewChaCha8", "NewSource", "NewZipf", "Rand", "Source", "PCG", "ChaCha8", "Zipf",
}

// impurities lists the locations where a file of a pure package starts a goroutine or uses ambient state. src is as for
// parser.ParseFile; label is the file name in messages.
func impurities(label, filename string, src any, seeded bool) ([]string, error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, filename, src, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var found []string
	report := func(node ast.Node, what string) {
		found = append(found, fmt.Sprintf("%s:%d: %s", label, files.Position(node.Pos()).Line, what))
	}
	imports := importNames(file)
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.ImportSpec:
			if node.Name != nil && node.Name.Name == "." {
				report(node, "dot import of "+node.Path.Value+": it hides where names come from")
			}
		case *ast.GoStmt:
			report(node, "starts a goroutine: decisions are pure; leave concurrency to the caller")
		case *ast.SelectorExpr:
			qualifier, isName := node.X.(*ast.Ident)
			if isName && ambientName(imports[qualifier.Name], node.Sel.Name, seeded) {
				report(node, fmt.Sprintf("uses %s.%s: decisions are pure; pass the value in",
					qualifier.Name, node.Sel.Name))
			}
		}
		return true
	})
	return found, nil
}

// importNames maps a file's local import names to import paths.
func importNames(file *ast.File) map[string]string {
	names := make(map[string]string)
	for _, spec := range file.Imports {
		imported, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			continue // the compiler reports this
		}
		name := path.Base(strings.TrimSuffix(imported, "/v2"))
		if spec.Name != nil {
			name = spec.Name.Name
		}
		names[name] = imported
	}
	return names
}

func ambientName(imported, name string, seeded bool) bool {
	switch {
	case isRand(imported):
		return !seeded || !slices.Contains(seededNames, name)
	case slices.Contains(ambientNames[imported], name):
		return true
	default:
		return imported == "os"
	}
}

// topLevelViolations returns the top-level entries that are not permitted.
func topLevelViolations(files []string) []string {
	permitted := []string{
		"cmd", "reconcile", "spec", "raftstore", "pg", "examples", "testscripts",
		"go.mod", "go.sum", "Makefile", "README.md", "LICENSE",
		"ARCHITECTURE.md", "BENCHMARKS.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", "findings",
	}
	var found []string
	for _, file := range files {
		entry, _, _ := strings.Cut(file, "/")
		if !slices.Contains(permitted, entry) && !strings.HasPrefix(entry, ".") {
			found = append(found, fmt.Sprintf(
				"%s: the top level holds %s and dot files only", file, strings.Join(permitted, ", ")))
		}
	}
	return found
}
