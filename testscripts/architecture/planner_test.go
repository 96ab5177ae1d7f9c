package architecture

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// plannerParts lists the files of package planner by part, from the bottom up. A file uses only its own part and
// earlier ones. reconcile/planner/DESIGN.md describes the parts.
var plannerParts = [][]string{
	{"doc", "plan", "fingerprint"},
	{"listchanges", "changes", "derived", "revert", "waitingrenames", "objectchanges", "revisions"},
	{"cluster", "cluster_backups", "cluster_data", "cluster_drift", "cluster_replication", "cluster_settings", "cluster_tree", "cluster_witness"},
	{"pools"},
	{"run"},
	{"builder", "window"},
	{"assignment"},
	{"upgrade"},
	{"rejections", "rejected", "effects", "destroy", "destinations", "lockouts", "format", "sizing"},
	{"noprimary"},
	{"members", "removal"},
	{"restart", "restartorder", "slotcopies", "withheld", "minimums", "gone", "serving"},
	{"server", "configure"},
	{"operations"},
	{"data", "clone", "firstcopy"},
	{"witness"},
	{"sync"},
	{"objects", "pooler"},
	{"prune"},
	{"diff"},
}

func TestLayeringPlannerPartsDependOnEarlierOnes(t *testing.T) {
	partOf := func(path string) int {
		name := strings.TrimSuffix(filepath.Base(path), ".go")
		return slices.IndexFunc(plannerParts, func(files []string) bool { return slices.Contains(files, name) })
	}
	paths, err := filepath.Glob("../../reconcile/planner/*.go")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found no files: %v", err)
	}
	fset := token.NewFileSet()
	var files []*ast.File
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		if partOf(path) < 0 {
			t.Fatalf("%s belongs to no part; add it to plannerParts", path)
		}
		file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, file)
	}
	// Only the package's own names matter, so its imports stay unresolved, and the resulting errors are ignored.
	config, info := types.Config{Error: func(error) {}}, types.Info{Uses: map[*ast.Ident]types.Object{}}
	planner, _ := config.Check("planner", fset, files, &info)
	for use, object := range info.Uses {
		from, to := fset.Position(use.Pos()), fset.Position(object.Pos())
		if object.Pkg() == planner && partOf(to.Filename) > partOf(from.Filename) {
			t.Errorf("%s uses %s of the later part %s; move it down", from, use.Name, filepath.Base(to.Filename))
		}
	}
}
