package speccmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/ctl/ctltest"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
	"github.com/ramhq/ram/spec/hclspec"
	"github.com/ramhq/ram/spec/specfile"
)

func TestPullChangesAsLittleAsPossible(t *testing.T) {
	const file = `cluster "demo" {
  # Until spring.
  postgres { version = var.version }

  node "a" {
    host = "10.0.0.1"
  }
}

variable "version" { default = 15 }
`
	parse := func(text string) *spec.Cluster {
		t.Helper()
		c, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "x", Text: []byte(text)}}, hclspec.Options{})
		if diagnostics.HasErrors() {
			t.Fatal(diagnostics)
		}
		return c
	}
	first := parse(file)
	more, err := first.AddNode("", 2, "10.0.0.2", 5432)
	if err != nil {
		t.Fatal(err)
	}
	const memory = "# A comment.\ncluster \"demo\" {\n  postgres {\n    version    = 15\n    parameters = { work_mem = \"8MB\" }\n  }\n  node \"a\" { host = \"10.0.0.1\" }\n}\n"
	withMemory := strings.Replace(file, "{ version = var.version }",
		"{\n    version = var.version\n    parameters = {\n      work_mem = \"8MB\"\n    }\n  }", 1)
	forced := strings.NewReplacer("= var.version", "= 15", "default = 15", "default = 16").Replace(withMemory)
	withSecret := strings.Replace(memory, "work_mem", "ssl_passphrase_command", 1)
	for name, c := range map[string]struct {
		file     string
		current  *spec.Cluster
		source   string
		flags    []string
		want     string
		wantText string
		backedUp bool
	}{
		"no change":                              {file, first, file, nil, file, "already matches the current revision 2", false},
		"a node":                                 {file, more, "", nil, strings.Replace(file, "\n  }\n}", "\n  }\n\n  node \"node2\" {\n    host = \"10.0.0.2\"\n  }\n}", 1), "Wrote revision 2", false},
		"a parameter":                            {file, parse(memory), memory, nil, withMemory, "Wrote revision 2", false},
		"a new sensitive value":                  {file, parse(withSecret).Redacted(), withSecret, nil, withSecret, "Wrote revision 2", true},
		"a new sensitive value without a source": {file, parse(withSecret).Redacted(), "", nil, file, "postgres.parameters differs, but it has a new sensitive", false},
		"unapplied changes":                      {strings.Replace(file, "15", "16", 1), more, "", nil, strings.Replace(file, "15", "16", 1), "never applied", false},
		"unapplied changes, if forced":           {strings.Replace(file, "15", "16", 1), parse(memory), memory, []string{"--force"}, forced, "Wrote revision 2", false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newCluster(t)
			f.Always("GET /spec", api.SpecResponse{Revision: 2, Spec: c.current, Source: c.source})
			f.Always("GET /history", []state.Revision{{Number: 1, Digest: first.Digest()}, {Number: 2, Digest: c.current.Digest()}})
			path := filepath.Join(t.TempDir(), "cluster.hcl")
			if err := os.WriteFile(path, []byte(c.file), 0o640); err != nil {
				t.Fatal(err)
			}
			got := ctltest.Operator{Cluster: f}.Run(t.Context(), append([]string{"spec", "pull", path}, c.flags...)...)
			text, err := os.ReadFile(path)
			if err != nil || !strings.Contains(got.Stdout+got.Stderr, c.wantText) {
				t.Errorf("%+v, %v", got, err)
			}
			if diff := cmp.Diff(c.want, string(text)); diff != "" {
				t.Errorf("the file (-want +got):\n%s", diff)
			}
			if previous, err := os.ReadFile(path + "~"); (err == nil) != c.backedUp || c.backedUp && string(previous) != c.file {
				t.Errorf("the backup of the file: %v, %s", err, previous)
			}
			if files, _ := filepath.Glob(filepath.Join(filepath.Dir(path), ".*")); len(files) > 0 {
				t.Errorf("temporary files remain: %q", files)
			}
		})
	}
}

