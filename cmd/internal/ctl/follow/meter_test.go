package follow

import (
	"testing"
	"time"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/reconcile/state"
)

func TestRateMeter(t *testing.T) {
	var m rateMeter
	report := func(seconds float64, done pg.Bytes) {
		m.read(state.JobReport{For: time.Duration(seconds * float64(time.Second)), Done: done})
	}
	check := func(rule string, rate, mean float64) {
		t.Helper()
		if m.recent() != rate || m.mean() != mean {
			t.Errorf("%s: rate %v, mean %v", rule, m.recent(), m.mean())
		}
	}
	check("no samples", 0, 0)
	report(5, 1000)
	check("one sample gives no rate", 0, 0)
	report(7, 3000)
	check("the rate is measured from the first sample", 1000, 1000)
	report(7, 3000)
	check("a duplicate sample is ignored", 1000, 1000)
	for s := 8; s <= 40; s++ {
		report(float64(s), 3000+pg.Bytes(s-7)*100)
	}
	check("the recent rate follows a slowdown", 100, 5300.0/35)
	report(41, 50)
	check("a counter reset starts a new measurement", 0, 0)
}
