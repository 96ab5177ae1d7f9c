package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"gotest.tools/gotestsum/testjson"
)

// The tests of this package must not run in parallel, because a sandbox reaps all children of the process.
const sample = `package sample

import (
	"os"
	"path/filepath"
	"testing"
)

func TestPasses(t *testing.T)      {}
func TestIntegration(t *testing.T) { t.Skip("integration test") }
func TestOptional(t *testing.T)    { t.Skip("optional: make browser") }
func TestNeedsRoot(t *testing.T)   { t.Log("checking"); t.Skip("needs root") }

func TestFails(t *testing.T) {
	os.WriteFile(filepath.Join(os.TempDir(), "ramd.log"), nil, 0o644)
	t.Error("wrong result\n2\n3\n4\n5")
}

func TestMissing(t *testing.T) { t.Skip("missing: Gitea") }
`

func TestReport(t *testing.T) {
	module := t.TempDir()
	for name, text := range map[string]string{"go.mod": "module sample\n", "sample_test.go": sample} {
		if err := os.WriteFile(filepath.Join(module, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, test := range []struct {
		name     string
		options  options
		args     []string
		passed   bool
		contains []string
		last     string
		kept     int // files
	}{
		{
			name: "skips are listed with their reasons", args: []string{"-skip=Fails"}, passed: true,
			contains: []string{"1 skipped: " + shortExplanation + "\n", "1 skipped: needs root\n    sample TestNeedsRoot\n"},
			last:     "1 passed, 0 failed, 4 skipped",
		},
		{
			name: "strict mode allows only optional tests and missing programs", options: options{strict: true},
			args:     []string{"-skip=Fails"},
			contains: []string{"must run, but skipped: needs root\n", "1 skipped: optional: make browser\n"},
			last:     "1 passed, 2 failed, 2 skipped",
		},
		{
			name: "a missing program fails if all are required", options: options{strict: true, requireAll: true},
			args:     []string{"-run=Optional|Missing"},
			contains: []string{"must run, but skipped: missing: Gitea\n"},
			last:     "0 passed, 1 failed, 1 skipped",
		},
		{
			name: "a failed test keeps its files", args: []string{"-run=Fails"},
			contains: []string{
				"        5\n",
				"FAIL: sample TestFails\n    sample_test.go:16: wrong result\n        2\n        3\n        4\nThe files",
			},
			last: "0 passed, 1 failed, 0 skipped", kept: 1,
		},
		{
			name: "an area has its time", options: options{area: "sample"}, args: []string{"-run=Passes"}, passed: true,
			contains: []string{"area sample took "}, last: "1 passed, 0 failed, 0 skipped",
		},
		{name: "an empty selection is a failure", args: []string{"-run=Typo"}, last: "0 passed, 1 failed, 0 skipped"},
		{name: "an error of go test is a failure", args: []string{"-count=many"}, last: "0 passed, 1 failed, 0 skipped"},
	} {
		t.Run(test.name, func(t *testing.T) {
			temp := t.TempDir()
			t.Setenv("TMPDIR", temp)
			t.Chdir(module)
			var out strings.Builder
			passed, err := run(t.Context(), &out, test.options, append(test.args, "-vet=off", "."))
			if err != nil || passed != test.passed {
				t.Errorf("run() = %t, %v; want %t", passed, err, test.passed)
			}
			for _, text := range test.contains {
				if !strings.Contains(out.String(), text) {
					t.Errorf("the output lacks %q:\n%s", text, &out)
				}
			}
			if !strings.HasSuffix(out.String(), "\n"+test.last+"\n") {
				t.Errorf("the last line is not %q:\n%s", test.last, &out)
			}
			if kept, _ := filepath.Glob(temp + "/*/*"); len(kept) != test.kept {
				t.Errorf("kept %q, want %d files", kept, test.kept)
			}
		})
	}
}

func TestSlowestTestsExcludeTheirWaitForASlot(t *testing.T) {
	queued := func(d string) map[string]string { return map[string]string{"queued": d} }
	got := slowest([]testjson.TestCase{
		{Package: "p", Test: "TestWaits", Elapsed: 100 * time.Second, Attributes: queued("1m35s")},
		{Package: "p", Test: "TestWaits/part", Elapsed: 4 * time.Second},
		{Package: "p", Test: "TestWorks", Elapsed: 20 * time.Second},
		{Package: "p", Test: "TestTable", Elapsed: 60 * time.Second},
		{Package: "p", Test: "TestTable/row", Elapsed: 60 * time.Second, Attributes: queued("50s")},
		{Package: "p", Test: "TestFast", Elapsed: time.Millisecond},
	})
	want := []timed{{"p TestWorks", 20 * time.Second}, {"p TestTable/row", 10 * time.Second}, {"p TestWaits", 5 * time.Second}}
	if !slices.Equal(got, want) {
		t.Errorf("slowest() = %v, want %v", got, want)
	}
}

// daemonize is a script that starts an orphaned process in a new session, and prints its PID.
const daemonize = `(setsid sleep 3600 >/dev/null 2>&1 & echo $!)`

func TestSandboxLeavesNoProcess(t *testing.T) {
	defer func(d time.Duration) { exitTimeout = d }(exitTimeout)
	exitTimeout = 0
	for _, test := range []struct {
		name, script string
		interrupt    bool
		err          error
		leaked       int
	}{
		{name: "after an interrupt", script: daemonize + "; exec sleep 3600", interrupt: true, err: context.Canceled},
		{name: "after the command has exited", script: daemonize, leaked: 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Setenv("TMPDIR", t.TempDir())
			box, err := newSandbox()
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var daemon int
			got, err := box.run(ctx, []string{"sh", "-c", test.script}, func(stdout io.Reader) (err error) {
				line := make([]byte, 32)
				n, _ := stdout.Read(line)
				if test.interrupt {
					cancel()
				}
				daemon, err = strconv.Atoi(strings.TrimSpace(string(line[:n])))
				return err
			})
			if !errors.Is(err, test.err) || len(got.leaked) != test.leaked {
				t.Errorf("run() = %+v, %v; want %d leaked processes and error %v", got, err, test.leaked, test.err)
			}
			if err := unix.Kill(daemon, 0); !errors.Is(err, unix.ESRCH) {
				t.Errorf("process %d still exists: %v", daemon, err)
			}
		})
	}
}
