package backupcmd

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
	check("nothing seen", 0, 0)
	report(5, 1000)
	check("one sample gives no rate", 0, 0)
	report(7, 3000)
	check("from where it was first seen", 1000, 1000)
	report(7, 3000)
	check("the same again changes nothing", 1000, 1000)
	for s := 8; s <= 40; s++ {
		report(float64(s), 3000+pg.Bytes(s-7)*100)
	}
	check("it has become slower", 100, 5300.0/35)
	report(41, 50)
	check("something else is counted", 0, 0)
}
