package pace

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyASlowStepIsReported(t *testing.T) {
	for duration, want := range map[time.Duration]bool{slowStep / 2: false, 2 * slowStep: true} {
		synctest.Test(t, func(t *testing.T) {
			reported := false
			slow := func() {
				time.Sleep(time.Second) // longer than the step
				reported = true
			}
			_ = callIfSlow(slow, func() error {
				time.Sleep(duration)
				return nil
			})
			if reported != want {
				t.Errorf("a step of %s: reported is %t, want %t", duration, reported, want)
			}
		})
	}
}

func TestTheKernelsWritebackIsAnticipated(t *testing.T) {
	const thresholds = "nr_dirty_threshold 2000\nnr_dirty_background_threshold 1000\n"
	for vmstat, want := range map[string]bool{
		"nr_dirty 400\n" + thresholds: false,
		"nr_dirty 600\n" + thresholds: true,
		"nr_dirty 600\n":              false,
	} {
		if got := nearsThreshold(vmstat); got != want {
			t.Errorf("nearsThreshold(%q) = %t, want %t", vmstat, got, want)
		}
	}
}