func TestPullKeepsTheSensitiveValuesOfTheFile(t *testing.T) {
	const variable = "variable \"key\" {\n  sensitive = true\n  default   = \"MARKER\"\n}\n"
	for name, c := range map[string]struct {
		variables, value string
		withSource       bool
		want             string // in the new file
	}{
		"a literal that looks like a secret":  {"", `"/usr/bin/x"`, false, `"/usr/bin/x"`},
		"the default of a sensitive variable": {variable, "var.key", true, variable},
		"a computed value is not written":     {"", `upper("marker")`, false, `upper("marker")`},
	} {
		t.Run(name, func(t *testing.T) {
			file := c.variables + "cluster \"demo\" {\n  postgres {\n    version    = 15\n" +
				"    parameters = { work_mem = \"4MB\", ssl_passphrase_command = " + c.value + " }\n" +
				"  }\n  node \"a\" { host = \"10.0.0.1\" }\n}\n"
			applied := []byte(strings.Replace(file, "4MB", "8MB", 1))
			current, diagnostics := hclspec.Parse([]hclspec.Source{{Name: "x", Text: applied}}, hclspec.Options{})
			if diagnostics.HasErrors() {
				t.Fatal(diagnostics)
			}
			resp := api.SpecResponse{Revision: 2, Spec: current.Redacted()}
			if c.withSource {
				resp.Source = string(hclspec.WithoutSensitiveDefaults(applied))
			}
			f := newCluster(t)
			f.Always("GET /spec", resp)
			f.Always("GET /history", []state.Revision{})
			path := filepath.Join(t.TempDir(), "cluster.hcl")
			if err := os.WriteFile(path, []byte(file), 0o640); err != nil {
				t.Fatal(err)
			}
			got := ctltest.Operator{Cluster: f}.Run(t.Context(), "spec", "pull", path, "--force")
			text, err := os.ReadFile(path)
			if err != nil || !strings.Contains(string(text), "8MB") || !strings.Contains(string(text), c.want) {
				t.Errorf("%+v, %v, the file is now\n%s", got, err, text)
			}
		})
	}
}

func TestPullDoesNotChangeALegacyFile(t *testing.T) {
	const file = "[cluster]\ncluster_name = demo\n\n[postgresql]\nhost = 10.0.0.1\nbin_dir = /usr/lib/postgresql/15/bin\n"
	f := newCluster(t)
	f.Always("GET /spec", api.SpecResponse{Revision: 2, Spec: spec.NewCluster("demo")})
	path := filepath.Join(t.TempDir(), "ramd.conf")
	if err := os.WriteFile(path, []byte(file), 0o640); err != nil {
		t.Fatal(err)
	}
	got := ctltest.Operator{Cluster: f}.Run(t.Context(), "spec", "pull", path)
	if text, err := os.ReadFile(path); err != nil || string(text) != file || !strings.Contains(got.Stderr, "ramctrl spec import") {
		t.Errorf("%+v, %v, the file is now\n%s", got, err, text)
	}
}

func TestPullDoesNotEditModules(t *testing.T) {
	t.Chdir(t.TempDir())
	files := map[string]string{
		"db/base/main.hcl": "cluster {\n  postgres { version = 15 }\n}\n",
		"db/cluster.hcl":   "module \"base\" { source = \"./base\" }\ncluster \"demo\"   {}\n",
		"db/nodes.hcl":     "cluster \"demo\" {\n  node \"a\" {\n    host = \"10.0.0.1\"\n    zone = \"north\" # old\n  }\n}\n",
	}
	if err := os.MkdirAll("db/base", 0o700); err != nil {
		t.Fatal(err)
	}
	for path, text := range files {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	loaded, diagnostics, err := specfile.Load(t.Context(), []string{"db"}, specfile.Options{})
	if loaded.Spec == nil {
		t.Fatal(err, diagnostics)
	}
	check := func(code int, wantText string) {
		t.Helper()
		f := newCluster(t)
		f.Always("GET /spec", api.SpecResponse{Revision: 2, Spec: loaded.Spec})
		f.Always("GET /history", []state.Revision{})
		got := ctltest.Operator{Cluster: f}.Run(t.Context(), "spec", "pull", "db", "--force")
		if got.Code != code || !strings.Contains(got.Stdout+got.Stderr, wantText) {
			t.Errorf("%+v", got)
		}
		for path, want := range files {
			if text, err := os.ReadFile(path); err != nil || string(text) != want {
				t.Errorf("%s is %q, %v", path, text, err)
			}
		}
	}
	loaded.Spec.Nodes[0].Zone, loaded.Spec.Postgres.HBAFirst = "south", true
	check(1, "postgres.hba_first differs, but it comes from a module")
	loaded.Spec.Postgres.HBAFirst = false
	files["db/nodes.hcl"] = strings.Replace(files["db/nodes.hcl"], "north", "south", 1)
	check(0, "Wrote revision 2 into db/nodes.hcl.")
}
