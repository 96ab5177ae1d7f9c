package devcluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// standIn starts a sleeping process with the given command line. argv[1] must be valid as a file name, because it names
// the script that the process runs.
func standIn(t *testing.T, stderr string, argv ...string) int {
	t.Helper()
	// The command after sleep prevents the shell from replacing itself with sleep.
	return standInRunning(t, "sleep 60; :\n", stderr, argv...)
}

// standInRunning is like standIn, but the process runs the given shell script.
func standInRunning(t *testing.T, script, stderr string, argv ...string) int {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, argv[1]), []byte(script), 0o644); err != nil {
		t.Fatal(err)
	}
	cmd := &exec.Cmd{Path: "/bin/sh", Args: argv, Dir: dir, SysProcAttr: &syscall.SysProcAttr{Setpgid: true}}
	if stderr != "" {
		log, err := os.Create(stderr)
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		cmd.Stderr = log
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
	})
	// For a moment after exec the kernel shows no command line.
	if !waitFor(t.Context(), time.Minute, func() bool {
		line, err := os.ReadFile(procPath(cmd.Process.Pid, "cmdline"))
		return err == nil && len(line) > 0
	}) {
		t.Fatal("the stand-in shows no command line")
	}
	return cmd.Process.Pid
}

func exited(pid int) bool {
	stat, err := os.ReadFile(procPath(pid, "stat"))
	return err != nil || strings.Contains(string(stat), ") Z ")
}

func TestChildOfRamdIsNotReportedAsRamd(t *testing.T) {
	p := &clusterDir{dir: t.TempDir()}
	pid := standInRunning(t, "(sleep 600; :); :\n", "", "ramd", "start", "--data-dir", p.data("a"))
	if !waitFor(t.Context(), time.Minute, func() bool { return len(p.processes()) > 1 }) {
		t.Fatal("the stand-in has no subshell")
	}
	if got := p.ramds()["a"].pid; got != pid {
		t.Errorf("the ramd has PID %d, want %d", got, pid)
	}
}

func TestSignalIgnoresUnrelatedProcesses(t *testing.T) {
	root, err := resolved(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	p, err := create(filepath.Join(root, "dev"), savedState{})
	if err != nil {
		t.Fatal(err)
	}
	if err := makeAll(p.data("a")); err != nil {
		t.Fatal(err)
	}
	data := filepath.Join(p.data("a"), "postgres.ram-new", "data")
	for _, test := range []struct {
		rule   string
		stderr string
		argv   []string
		want   kind // empty if the process does not belong to the cluster
	}{
		{"a ramd on a node's directory", "", []string{"ramd", "start", "--node", "a", "--data-dir", p.data("a")}, ramd},
		{"a ramd on a directory with a longer name", "", []string{"ramd", "start", "--data-dir", p.dir + "-other/a"}, ""},
		{"a ramd on the dev directory itself", "", []string{"ramd", "start", "--data-dir", p.dir}, ""},
		{"a ramd on a directory further below", "", []string{"ramd", "start", "--data-dir", p.data("a") + "/x"}, ""},
		{"another ramd command with a node's directory", "", []string{"ramd", "status", "--data-dir", p.data("a")}, ""},
		{"a guard that logs to a node's directory", filepath.Join(p.data("a"), "guard.log"), []string{"ramd", "guard"}, guardProcess},
		{"a guard that logs elsewhere", filepath.Join(root, "guard.log"), []string{"ramd", "guard"}, ""},
		{"a pooler that logs to a node's directory", filepath.Join(p.data("a"), "pgbouncer-read.log"), []string{"ramd", "pooler", "read"}, pooler},
		{"a pooler that logs elsewhere", filepath.Join(root, "pgbouncer.log"), []string{"ramd", "pooler", "write"}, ""},
		{"a program that builds a data directory there", "", []string{"/usr/bin/initdb", "x", "--pgdata=" + data}, dataDirProgram},
		{"a program that builds a data directory elsewhere", "", []string{"/usr/bin/initdb", "x", "--pgdata=" + root}, ""},
		{"a process that reads a log there", "", []string{"less", "x", p.log("a")}, ""},
	} {
		t.Run(test.rule, func(t *testing.T) {
			pid := standIn(t, test.stderr, test.argv...)
			q, ok := p.identify(pid)
			if ok != (test.want != "") || ok && (q.kind != test.want || q.node != "a") {
				t.Errorf("classified as %q of node %q (%t), want %q", q.kind, q.node, ok, test.want)
			}
			// Simulate PID reuse.
			before := process{pid: pid, kind: test.want, node: "a"}
			if test.want == "" {
				before.kind = ramd
			}
			if err := p.signal(before, syscall.SIGKILL); err != nil {
				t.Error(err)
			}
			// A process that was sent SIGKILL exits instead of stopping.
			if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
				t.Fatal(err)
			}
			waitFor(t.Context(), time.Minute, func() bool {
				stat, _ := os.ReadFile(procPath(pid, "stat"))
				return exited(pid) || strings.Contains(string(stat), ") T ")
			})
			if got, want := exited(pid), test.want != ""; got != want {
				t.Errorf("the process has exited: %t, want %t", got, want)
			}
		})
	}
}
