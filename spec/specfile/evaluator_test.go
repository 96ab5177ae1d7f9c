package specfile_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/spec/specfile"
)

// evaluate is the argument that makes the test binary act as the subprocess of an Evaluator.
const evaluate = "evaluate"

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == evaluate {
		os.Exit(specfile.ServeEvaluation(os.Stdin, os.Stdout))
	}
	os.Exit(m.Run())
}

func newEvaluator(t *testing.T) *specfile.Evaluator {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	return &specfile.Evaluator{Command: []string{program, evaluate}}
}

// expensive are expressions that exceed the limits of an evaluation although each function call is within its own
// limit.
var expensive = map[string]string{
	"text that doubles": "locals {\n" + doubled(`"${local.%s}${local.%s}"`, 40) + "}\n",
	"many variables":    "locals {\n  n0 = [for a in range(1000) : [for b in range(1000) : env(\"${a}_${b}\", \"\")]]\n}\n",
	"lists that double": "locals {\n" + doubled(`[local.%s, local.%s]`, 60) + "}\n",
}

func doubled(expression string, times int) string {
	var text strings.Builder
	text.WriteString("  n0 = \"xxxxxxxxxxxxxxxx\"\n")
	for i := 1; i < times; i++ {
		before := "n" + string(rune('A'+(i-2)/26)) + string(rune('a'+(i-2)%26))
		if i == 1 {
			before = "n0"
		}
		name := "n" + string(rune('A'+(i-1)/26)) + string(rune('a'+(i-1)%26))
		text.WriteString("  " + name + " = " + strings.ReplaceAll(expression, "%s", before) + "\n")
	}
	return text.String()
}

func TestExpensiveSpecFailsInSubprocess(t *testing.T) {
	for name, text := range expensive {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(inDir(t, "-- cluster.hcl --\n"+clusterIn(`"x"`)+text), "cluster.hcl")
			opts := specfile.Options{Evaluator: newEvaluator(t)}
			began := time.Now()
			_, _, err := specfile.Load(t.Context(), []string{path}, opts)
			t.Logf("%s: %v", time.Since(began).Round(time.Millisecond), err)
			if !errors.Is(err, specfile.ErrTooExpensive) {
				t.Errorf("got %v, want ErrTooExpensive", err)
			}
			command := opts.Evaluator.Command
			opts.Evaluator.Command = []string{"/nonexistent"} // another evaluation would fail with another error
			if _, _, again := specfile.Load(t.Context(), []string{path}, opts); !errors.Is(again, specfile.ErrTooExpensive) {
				t.Errorf("the same spec was evaluated again: %v", again)
			}
			opts.Evaluator.Command = command
			if err := os.WriteFile(path, []byte(clusterIn(`"y"`)), 0o600); err != nil {
				t.Fatal(err)
			}
			if loaded, _, err := specfile.Load(t.Context(), []string{path}, opts); err != nil || loaded.Spec == nil ||
				loaded.Spec.Nodes[0].Zone != "y" {
				t.Errorf("after the correction: %v", err)
			}
		})
	}
}

func TestSubprocessEvaluatesTheSameSpec(t *testing.T) {
	examples, err := filepath.Glob("../../examples/*.hcl")
	if err != nil || len(examples) < 3 {
		t.Fatal(err, examples)
	}
	t.Setenv("ZONE", "north")
	dir := inDir(t, "-- cluster.hcl --\n"+clusterIn(`"${env("ZONE")}${file("zone.txt")}${env("NO_SUCH", "-")}"`)+"-- zone.txt --\n1")
	e := newEvaluator(t)
	for _, path := range append(examples, "../../examples/split", dir) {
		local, localDiagnostics, err := specfile.Load(t.Context(), []string{path}, specfile.Options{})
		if err != nil {
			t.Fatal(err)
		}
		for range 2 {
			remote, remoteDiagnostics, err := specfile.Load(t.Context(), []string{path}, specfile.Options{Evaluator: e})
			if diff := cmp.Diff(local, remote); err != nil || diff != "" || cmp.Diff(localDiagnostics, remoteDiagnostics) != "" {
				t.Errorf("%s: %v\n%s%s", path, err, diff, cmp.Diff(localDiagnostics, remoteDiagnostics))
			}
			if local.Spec != nil && local.Spec.Digest() != remote.Spec.Digest() {
				t.Errorf("%s: the digests differ", path)
			}
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "zone.txt"), []byte("2"), 0o600); err != nil {
		t.Fatal(err)
	}
	if loaded, _, err := specfile.Load(t.Context(), []string{dir}, specfile.Options{Evaluator: e}); err != nil ||
		loaded.Spec.Nodes[0].Zone != "north2-" {
		t.Errorf("after an included file has changed: %v %+v", err, loaded.Spec)
	}
}

func TestNamedPipeDoesNotBlockLoad(t *testing.T) {
	dir := inDir(t, "-- cluster.hcl --\n"+clusterIn(`file("pipe")`))
	pipe := filepath.Join(dir, "pipe")
	if out, err := exec.Command("mkfifo", pipe).CombinedOutput(); err != nil {
		t.Fatal(err, string(out))
	}
	_, diagnostics, err := specfile.Load(t.Context(), []string{filepath.Join(dir, "cluster.hcl")}, specfile.Options{})
	if err != nil || !strings.Contains(diagnostics.Error(), "not a regular file") {
		t.Errorf("got %v and %q, want a diagnostic that the pipe is not a regular file", err, diagnostics.Error())
	}
	if _, _, err := specfile.Load(t.Context(), []string{pipe}, specfile.Options{Guarded: true}); err == nil ||
		!strings.Contains(err.Error(), "not a regular file") {
		t.Errorf("a pipe as the spec of ramd: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, _, err := specfile.Load(ctx, []string{pipe}, specfile.Options{}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a pipe as the spec of ramctrl: %v", err)
	}
	if w, err := os.OpenFile(pipe, os.O_RDWR, 0); err == nil {
		w.Close() // unblocks the reader
	}
}
