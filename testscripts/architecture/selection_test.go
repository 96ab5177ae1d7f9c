package architecture

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// go list only warns if a pattern matches nothing, so an area could silently lose packages that have moved.
func TestThePackagesOfTheTargetsExist(t *testing.T) {
	pattern := regexp.MustCompile(`[ '=(]\./([a-z0-9/]+)`)
	for _, name := range []string{"Makefile", ".ci/release/parts", ".ci/test/area.sh", ".ci/test/packages.sh"} {
		text, err := os.ReadFile(filepath.Join("../..", name))
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range pattern.FindAllStringSubmatch(string(text), -1) {
			if _, err := os.Stat(filepath.Join("../..", match[1])); err != nil {
				t.Errorf("%s names ./%s, which does not exist", name, match[1])
			}
		}
	}
}

// Most scripts run only in the release check, which would find a wrong path late.
func TestThePathsInTheCIDirectoryExist(t *testing.T) {
	mention := regexp.MustCompile(`\.ci/[\w./-]*\w`)
	for _, name := range trackedFiles(t) {
		text, err := os.ReadFile(filepath.Join("../..", name))
		if err != nil {
			continue // the file was deleted
		}
		for _, path := range mention.FindAllString(string(text), -1) {
			if _, err := os.Stat(filepath.Join("../..", path)); err != nil {
				t.Errorf("%s names %s, which does not exist", name, path)
			}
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
