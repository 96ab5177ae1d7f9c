package architecture

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// stampUsers are the files and directories that create, store or compare the serials and the epoch of a report.
var stampUsers = []string{
	"reconcile/state/freshness.go", "reconcile/state/reports.go",
	"reconcile/nodeplan/agent.go", "reconcile/planner/preview/model.go", "reconcile/sim/",
}

func TestLayeringDecisionsDoNotCompareTheSerialsOfReports(t *testing.T) {
	c := &decisionChecker{
		t: t, fset: token.NewFileSet(), packages: map[string]*types.Package{},
		info: types.Info{Uses: map[*ast.Ident]types.Object{}},
	}
	for _, root := range []string{"reconcile", "cmd/internal/server"} {
		err := fs.WalkDir(os.DirFS("../.."), root, func(dir string, d fs.DirEntry, err error) error {
			if err == nil && d.IsDir() {
				c.check(dir)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	stamps := map[types.Object]bool{}
	for f := range c.check("reconcile/state").Scope().Lookup("AgentFacts").Type().Underlying().(*types.Struct).Fields() {
		stamps[f] = strings.HasSuffix(f.Name(), "Serial") || f.Name() == "Epoch"
	}
	unused := slices.Clone(stampUsers)
	for use, object := range c.info.Uses {
		if !stamps[object] {
			continue
		}
		at := c.fset.Position(use.Pos())
		covers := func(user string) bool { return strings.HasPrefix(at.Filename, "../../"+user) }
		unused = slices.DeleteFunc(unused, covers)
		if !slices.ContainsFunc(stampUsers, covers) {
			t.Errorf("%s uses Report.%s; use NodeView.Freshness or another method of %s", at, use.Name, stampUsers[0])
		}
	}
	if len(unused) > 0 {
		t.Errorf("found no use in %v", unused)
	}
}

// decisionChecker resolves the names that packages import from reconcile. Other imports stay unresolved, and the
// resulting errors are ignored.
type decisionChecker struct {
	t        *testing.T
	fset     *token.FileSet
	info     types.Info
	packages map[string]*types.Package // by directory
}

// Import implements types.Importer.
func (c *decisionChecker) Import(path string) (*types.Package, error) {
	if dir := strings.TrimPrefix(path, "github.com/ramhq/ram/"); strings.HasPrefix(dir, "reconcile") {
		return c.check(dir), nil
	}
	return nil, errors.ErrUnsupported
}

func (c *decisionChecker) check(dir string) *types.Package {
	if p := c.packages[dir]; p != nil {
		return p
	}
	paths, _ := filepath.Glob(filepath.Join("../..", dir, "*.go"))
	var files []*ast.File
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(c.fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			c.t.Fatal(err)
		}
		files = append(files, file)
	}
	config := types.Config{Importer: c, Error: func(error) {}}
	c.packages[dir], _ = config.Check(dir, c.fset, files, &c.info)
	return c.packages[dir]
}
