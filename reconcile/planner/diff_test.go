package planner_test

import (
	"flag"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/ramhq/ram/reconcile/planner"
	"github.com/ramhq/ram/reconcile/reconciletest"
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
	reconciletest.Transcripts(t, *update, func(t *testing.T, input string) string {
		s := &planCase{}
		for line := range strings.SplitSeq(input, "\n") {
			if err := s.do(line); err != nil {
				t.Fatalf("%s: %v", line, err)
			}
		}
		if lines := sim.PlanLines(s.plan()); len(lines) > 0 {
			return strings.Join(lines, "\n")
		}
		return "(nothing)"
	})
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

func (s *planCase) plan() planner.Plan {
	want, err := sim.ParseSpec(s.want)
	if err != nil {
		panic(err)
	}
	obs, err := s.world.ObservedWith(s.seen)
	if err != nil {
		panic(err)
	}
	return planner.Diff(want, s.world.Record, obs)
}
