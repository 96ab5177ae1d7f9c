package architecture

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"slices"
	"testing"
)

// go doc shows no such comment, and the definitions in them were copied from file to file.
func TestNoFileBeginsWithADetachedComment(t *testing.T) {
	for _, file := range trackedFiles(t) {
		if path.Ext(file) != ".go" {
			continue
		}
		lines, err := detachedComments(filepath.Join("../..", file), nil)
		if os.IsNotExist(err) {
			continue // deleted, and not committed yet
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, line := range lines {
			t.Errorf("%s:%d: detached comment: attach it to a declaration, or move it to the documentation of the package",
				file, line)
		}
	}
}

func TestDetachedComments(t *testing.T) {
	for _, c := range []struct {
		name, source string
		want         []int
	}{
		{"after the imports", "package f\nimport \"os\"\n\n// A term.\n\n// F is.\nfunc F() {}", []int{4}},
		{"without imports", "package f\n\n// A term.\n\nvar v int", []int{3}},
		{"without declarations", "package f\n\n// A term.\n", []int{3}},
		{"of the package and of a declaration", "// Package f is.\npackage f\n\n// F is.\nfunc F() {}", nil},
		{"of an import", "package f\nimport _ \"embed\" // for the page\n\nvar v int", nil},
		{"a directive", "package f\n\n//go:generate true\n\nvar v int", nil},
		{"a heading between declarations", "package f\nvar v int\n\n// Reads.\n\nvar w int", nil},
	} {
		got, err := detachedComments("f.go", c.source)
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: got lines %v and error %v, want %v", c.name, got, err, c.want)
		}
	}
}

// detachedComments returns the lines of the comments between a file's imports and its first declaration that do not
// document that declaration. The arguments are as for parser.ParseFile.
func detachedComments(filename string, src any) (lines []int, err error) {
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, filename, src, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	from, to := file.Name.End(), file.FileEnd
	for _, declaration := range file.Decls {
		if general, ok := declaration.(*ast.GenDecl); ok && general.Tok == token.IMPORT {
			from = general.End()
			continue
		}
		to = startWithDoc(declaration)
		break
	}
	for _, group := range file.Comments {
		line := positions.Position(group.Pos()).Line
		isDirective := group.Text() == ""
		if line > positions.Position(from).Line && group.Pos() < to && !isDirective {
			lines = append(lines, line)
		}
	}
	return lines, nil
}

// startWithDoc returns the position of a declaration's doc comment, or of the declaration if it has none.
func startWithDoc(declaration ast.Decl) token.Pos {
	var doc *ast.CommentGroup
	switch declaration := declaration.(type) {
	case *ast.FuncDecl:
		doc = declaration.Doc
	case *ast.GenDecl:
		doc = declaration.Doc
	}
	if doc == nil {
		return declaration.Pos()
	}
	return doc.Pos()
}
