package reconcile_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/ramhq/ram/reconcile"
	"github.com/ramhq/ram/reconcile/sim"
	"github.com/ramhq/ram/reconcile/state"
)

var update = flag.Bool("update", false, "rewrite the expected plans in testdata")

// TestPlans runs the cases in testdata/*.txt. A case begins with # and its name, followed by commands and, after ----,
// the expected plan in the notation of sim.PlanLines.
//
//	cluster SPEC          a cluster that has converged to the spec
//	fresh SPEC            a cluster that has been formed and has no spec yet
//	change SPEC           sets the desired spec
//	accept                accepts the desired spec
//	accept now            the same with --now
//	clock 2h30m           advances the wall clock to that time of day; it starts at midnight
//	settle                runs until no further progress is possible
//	pause                 pauses the cluster
//	alter NODE LINE       runs ALTER SYSTEM
//	turns N               runs the leader and every agent N times
//	request TRIGGER NODE  submits an operator's request
//	break NODE FAULT      injects a fault
//	see TEXT              modifies the leader's observations, as in World.ObservedWith
func TestPlans(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no cases: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) { runCases(t, file) })
	}
}

func runCases(t *testing.T, file string) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var rewritten []string
	for testCase := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
		script, want, _ := strings.Cut(testCase, "\n----")
		rule, commands, _ := strings.Cut(script, "\n")
		got := "(nothing)"
		t.Run(strings.TrimPrefix(rule, "# "), func(t *testing.T) {
			s := &planCase{}
			for line := range strings.SplitSeq(commands, "\n") {
				if err := s.do(line); err != nil {
					t.Fatalf("%s: %v", line, err)
				}
			}
			if lines := sim.PlanLines(s.plan()); len(lines) > 0 {
				got = strings.Join(lines, "\n")
			}
			if diff := cmp.Diff(strings.TrimSpace(want), got); diff != "" && !*update {
				t.Errorf("expected (-) and planned (+):\n%s", diff)
			}
		})
		rewritten = append(rewritten, script+"\n----\n"+got)
	}
	if *update {
		if err := os.WriteFile(file, []byte(strings.Join(rewritten, "\n\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// planCase is the state that the commands of a case modify.
type planCase struct {
	world  *sim.World
	want   string
	seen   string
	change bool
}

func (s *planCase) do(line string) error {
	command, rest, _ := strings.Cut(line, " ")
	switch command {
	case "cluster", "fresh":
		return s.cluster(command, rest)
	case "change":
		s.want, s.change = rest, true
		return nil
	case "accept":
		c, err := sim.ParseSpec(s.want)
		if err != nil {
			return err
		}
		if rest == "now" {
			return s.world.AcceptNow(c)
		}
		return s.world.Accept(c)
	case "clock":
		d, err := time.ParseDuration(rest)
		s.world.SetClock(d)
		return err
	case "pause":
		s.world.Pause(true)
		return nil
	case "alter":
		node, setting, _ := strings.Cut(rest, " ")
		s.world.AlterSystem(node, setting)
		return nil
	case "settle":
		return s.world.Converge(200)
	case "turns":
		n, err := strconv.Atoi(rest)
		s.world.Rounds(n)
		return err
	case "request":
		trigger, node, _ := strings.Cut(rest, " ")
		return s.world.RequestAction(state.Trigger(trigger), strings.Fields(node)...)
	case "break":
		node, fault, _ := strings.Cut(rest, " ")
		s.world.InjectFault(sim.Fault(fault), node)
		return nil
	case "see":
		s.seen = rest
		return nil
	}
	return fmt.Errorf("unknown command %q", command)
}

func (s *planCase) cluster(command, text string) error {
	c, err := sim.ParseSpec(text)
	if err != nil {
		return err
	}
	s.want, s.world = text, sim.New(1, c)
	s.world.Rounds(1)
	if command == "fresh" {
		return nil
	}
	if err := s.world.Accept(c); err != nil {
		return err
	}
	return s.world.Converge(200)
}

func (s *planCase) plan() reconcile.Plan {
	want, err := sim.ParseSpec(s.want)
	if err != nil {
		panic(err)
	}
	obs, err := s.world.ObservedWith(s.seen)
	if err != nil {
		panic(err)
	}
	return reconcile.Diff(want, s.world.Record, obs)
}
