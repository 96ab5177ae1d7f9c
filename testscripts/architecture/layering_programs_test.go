package architecture

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestLayeringOnlyTestenvWritesPrograms(t *testing.T) {
	files := token.NewFileSet()
	for _, name := range trackedFiles(t) {
		if !strings.HasSuffix(name, ".go") || strings.HasPrefix(name, "pg/pgtest/testenv/") {
			continue
		}
		file, err := parser.ParseFile(files, filepath.Join("../..", name), nil, parser.SkipObjectResolution)
		if err != nil {
			continue // the file was deleted, or the compiler reports the error
		}
		for node := range ast.Preorder(file) {
			call, ok := node.(*ast.CallExpr)
			if !ok || len(call.Args) != 3 || types.ExprString(call.Fun) != "os.WriteFile" {
				continue
			}
			if mode, _ := strconv.ParseInt(types.ExprString(call.Args[2]), 0, 0); mode&0o111 != 0 {
				t.Errorf(`%s:%d: use testenv.WriteProgram, or running the file may fail with "text file busy"`,
					name, files.Position(call.Pos()).Line)
			}
		}
	}
}
