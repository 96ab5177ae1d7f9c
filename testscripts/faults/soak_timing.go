package faults

import (
	"math/rand/v2"
	"slices"
	"time"
)

// The steps that surround a fault. A client that never stops writing moves the WAL past its boundaries at once, and so
// hides the states in which a quiet cluster spends most of its time.
var (
	idleStep       = soakStep{"idle", 1, "", (*soak).idle}
	checkpointStep = soakStep{"checkpoint", 1, "", func(s *soak, _ string, _ uint64) { s.tryOnPrimary("CHECKPOINT") }}
	// segmentSwitchStep does what archive_timeout does on a quiet cluster.
	segmentSwitchStep = soakStep{"segment-switch", 1, "", func(s *soak, _ string, _ uint64) {
		s.tryOnPrimary("SELECT pg_switch_wal()")
	}}
	// repairStep ends the faults early, so that the next step meets their traces before the checks do any work.
	repairStep = soakStep{"repair", 1, "", func(s *soak, _ string, _ uint64) { s.settle() }}

	timingSteps = []soakStep{idleStep, checkpointStep, segmentSwitchStep, repairStep}
)

// leadIn returns a random selection of the steps that may precede a fault.
func leadIn(random *rand.Rand) (steps []soakStep) {
	if random.IntN(2) == 0 {
		steps = append(steps, idleStep)
	}
	return append(steps, boundaries(random)...)
}

// boundaries returns a checkpoint, a segment switch, both, or neither.
func boundaries(random *rand.Rand) []soakStep {
	return oneOf(random.Uint64(), nil, []soakStep{checkpointStep}, []soakStep{segmentSwitchStep},
		[]soakStep{checkpointStep, segmentSwitchStep}, []soakStep{segmentSwitchStep})
}

// quietNight returns the most common incident of a small cluster: the primary's host fails while nothing is written, it
// returns, and the operator moves the primary again.
func quietNight(random *rand.Rand) []soakStep {
	return slices.Concat([]soakStep{idleStep}, boundaries(random), []soakStep{primaryLostStep, repairStep, switchoverStep})
}

// idleOverlap is how long an idle period continues during the following steps. It covers a failover.
const idleOverlap = 8 * time.Second

// idle suspends all writes, and lets the cluster become quiet before the next step.
func (s *soak) idle(string, uint64) {
	if s.writer == nil {
		return
	}
	quiet := time.Second + s.round.step.choices().delay
	s.writer.Suspend(quiet + idleOverlap)
	s.round.stock.suspend(quiet + idleOverlap)
	time.Sleep(quiet)
}
