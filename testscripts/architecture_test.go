package testscripts

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// quoted matches inline code in Markdown.
var quoted = regexp.MustCompile("`([^`\n]+)`")

// goName is a qualified Go name, such as state.Record or leader.Leader.Run.
var goName = regexp.MustCompile(`^[a-z]+(\.[A-Z][A-Za-z0-9]*)+$`)

// TestArchitectureNamesExist fails if ARCHITECTURE.md mentions a package, file or Go name that no longer exists.
func TestArchitectureNamesExist(t *testing.T) {
	page, err := os.ReadFile("../ARCHITECTURE.md")
	if err != nil {
		t.Fatal(err)
	}
	names := exportedNames(t)
	for _, match := range quoted.FindAllStringSubmatch(string(page), -1) {
		text := match[1]
		switch {
		case goName.MatchString(text):
			if !names[text] {
				t.Errorf("ARCHITECTURE.md names %s, which does not exist", text)
			}
		case strings.Contains(text, "/") && !strings.ContainsAny(text, " <>"):
			if _, err := os.Stat(filepath.Join("..", text)); err != nil {
				t.Errorf("ARCHITECTURE.md names %s, which does not exist", text)
			}
		}
	}
}

// exportedNames returns the exported names of all packages, qualified as code outside of the package writes them.
// Methods and fields are qualified with their type.
func exportedNames(t *testing.T) map[string]bool {
	t.Helper()
	names := map[string]bool{}
	for _, file := range trackedFiles(t) {
		if path.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") {
			continue
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), filepath.Join("..", file), nil, parser.SkipObjectResolution)
		if os.IsNotExist(err) {
			continue // deleted, and not committed yet
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, declaration := range parsed.Decls {
			for _, name := range declaredNames(declaration) {
				names[parsed.Name.Name+"."+name] = true
			}
		}
	}
	return names
}

func declaredNames(declaration ast.Decl) []string {
	switch declaration := declaration.(type) {
	case *ast.FuncDecl:
		if declaration.Recv == nil {
			return []string{declaration.Name.Name}
		}
		receiver := declaration.Recv.List[0].Type
		if pointer, ok := receiver.(*ast.StarExpr); ok {
			receiver = pointer.X
		}
		if named, ok := receiver.(*ast.Ident); ok {
			return []string{named.Name + "." + declaration.Name.Name}
		}
	case *ast.GenDecl:
		var names []string
		for _, one := range declaration.Specs {
			switch one := one.(type) {
			case *ast.TypeSpec:
				names = append(names, one.Name.Name)
				if fields, ok := one.Type.(*ast.StructType); ok {
					for _, field := range fields.Fields.List {
						for _, name := range field.Names {
							names = append(names, one.Name.Name+"."+name.Name)
						}
					}
				}
			case *ast.ValueSpec:
				for _, name := range one.Names {
					names = append(names, name.Name)
				}
			}
		}
		return names
	}
	return nil
}

// inComment matches a qualified Go name in running text, and captures the package and the name.
var inComment = regexp.MustCompile(`\b([a-z]+)\.([A-Z][A-Za-z0-9]*)\b`)

// TestArchitectureNamesInCommentsExist fails if a comment mentions a qualified name that no longer exists.
func TestArchitectureNamesInCommentsExist(t *testing.T) {
	names := exportedNames(t)
	packages := map[string]bool{}
	for name := range names {
		packages[name[:strings.IndexByte(name, '.')]] = true
	}
	for _, file := range trackedFiles(t) {
		if path.Ext(file) != ".go" {
			continue
		}
		positions := token.NewFileSet()
		parsed, err := parser.ParseFile(positions, filepath.Join("..", file), nil,
			parser.ParseComments|parser.SkipObjectResolution)
		if os.IsNotExist(err) {
			continue // deleted, and not committed yet
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, group := range parsed.Comments {
			for _, comment := range group.List {
				for _, match := range inComment.FindAllStringSubmatch(comment.Text, -1) {
					if packages[match[1]] && !names[match[0]] {
						t.Errorf("%s: the comment names %s, which does not exist",
							positions.Position(comment.Pos()), match[0])
					}
				}
			}
		}
	}
}
