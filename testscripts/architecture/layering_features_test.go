package architecture

import (
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// featureTrees have one subdirectory for each optional feature.
var featureTrees = []string{"reconcile/feature/", "cmd/internal/feature/"}

// featureLists are the only files of the core that may import a feature.
var featureLists = []string{"reconcile/planner/features.go", "cmd/internal/ramd/daemon/features.go"}

func TestLayeringOnlyTheListsImportFeatures(t *testing.T) {
	for _, p := range listPackages(t) {
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.ImportsOnly)
			if err != nil {
				t.Fatal(err)
			}
			from := path.Join(p.name(), name)
			for _, imported := range importNames(file) {
				if to := strings.TrimPrefix(imported, modulePath+"/"); !mayImportFeature(from, to) {
					t.Errorf("%s imports the feature %s: use a hook, which %s list", from, to, strings.Join(featureLists, " and "))
				}
			}
		}
	}
}

func TestLayeringRulesOfFeatures(t *testing.T) {
	for _, c := range []struct {
		from, to string
		want     bool
	}{
		{"reconcile/planner/features.go", "reconcile/feature/migration", true},
		{"reconcile/planner/diff.go", "reconcile/feature/migration", false},
		{"reconcile/planner/diff.go", "reconcile/feature", true},
		{"cmd/internal/ramd/daemon/open.go", "cmd/internal/feature/prewarm", false},
		{"cmd/internal/feature/feature.go", "reconcile/feature/migration", false},
		{"cmd/internal/feature/migration/worker.go", "reconcile/feature/migration", true},
		{"cmd/internal/feature/prewarm/warmer.go", "reconcile/feature/migration", false},
		{"cmd/internal/ctl/migrationcmd/migration.go", "reconcile/feature/migration", true},
		{"reconcile/sim/migration.go", "reconcile/feature/migration", true},
	} {
		if got := mayImportFeature(c.from, c.to); got != c.want {
			t.Errorf("%s may import %s: got %t, want %t", c.from, c.to, got, c.want)
		}
	}
}

// mayImportFeature reports whether the rule for features lets a file, which is not a test, import a package.
func mayImportFeature(file, imported string) bool {
	from := path.Dir(file)
	feature := featureOf(imported)
	if feature == "" || feature == featureOf(from) || slices.Contains(featureLists, file) {
		return true
	}
	// Package render has the output of ramctrl.
	isCommandLine := from == "cmd/internal/ramd" || from == "cmd/internal/render" || strings.HasPrefix(file, "cmd/internal/ctl/")
	return isCommandLine || isTestOnly(from)
}

// featureOf returns the name of the feature to which a package belongs, or "".
func featureOf(name string) string {
	for _, tree := range featureTrees {
		if below, found := strings.CutPrefix(name, tree); found {
			feature, _, _ := strings.Cut(below, "/")
			return feature
		}
	}
	return ""
}
