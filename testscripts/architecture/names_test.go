package architecture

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

// testName is the name of a test.
var testName = regexp.MustCompile(`^Test[A-Z]\w*$`)

// notInRepository matches inline code that resembles a path or a Go name of the repository, but is none.
var notInRepository = regexp.MustCompile(`^(/|bin/|testdata/|os\.)|[ <>=]`)

// fromRoot matches a path that begins with a top-level directory of the repository.
var fromRoot = regexp.MustCompile(`^(\.ci|cmd|examples|findings|pg|raftstore|reconcile|spec|testscripts)/`)

// TestArchitectureNamesExist fails if a document for contributors mentions a package, file, Go name or test that no
// longer exists.
func TestArchitectureNamesExist(t *testing.T) {
	names, tests := exportedNames(t), testSources(t)
	exists := func(text string) bool {
		switch {
		case notInRepository.MatchString(text):
			return true
		case goName.MatchString(text):
			return names[text]
		case testName.MatchString(text):
			return tests[text] != ""
		case strings.Contains(text, "/"):
			_, err := os.Stat(filepath.Join("../..", text))
			return err == nil
		}
		return true
	}
	for _, document := range []string{
		"ARCHITECTURE.md", "CONTRIBUTING.md", "findings/README.md", "examples/guides/reference/internals.md",
		"cmd/CHECKLISTS.md", "reconcile/CHECKLISTS.md", "spec/CHECKLISTS.md", "testscripts/README.md",
		"testscripts/compare/README.md", "testscripts/faults/README.md", "testscripts/release/README.md",
		"cmd/DESIGN.md", "pg/DESIGN.md", "reconcile/DESIGN.md", "reconcile/failover/DESIGN.md",
		"reconcile/state/rejoin/DESIGN.md",
	} {
		page, err := os.ReadFile(filepath.Join("../..", document))
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range quoted.FindAllStringSubmatch(string(page), -1) {
			// A design document also has paths within its own folder, and within the directories of a host.
			isLocalPath := strings.Contains(match[1], "/") && !fromRoot.MatchString(match[1])
			if isLocalPath && path.Base(document) == "DESIGN.md" {
				continue
			}
			if !exists(match[1]) {
				t.Errorf("%s names %s, which does not exist", document, match[1])
			}
		}
	}
}

func TestContributingIsShort(t *testing.T) {
	page, err := os.ReadFile("../../CONTRIBUTING.md")
	if err != nil {
		t.Fatal(err)
	}
	if words := len(strings.Fields(string(page))); words > 1500 {
		t.Errorf("CONTRIBUTING.md has %d words, want at most 1500: move details beside the code", words)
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
		parsed, err := parser.ParseFile(token.NewFileSet(), filepath.Join("../..", file), nil, parser.SkipObjectResolution)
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
		parsed, err := parser.ParseFile(positions, filepath.Join("../..", file), nil,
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
