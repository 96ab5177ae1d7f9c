package archive

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg/instance"
)

func TestAFailingSummarizerIsRetriedLessAndLessOften(t *testing.T) {
	var failures summarizerFailures
	start := time.Now()
	for _, step := range []struct {
		rule           string
		at             time.Duration
		result         error
		paused, failed bool
	}{
		{"it works", 0, nil, false, false},
		{"a failure begins a pause", 0, instance.ErrSummarizer, true, true},
		{"the process that is exiting does not extend it", 10 * time.Second, instance.ErrSummarizer, true, true},
		{"the pause ends", 30 * time.Second, nil, false, true},
		{"it fails again", 35 * time.Second, instance.ErrSummarizer, true, true},
		{"the second pause is longer", 90 * time.Second, nil, true, true},
		{"it has just started", 100 * time.Second, nil, false, true},
		{"it has recovered", 130 * time.Second, nil, false, false},
	} {
		now := start.Add(step.at)
		failures = failures.after(step.result, now)
		if paused, failed := failures.pausesAt(now), failures.message != ""; paused != step.paused || failed != step.failed {
			t.Errorf("%s: paused = %t, failed = %t; want %t, %t", step.rule, paused, failed, step.paused, step.failed)
		}
	}
}
