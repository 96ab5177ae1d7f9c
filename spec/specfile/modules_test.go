package specfile_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec/specfile"
)

const withModules = `-- clusters/prod/cluster.hcl --
variable "key" { sensitive = true }
module "base" {
  source = "../../modules/base"
  nodes  = { a = { host = "10.0.0.1" }, b = { host = "10.0.0.2", zone = "south" } }
  extra  = { "app.key" = var.key, work_mem = "8MB" }
}
module "first" {
  source = "../../modules/slot"
  name   = "${module.base.first}_feed"
}
module "second" {
  source = "../../modules/slot"
  name   = "audit"
}
cluster "prod" {
  node "c" { host = "10.0.0.3" }
}
-- modules/base/main.hcl --
variable "nodes" { type = map(object({ host = string, zone = optional(string, "north") })) }
variable "extra" { type = map(string) }
output "first" { value = keys(var.nodes)[0] }
cluster {
  postgres {
    version    = 15
    parameters = var.extra
    hba        = [trimspace(file("hba.txt"))]
  }
  node {
    for_each = var.nodes
    host     = each.value.host
    zone     = each.value.zone
    ports { postgres = each.key == "a" ? 5432 : 5433 }
  }
}
-- modules/base/hba.txt --
host all all 10.0.0.0/8 scram-sha-256
-- modules/slot/main.hcl --
variable "name" {}
cluster {
  slot { for_each = toset([var.name]) }
}
-- flat.hcl --
variable "key" { sensitive = true }
cluster "prod" {
  postgres {
    version    = 15
    parameters = { "app.key" = var.key, work_mem = "8MB" }
    hba        = ["host all all 10.0.0.0/8 scram-sha-256"]
  }
  node "a" {
    host = "10.0.0.1"
    zone = "north"
  }
  node "b" {
    host = "10.0.0.2"
    zone = "south"
    ports { postgres = 5433 }
  }
  node "c" { host = "10.0.0.3" }
  slot "a_feed" {}
  slot "audit" {}
}
`

func TestModulesDescribeTheSameClusterAsOneFile(t *testing.T) {
	root := inDir(t, withModules)
	opts := specfile.Options{Root: root, Confined: true, Vars: []string{"key=s3cret"}}
	load := func(path string) specfile.Loaded {
		t.Helper()
		loaded, diagnostics, err := specfile.Load(t.Context(), []string{path}, opts)
		if err != nil || loaded.Spec == nil {
			t.Fatal(err, diagnostics.Error())
		}
		return loaded
	}
	flat := load("flat.hcl")
	for _, opts.Evaluator = range []*specfile.Evaluator{nil, newEvaluator(t)} {
		loaded := load("clusters/prod")
		if diff := cmp.Diff(flat.Spec, loaded.Spec); diff != "" {
			t.Errorf("spec (-want +got):\n%s", diff)
		}
		want := []string{"modules/base/hba.txt", "modules/base/main.hcl", "modules/slot/main.hcl"}
		if diff := cmp.Diff(want, slices.Sorted(maps.Keys(loaded.Inputs.Files))); diff != "" {
			t.Errorf("files (-want +got):\n%s", diff)
		}
		if strings.Count(loaded.Text(), "# file: modules/slot/main.hcl\n") != 1 {
			t.Errorf("text:\n%s", loaded.Text())
		}
	}
	// The evaluator must not reuse its last result after a module has gained a file.
	if err := os.WriteFile(filepath.Join(root, "modules/base/more.hcl"), []byte("cluster {\n  protect = []\n}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := load("clusters/prod").Spec.Protect; len(got) > 0 {
		t.Errorf("protect is still %q", got)
	}
}

func TestModulesStayInsideTheRootAndTheLimits(t *testing.T) {
	files := "-- outside/main.hcl --\n-- repo/.hidden/main.hcl --\n-- repo/empty/x --\n-- repo/m8/main.hcl --\n" +
		"-- repo/loop/main.hcl --\nmodule \"m\" { source = \"./again\" }\n"
	for i := range 8 {
		files += fmt.Sprintf("-- repo/m%d/main.hcl --\nmodule \"a\" { source = \"../m%d\" }\nmodule \"b\" { source = \"../m%[2]d\" }\n", i, i+1)
	}
	for i := range 11 {
		files += fmt.Sprintf("-- repo/deep%d/main.hcl --\nmodule \"a\" { source = \"../deep%d\" }\n", i, i+1)
	}
	root := filepath.Join(inDir(t, files), "repo")
	for link, target := range map[string]string{"link": "../outside", "loop/again": "."} {
		if err := os.Symlink(target, filepath.Join(root, link)); err != nil {
			t.Fatal(err)
		}
	}
	for source, want := range map[string]string{
		"../outside": "c.hcl:1:23: error: cannot read the module: open ../outside: a spec reads only files inside its repository",
		"./link":     "path escapes",
		"./.hidden":  "hidden files",
		"./empty":    "has no *.hcl files",
		"./":         "calls itself",
		"./loop":     "too many levels of symbolic links",
		"./deep0":    "nested at most 10 deep",
		"./m0":       "at most 100 modules",
	} {
		text := fmt.Sprintf("module \"m\" { source = %q }\n", source) + clusterIn(`"x"`)
		if err := os.WriteFile(filepath.Join(root, "c.hcl"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, diagnostics, err := specfile.Load(t.Context(), []string{"c.hcl"}, specfile.Options{Root: root, Confined: true})
		if err != nil || !strings.Contains(diagnostics.Error(), want) {
			t.Errorf("%s: %v %s", source, err, diagnostics.Error())
		}
	}
}
