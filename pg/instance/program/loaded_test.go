package program_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/instance/program"
	"github.com/ramhq/ram/pg/pgtest/testenv"
)

// startedByScript starts an executable named postgres at the given path. In the runner's directory, postgres is a
// wrapper script.
func startedByScript(t *testing.T) (r program.Runner, pid int, path string) {
	dir := t.TempDir()
	r.Binaries = program.Binaries{Dir: filepath.Join(dir, "bin"), Major: 15}
	path = filepath.Join(dir, "postgres")
	shell, err := exec.LookPath("sh")
	if err != nil {
		t.Fatal(err)
	}
	code, err := os.ReadFile(shell)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(r.Binaries.Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string][]byte{path: code, r.Binaries.Path("postgres"): []byte("#!/bin/sh\nexec " + path + " \"$@\"\n")} {
		if err := testenv.WriteProgram(name, content); err != nil {
			t.Fatal(err)
		}
	}
	server := exec.Command(path, "-c", "read line")
	input, err := server.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		input.Close()
		_ = server.Wait() // read fails at the end of its input
	})
	return r, server.Process.Pid, path
}

func TestReplacedBinaryIsDetectedBehindWrapperScript(t *testing.T) {
	r, pid, path := startedByScript(t)
	compare := func(want pg.BinaryVersions) {
		t.Helper()
		var c program.Comparison
		c.Refresh(t.Context(), r, pid, "15.17")
		if diff := cmp.Diff(&want, c.Of(pid)); diff != "" {
			t.Error(diff)
		}
	}
	compare(pg.BinaryVersions{Running: "15.17", Installed: "15.17"})
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	compare(pg.BinaryVersions{Running: "15.17", Replaced: []string{"postgres"}})
}

func TestComparisonIsOverdueOnceAMinute(t *testing.T) {
	r, pid, _ := startedByScript(t)
	synctest.Test(t, func(t *testing.T) {
		var c program.Comparison
		for _, want := range []bool{true, false, false, true} {
			if got := c.IsOverdue(program.Runner{}, pid); got != want {
				t.Errorf("overdue: %t, want %t", got, want)
			}
			if !c.IsOverdue(program.Runner{}, pid+1) {
				t.Error("the comparison for a new server is not overdue")
			}
			if want {
				c.Refresh(t.Context(), r, pid, "15.17")
			}
			time.Sleep(20 * time.Second)
		}
	})
}
