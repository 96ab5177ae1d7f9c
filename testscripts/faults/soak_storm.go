package faults

import (
	"errors"
	"math/rand/v2"
	"slices"
	"time"
)

// stormOperations are the names of the operator's steps that a storm mixes with its faults.
var stormOperations = []string{"switchover", "restart", "parameters"}

// storm injects two to four overlapping faults while a Watch runs, and then performs the checks safety and lists.
// In half of the storms, an unauthenticated client also floods all ports of all nodes.
func (s *soak) storm(_ string, pick uint64) {
	steps := stepsOfKinds()
	for _, step := range operatorSteps {
		if slices.Contains(stormOperations, step.name) {
			steps = append(steps, step)
		}
	}
	s.settle() // no earlier restore may discard the rows of the watch
	s.round.disturbed = true
	lists := s.StartLists()
	watch := s.Watch(Pace{})
	s.AwaitAcknowledged(watch.Writer, 20)
	if pick%2 == 0 {
		s.logf("  flooding all ports")
		stopFlood := s.StartFlood()
		defer stopFlood()
	}

	random := rand.New(rand.NewPCG(pick, 0))
	for range 2 + random.IntN(3) {
		step := plannedStep{oneOf(random.Uint64(), steps...), random.Uint64N(10000)}
		s.perform(step)
		if s.timing == Relaxed {
			time.Sleep(step.choices().delay) // otherwise few faults would outlast its lease
		}
		if random.IntN(3) == 0 {
			s.Repair() // the next fault interrupts the recovery
		}
	}
	s.settle()
	s.AwaitAcknowledged(watch.Writer, 20)
	s.report("safety", s.checkSafety(watch))
	s.report("lists", s.checkLists(lists))
}

// checkSafety stops a watch, and drops its tables. It checks that no two servers have accepted writes at the same time
// (S1), that the primary has every acknowledged write (S2), and that the history of the register is linearizable.
func (s *soak) checkSafety(watch *Watch) error {
	ledgers, operations := watch.stop()
	s.logf("  %s; register: %d operations", ledgers[0], len(operations))
	errs := []error{CheckOnePrimary(ledgers...), CheckRegister(operations)}
	primary := s.AwaitConverged().Primary
	for _, ledger := range ledgers {
		errs = append(errs, ledger.Check(s.numbers(primary, ledger.Table)))
		s.query("DROP TABLE IF EXISTS " + ledger.Table)
	}
	s.query("DROP TABLE IF EXISTS " + watch.registers[0].table)
	return errors.Join(errs...)
}
