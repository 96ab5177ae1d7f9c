package specfile

import (
	"testing"
	"time"
)

func TestStallDoesNotCountAsTimeOfAnEvaluation(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	watch := stopwatch{last: now}
	now = now.Add(time.Minute)
	if got := watch.advance(now); got != longestStep {
		t.Errorf("a stall of a minute counts as %s, want %s", got, longestStep)
	}
	for range maxDuration / sampleInterval {
		now = now.Add(sampleInterval)
		watch.advance(now)
	}
	if want := longestStep + maxDuration; watch.elapsed != want {
		t.Errorf("the running time is %s, want %s", watch.elapsed, want)
	}
}
