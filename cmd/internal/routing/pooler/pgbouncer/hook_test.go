package pgbouncer

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/pg/pgtest"
	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/spec"
)

// hooked returns a process with a hook whose commands record their calls in a file and then run the test's script.
func hooked(t *testing.T, h *host, hold, resume string) (p *process, called func() string) {
	t.Helper()
	dir := testenv.TempDir(t)
	script := func(name, text string) []string {
		file := filepath.Join(dir, name)
		if err := testenv.WriteProgram(file, []byte("#!/bin/sh\necho "+name+" $RAM_NODE $RAM_PRIMARY >> "+dir+"/log\n"+text+"\n")); err != nil {
			t.Fatal(err)
		}
		return []string{file}
	}
	p = h.newTestProcess(t, func(s *Settings) {
		s.Hook = &spec.PoolerHook{Hold: script("hold", hold), Resume: script("resume", resume)}
	})
	called = func() string {
		text, err := os.ReadFile(dir + "/log")
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Fatal(err)
		}
		return strings.ReplaceAll(strings.TrimSpace(string(text)), "\n", ", ")
	}
	return p, called
}

func TestHookHoldsClientsOfExternalPoolers(t *testing.T) {
	h := newHost(t)
	t.Run("clients are held until the primary has restarted", func(t *testing.T) {
		p, called := hooked(t, h, "", "")
		if err := p.apply(t.Context(), p.settings); err != nil {
			t.Fatal(err)
		}
		pgtest.WaitFor(t, "the first command, for clients that an earlier process has left waiting", func() bool { return called() == "resume a a" })
		if idle, err := p.holdClients(t.Context(), testTimeout); !idle || err != nil {
			t.Errorf("holdClients() = %t, %v; want true", idle, err)
		}
		if got := called(); got != "resume a a, hold a a" {
			t.Errorf("called %s; want resume, hold", got)
		}
		h.server.MustStop(t)
		h.server.MustStart(t)
		pgtest.WaitFor(t, "clients resume", func() bool { return called() == "resume a a, hold a a, resume a a" && !p.status(t.Context()).Held })
		if problem := p.status(t.Context()).Problem; problem != "" {
			t.Error(problem)
		}
	})
	t.Run("clients are resumed if the hold command fails", func(t *testing.T) {
		p, called := hooked(t, h, "exit 3", "")
		if idle, err := p.holdClients(t.Context(), testTimeout); idle || err == nil {
			t.Errorf("holdClients() = %t, %v; want false and an error", idle, err)
		}
		if got := called(); got != "hold a a, resume a a" {
			t.Errorf("called %s; want hold, resume", got)
		}
		if problem := p.status(t.Context()).Problem; !strings.Contains(problem, "the hold command failed") || !strings.Contains(problem, "exit status 3") {
			t.Errorf("the problem is %q", problem)
		}
	})
	t.Run("clients are resumed after twice the timeout if the command hangs", func(t *testing.T) {
		var p *process
		for limit := time.Second; ; limit *= 2 {
			var called func() string
			p, called = hooked(t, h, "sleep 1000", "")
			began := time.Now()
			idle, err := p.holdClients(t.Context(), limit)
			pgtest.WaitFor(t, "clients resume", func() bool { return strings.HasSuffix(called(), "resume a a") })
			if (errors.Is(err, errNotHeld) || called() == "resume a a") && limit < testTimeout/2 {
				t.Logf("the hold did not begin within %s", limit)
				continue
			}
			if idle || err != nil || called() != "hold a a, resume a a" {
				t.Errorf("idle %t, %v, called: %s", idle, err, called())
			}
			if took := time.Since(began); took < 2*limit {
				t.Errorf("clients resumed after %s", took)
			}
			break
		}
		pgtest.WaitFor(t, "the problem is reported", func() bool { return strings.Contains(p.status(t.Context()).Problem, "was still running") })
	})
	t.Run("clients are held again if a change begins while they are being resumed", func(t *testing.T) {
		p, called := hooked(t, h, "", "sleep 0.5")
		if idle, err := p.holdClients(t.Context(), testTimeout); !idle || err != nil {
			t.Fatalf("holdClients() = %t, %v; want true", idle, err)
		}
		go p.resumeClients()
		pgtest.WaitFor(t, "clients begin to resume", func() bool { return called() == "hold a a, resume a a" })
		if idle, err := p.holdClients(t.Context(), testTimeout); !idle || err != nil {
			t.Errorf("holdClients() = %t, %v; want true", idle, err)
		}
		if got := called(); got != "hold a a, resume a a, hold a a" {
			t.Errorf("called %s; want hold, resume, hold", got)
		}
	})
}

func TestRepeatedCommandFailureIsReportedOnce(t *testing.T) {
	p, _ := hooked(t, newHost(t), "", "exit 4")
	var problems []string
	for i := range 2 {
		if err := p.resumeAt(t.Context(), p.target); err == nil {
			t.Fatal("the command has not failed")
		}
		if failure, ok := errors.AsType[*commandError](p.hook.resumeProblem); ok && i == 0 {
			failure.at = failure.at.Add(-time.Hour) // the problem includes its start time, to the second
		}
		problems = append(problems, p.status(t.Context()).Problem)
	}
	if problems[0] != problems[1] || !strings.Contains(problems[0], "the resume command failed") {
		t.Errorf("the problems are %q", problems)
	}
}
