package instance

import (
	"slices"
	"testing"
	"time"
)

func TestASubscriptionFailsIfNoWorkerOutlivesACheck(t *testing.T) {
	var w applyWorkers
	var got []string
	start := time.Now()
	for check := range 4 {
		recovers := min(check, 2)
		workers := []applyWorker{{"absent", 0}, {"recovers", recovers}, {"restarts", 100 + check}, {"works", 7}}
		got = w.update(workers, start.Add(time.Duration(check)*failingAfter/3))
		if check < 3 && len(got) > 0 {
			t.Errorf("check %d reports %q", check, got)
		}
	}
	if want := []string{"absent", "restarts"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
