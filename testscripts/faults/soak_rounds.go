package faults

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

// plannedStep is a step with the number that determines its node, variant and duration. Its text is NAME@NUMBER.
type plannedStep struct {
	soakStep
	number uint64
}

// choices are the random choices of a step.
type choices struct {
	role  role          // selects the node at the time of the step
	pick  uint64        // selects among several nodes or variants
	delay time.Duration // the duration of a fault
}

// choices derives the random choices of the step from its number.
func (p plannedStep) choices() choices {
	random := rand.New(rand.NewPCG(p.number, 0x666c74))
	// The numbers in the tests' fixed rounds depend on the position of each choice in this sequence.
	random.Uint64()
	random.Uint64()
	// Favor the primary, where faults have the most impact.
	roles := []role{ofPrimary, ofPrimary, ofPrimary, ofLeader, ofStandby, ofAny}
	return choices{
		role:  roles[random.IntN(len(roles))],
		pick:  random.Uint64(),
		delay: time.Duration(100+random.IntN(5000)) * time.Millisecond,
	}
}

// String returns the text of the step.
func (p plannedStep) String() string { return fmt.Sprintf("%s@%d", p.name, p.number) }

// soakRound is a sequence of steps, whose faults are all repaired at the end. Its text joins those of the steps with "+".
type soakRound []plannedStep

// String returns the text of the round.
func (r soakRound) String() string {
	var steps []string
	for _, step := range r {
		steps = append(steps, step.String())
	}
	return strings.Join(steps, "+")
}

// soakRounds is a sequence of rounds. Its text joins those of the rounds with spaces.
type soakRounds []soakRound

// String returns the text of the rounds.
func (r soakRounds) String() string { return strings.Trim(fmt.Sprint([]soakRound(r)), "[]") }

// newSoakRounds generates the first rounds of a seed. Each has up to three steps of the application, in a fifth of
// the rounds a quietNight, and then one to three operations and faults, each fault with its aftermath.
func newSoakRounds(seed uint64, l layout, count int) soakRounds {
	random := rand.New(rand.NewPCG(seed, 0x736f616b))
	choose := func(from []soakStep) soakStep {
		var weighted []soakStep
		for _, step := range from {
			if l.permits(step) {
				weighted = append(weighted, slices.Repeat([]soakStep{step}, step.weight)...)
			}
		}
		return oneOf(random.Uint64(), weighted...)
	}
	rounds := make(soakRounds, count)
	for i := range rounds {
		var steps []soakStep
		for range random.IntN(4) {
			steps = append(steps, choose(applicationSteps))
		}
		if isQuiet := random.IntN(5) == 0; isQuiet {
			steps = append(steps, quietNight(random)...)
		}
		for range 1 + random.IntN(3) {
			if isFault := random.IntN(3) == 0; isFault {
				fault := choose(faultSteps)
				steps = slices.Concat(steps, leadIn(random), []soakStep{fault}, aftermath(random, fault))
			} else {
				steps = append(steps, choose(operatorSteps))
			}
		}
		for _, step := range steps {
			rounds[i] = append(rounds[i], plannedStep{step, random.Uint64N(10000)})
		}
	}
	if l.has("adopted") {
		rounds.keepAdoptedData()
	}
	return rounds
}

// parseSoakRounds is the inverse of String. The number of a step is 1 if it is omitted.
func parseSoakRounds(text string) (rounds soakRounds, err error) {
	all := allSteps()
	for round := range strings.FieldsSeq(text) {
		var steps soakRound
		for word := range strings.SplitSeq(round, "+") {
			name, digits, numbered := strings.Cut(word, "@")
			number := uint64(1)
			if numbered {
				number, err = strconv.ParseUint(digits, 10, 64)
			}
			i := slices.IndexFunc(all, func(step soakStep) bool { return step.name == name })
			if i < 0 || err != nil {
				return nil, fmt.Errorf("invalid step %q: write NAME@NUMBER, with a name from soak_steps.go", word)
			}
			steps = append(steps, plannedStep{all[i], number})
		}
		rounds = append(rounds, steps)
	}
	return rounds, nil
}

// shorten returns a subsequence of rounds for which fails is still true. It removes ever smaller groups of rounds, and
// then single steps. fails must be true for rounds.
func shorten(rounds soakRounds, fails func(soakRounds) bool) soakRounds {
	for size := len(rounds) - 1; size > 0; size /= 2 {
		for i := 0; i+size <= len(rounds) && size < len(rounds); {
			if fewer := slices.Concat(rounds[:i], rounds[i+size:]); fails(fewer) {
				rounds = fewer
			} else {
				i += size
			}
		}
	}
	for i := range rounds {
		for j := len(rounds[i]) - 1; j >= 0 && len(rounds[i]) > 1; j-- {
			fewer := slices.Clone(rounds)
			if fewer[i] = slices.Concat(rounds[i][:j], rounds[i][j+1:]); fails(fewer) {
				rounds = fewer
			}
		}
	}
	return rounds
}
