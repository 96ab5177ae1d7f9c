package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/ramhq/ram/cmd/internal/render"
	"github.com/ramhq/ram/spec/gitrepo/gittest"
	"github.com/ramhq/ram/spec/specfile"
)

var gitopsExample = filepath.Join(top, "examples", "gitops")

func TestTheGitOpsExampleWorksAsARepository(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	repo := gittest.New(t)
	if err := os.CopyFS(repo.Dir, os.DirFS(gitopsExample)); err != nil {
		t.Fatal(err)
	}
	repo.Commit("Add the clusters")
	t.Chdir(repo.Dir)
	for _, path := range []string{"clusters/staging", "clusters/production"} {
		loaded, diagnostics, err := specfile.Load(t.Context(), []string{path}, specfile.Options{Root: ".", Confined: true})
		if err != nil || len(diagnostics) > 0 || loaded.Spec.Source.Path != path {
			t.Fatalf("%s, evaluated as on the leader: %v %v", path, err, diagnostics)
		}
	}
	if code, out := runCtl(t, "fmt", "--check", "--diff", "clusters/staging", "clusters/production", "modules/postgres"); code != 0 {
		t.Error(out)
	}

	module, err := os.ReadFile("modules/postgres/main.hcl")
	if err != nil {
		t.Fatal(err)
	}
	repo.Write("modules/postgres/main.hcl", strings.Replace(string(module), "= 200", "= 300", 1))
	code, out := runCtl(t, "plan", "--base", "main", "--recursive", "clusters", "-o", "json")
	var set render.PlanSet
	if err := json.Unmarshal([]byte(out), &set); err != nil || code != 0 || set.Outcomes[render.OutcomeChanged] != 2 {
		t.Fatalf("exit code %d, %v:\n%s", code, err, out)
	}
	for _, c := range set.Clusters {
		if waits := c.Plan.Window != nil; c.Plan.Summary.Restarts != 3 || waits != (c.Path == "clusters/production") {
			t.Errorf("%s: %+v", c.Path, c.Plan)
		}
	}
}

func TestGitOpsPipelineCommandsExist(t *testing.T) {
	helps := map[string]string{}
	for _, name := range []string{".github/workflows/plan.yml", ".github/workflows/deploy.yml", ".gitlab-ci.yml"} {
		text, err := os.ReadFile(filepath.Join(gitopsExample, name))
		if err != nil {
			t.Fatal(err)
		}
		var document yaml.Node
		if err := yaml.Unmarshal(text, &document); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		calls := page{blocks: scalars(&document)}.commands()
		if len(calls) < 3 {
			t.Errorf("%s has only the commands %q", name, calls)
		}
		for _, call := range calls {
			if wrong := checkCall(t, call, helps); wrong != "" {
				t.Errorf("%s: %s: %s", name, strings.Join(call, " "), wrong)
			}
		}
	}
}

// scalars returns every value in a YAML document as a shell script.
func scalars(node *yaml.Node) []block {
	all := []block{{language: "sh", text: node.Value}}
	for _, child := range node.Content {
		all = append(all, scalars(child)...)
	}
	return all
}
