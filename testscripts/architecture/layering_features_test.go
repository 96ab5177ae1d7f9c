package architecture

import (
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

const (
	// featureTree has one subdirectory for each optional feature.
	featureTree = "cmd/internal/feature/"
	// featureList is the only file of the core that may import a feature.
	featureList = "cmd/internal/ramd/daemon/features.go"
)

func TestLayeringOnlyTheListsImportFeatures(t *testing.T) {
	for _, p := range listPackages(t) {
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.ImportsOnly)
			if err != nil {
				t.Fatal(err)
			}
			from := path.Join(p.name(), name)
			for _, imported := range importNames(file) {
				to := strings.TrimPrefix(imported, modulePath+"/")
				if !mayImportFeature(from, to) {
					t.Errorf("%s imports the feature %s: use a hook, which %s lists", from, to, featureList)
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
		{featureList, "cmd/internal/feature/prewarm", true},
		{"cmd/internal/ramd/daemon/open.go", "cmd/internal/feature", true},
		{"cmd/internal/ramd/daemon/open.go", "cmd/internal/feature/prewarm", false},
		{"cmd/internal/feature/feature.go", "cmd/internal/feature/prewarm", false},
		{"cmd/internal/feature/prewarm/warmer.go", "cmd/internal/feature/extraction", false},
		{"testscripts/harness/cluster/cluster.go", "cmd/internal/feature/prewarm", true},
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
	staysWithin := feature == "" || feature == featureOf(from)
	return staysWithin || file == featureList || isTestOnly(from)
}

// featureOf returns the name of the feature to which a package belongs, or "".
func featureOf(name string) string {
	below, found := strings.CutPrefix(name, featureTree)
	if !found {
		return ""
	}
	feature, _, _ := strings.Cut(below, "/")
	return feature
}
