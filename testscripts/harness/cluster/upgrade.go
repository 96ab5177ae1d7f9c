package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/state"
)

// An Edit replaces the only occurrence of Old in a source file, whose path is relative to the module's root.
type Edit struct{ File, Old, New string }

// BuildEdited builds ramd and ramctrl from the working tree with edits, which it does not change on disk. It returns
// their directory. The programs are stamped with version.
func BuildEdited(t testing.TB, version string, edits ...Edit) string {
	t.Helper()
	root, scratch, replaced := moduleRoot(t), t.TempDir(), map[string]string{}
	for _, e := range edits {
		path, edited := filepath.Join(root, e.File), filepath.Join(scratch, strings.ReplaceAll(e.File, "/", "_"))
		text, err := os.ReadFile(path)
		if n := strings.Count(string(text), e.Old); err != nil || n != 1 || replaced[path] != "" {
			t.Fatalf("%s needs exactly one edit and one occurrence of %q, but has %d: %v", e.File, e.Old, n, err)
		}
		if err := os.WriteFile(edited, []byte(strings.Replace(string(text), e.Old, e.New, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		replaced[path] = edited
	}
	overlay, _ := json.Marshal(map[string]any{"Replace": replaced})
	if err := os.WriteFile(filepath.Join(scratch, "overlay.json"), overlay, 0o600); err != nil {
		t.Fatal(err)
	}
	return buildVersion(t, root, version, "-overlay", filepath.Join(scratch, "overlay.json"))
}

// nextFormat turns the working tree into a later version of ram, which has a higher format and new fields in the spec, in
// its reports, and in the input of a failover.
var nextFormat = []Edit{
	{File: "reconcile/state/format.go", Old: fmt.Sprint("RecordFormat = ", state.RecordFormat), New: fmt.Sprint("RecordFormat = ", state.RecordFormat+1)},
	{File: "spec/cluster.go", Old: "type Cluster struct {", New: "type Cluster struct {\n" + newField("Team", "team")},
	{File: "spec/hclspec/language.go", Old: `attr("release_to", &c.ReleaseTo),`, New: `attr("release_to", &c.ReleaseTo), attr("team", &c.Team),`},
	{File: "reconcile/state/report.go", Old: "type Report struct {", New: "type Report struct {\n" + newField("Rack", "rack")},
	{File: "reconcile/agent/report.go", Old: "r.Node = a.cfg.Name", New: `r.Rack = "r1"; r.Node = a.cfg.Name`},
	{File: "reconcile/state/decision.go", Old: "type Candidate struct {", New: "type Candidate struct {\n" + newField("Remark", "remark")},
	{File: "reconcile/failover/input.go", Old: "c := state.Candidate{", New: `c := state.Candidate{Remark: "only for display",`},
}

func newField(name, key string) string {
	return fmt.Sprintf("%s string `json:\"%s,omitempty\" since:\"%d\"`", name, key, state.RecordFormat+1)
}

// BuildNextFormat is like BuildEdited, for the version "next". Its format is state.RecordFormat+1, which adds the
// attribute team to the spec.
func BuildNextFormat(t testing.TB) string {
	t.Helper()
	return BuildEdited(t, "next", nextFormat...)
}

// BuildRelease builds ramd and ramctrl from a Git tag or commit of this repository, and returns their directory. The
// programs are stamped with version. It skips the test in a source tree without that part of the history.
func BuildRelease(t testing.TB, revision, version string) string {
	t.Helper()
	run := func(script string, args ...string) ([]byte, error) {
		cmd := exec.Command("bash", append([]string{"-o", "pipefail", "-c", "git() { command git -c safe.directory='*' \"$@\"; }; " + script}, args...)...)
		cmd.Dir = moduleRoot(t)
		return cmd.CombinedOutput()
	}
	source := t.TempDir()
	out, err := run(`git archive "$0" | tar -x -C "$1"`, revision, source)
	if err == nil {
		return buildVersion(t, source, version)
	}
	// In a complete repository, the recorded release is wrong.
	if shallow, err := run("git rev-parse --is-shallow-repository"); err != nil || strings.TrimSpace(string(shallow)) == "true" {
		t.Skip("missing: the Git history with the previous release; run git fetch --unshallow")
	}
	t.Fatalf("export %s; git fetch --tags may be needed: %v\n%s", revision, err, out)
	return ""
}

func moduleRoot(t testing.TB) string {
	t.Helper()
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}").Output()
	if err != nil {
		t.Fatalf("find the module: %v", err)
	}
	return strings.TrimSpace(string(out))
}

func buildVersion(t testing.TB, source, version string, flags ...string) string {
	t.Helper()
	prepareOrSkip(t)
	dir, err := os.MkdirTemp(shared.dir, "version-") // nodes get hard links, which need the same file system
	if err != nil {
		t.Fatal(err)
	}
	stamp := "-ldflags=-w -X " + modulePath + "/cmd/internal/base/buildinfo.Version=" + version
	args := append([]string{"build", "-trimpath", "-buildvcs=false", stamp, "-o", dir + "/"}, flags...)
	build := exec.Command("go", append(args, "./cmd/ramd", "./cmd/ramctrl")...)
	build.Dir = source
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build ram %s: %v\n%s", version, err, out)
	}
	return dir
}

// UsePrograms makes the cluster use the ramd and ramctrl in a directory. It must be called before a node starts.
func (c *Cluster) UsePrograms(dir string) {
	c.t.Helper()
	c.programs = filepath.Join(c.dir, "programs") // nodes get hard links, which need the same file system
	c.must(testenv.CopyPrograms(c.programs, dir))
}

// Install sets the ramd binary that a node uses from its next start. An empty program means the cluster's default
// binary.
func (c *Cluster) Install(node, program string) {
	c.t.Helper()
	if program == "" {
		program = filepath.Join(c.programs, "ramd")
	}
	target := filepath.Join(c.Dir(node), "ramd")
	c.must(os.MkdirAll(c.Dir(node), 0o755))
	c.must(os.Link(program, target+".new"))
	c.must(os.Rename(target+".new", target))
}

// Upgrade restarts a node's ramd with another binary, as in Install, while PostgreSQL keeps running.
func (c *Cluster) Upgrade(node, program string) {
	c.t.Helper()
	c.Stop(node)
	c.Install(node, program)
	c.Start(node)
	c.Until("ramctrl health succeeds at node "+node, func() bool {
		return c.CtlAt([]string{node}, "health").Code == 0
	})
}
