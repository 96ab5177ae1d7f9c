package architecture

import (
	"go/parser"
	"go/token"
	"maps"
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

// directCalls lists the other files that may import a feature, because a hook would be harder to follow than their
// calls. The key is the file and the name of the feature. A stale entry fails the test.
var directCalls = map[[2]string]string{
	{"cmd/internal/ramd/daemon/endpoint.go", "endpoint"}: "it needs the lease and the leader, and stops in a fixed order",
	{"cmd/internal/ramd/daemon/pooler.go", "pooler"}:     "it needs the leader, and stops in a fixed order",
	{"reconcile/monitor/status/endpoint.go", "endpoint"}: "the status has a field for the endpoint's problem",
	{"reconcile/planner/pooler.go", "pooler"}:            "its warnings have their place among those of the core",
	{"reconcile/planner/run.go", "pooler"}:               "a run ends only when the pools have confirmed it",

	{"reconcile/leader/clients.go", "pooler"}:          "holding the clients is a step of a switchover",
	{"reconcile/leader/prepare.go", "pooler"}:          "open transactions can abort a switchover",
	{"reconcile/operation/effect.go", "pooler"}:        "whether clients notice a step depends on the pooler",
	{"reconcile/failover/dryrun/predict.go", "pooler"}: "whether clients notice a switchover depends on the pooler",

	{"reconcile/review/impact/postgres.go", "pooler"}: "the pooler requires TLS if hba does",
	{"reconcile/review/impact/routes.go", "pooler"}:   "a change of hba also changes whom the pooler admits",
	{"reconcile/review/lockout/pooler.go", "pooler"}:  "one rule covers every route of a login",
}

func TestLayeringOnlyTheListsImportFeatures(t *testing.T) {
	unused := maps.Clone(directCalls)
	for _, p := range listPackages(t) {
		for _, name := range p.GoFiles {
			file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.ImportsOnly)
			if err != nil {
				t.Fatal(err)
			}
			from := path.Join(p.name(), name)
			for _, imported := range importNames(file) {
				to := strings.TrimPrefix(imported, modulePath+"/")
				call := [2]string{from, featureOf(to)}
				delete(unused, call)
				if !mayImportFeature(from, to) && directCalls[call] == "" {
					t.Errorf("%s imports the feature %s: use a hook, which %s list", from, to, strings.Join(featureLists, " and "))
				}
			}
		}
	}
	for call := range unused {
		t.Errorf("%s does not import the feature %s: remove it from directCalls", call[0], call[1])
	}
}

func TestLayeringRulesOfFeatures(t *testing.T) {
	for _, c := range []struct {
		from, to string
		want     bool
	}{
		{"reconcile/planner/features.go", "reconcile/feature/endpoint", true},
		{"reconcile/planner/diff.go", "reconcile/feature/endpoint", false},
		{"reconcile/planner/diff.go", "reconcile/feature", true},
		{"cmd/internal/ramd/daemon/open.go", "cmd/internal/feature/prewarm", false},
		{"cmd/internal/feature/feature.go", "reconcile/feature/endpoint", false},
		{"cmd/internal/feature/endpoint/tenure.go", "reconcile/feature/endpoint", true},
		{"cmd/internal/feature/prewarm/warmer.go", "reconcile/feature/endpoint", false},
		{"cmd/internal/ctl/clustercmd/status.go", "reconcile/feature/endpoint", true},
		{"reconcile/sim/endpoint.go", "reconcile/feature/endpoint", true},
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
